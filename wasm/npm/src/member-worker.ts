// The script of a worker that is one machine of several: a NameServer and a broker, which dial others through the page. See preset.ts.

import type { Hello } from "./connect-types.js";
import { attend } from "./crew.js";
import { bytes, listeners, start as run } from "./load.js";
import type { FromMember, Link, ToMember } from "./preset.js";
// Not loaded when it is needed: bundlers that make a worker one classic script, as Vite before 8, refuse that.
import * as glue from "./wasm/member.js";

attend<ToMember, FromMember>((parent) => {
  const fail = (error: unknown): void => parent.postMessage({ failed: error instanceof Error ? error.message : String(error) });
  listeners.add(fail);
  let member: glue.ClusterNode | undefined;
  /** Links that others want while this member starts. */
  const waiting: Link[] = [];
  const accept = ({ address, port, from }: Link): void => member === undefined ? void waiting.push({ address, port, from }) : member.accept(address, port, from);
  const start = (settings: [string, string][]): void => {
    const [seed = 0n] = crypto.getRandomValues(new BigUint64Array(1));
    member = glue.ClusterNode.start(
      { settings, seed },
      (address, port) => parent.postMessage({ dial: { address, port } satisfies Hello }, [port]),
      (event) => parent.postMessage({ event }),
    );
    waiting.splice(0).forEach(accept);
  };
  parent.onmessage = ({ data }) => {
    if ("start" in data) {
      void bytes(() => new URL("./wasm/member.wasm", import.meta.url)).then((module) => run(glue, module)).then(() => start(data.start)).catch(fail);
    } else if ("link" in data) {
      accept(data.link);
    } else if ("ended" in data) {
      member?.forget(data.ended);
    } else {
      void Promise.resolve(member?.stop()).finally(() => parent.postMessage({ stopped: true }));
    }
  };
});
