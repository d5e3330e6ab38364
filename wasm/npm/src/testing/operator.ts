// The admin operations of a test broker. They load on first use.

import { CodecLoader } from "../codecs.js";
import { exchangeOnce } from "../connections.js";
import { createOperator } from "../operator/index.js";
import type { Operator } from "../operator/types.js";
import { TAB_NAMESRV } from "../way.js";
import { instantiate } from "./modules.js";

const REQUEST_TIMEOUT_MS = 12_000;

export async function openOperator(dial: (address: string) => object, globals: object): Promise<Operator> {
  return createOperator({
    glue: await instantiate("admin", globals),
    namesrvs: [TAB_NAMESRV],
    exchange: async (address, frame) => exchangeOnce(dial(address), frame, REQUEST_TIMEOUT_MS),
    codecs: new CodecLoader(),
  });
}
