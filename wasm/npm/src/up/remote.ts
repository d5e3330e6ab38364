// Connects the commands that administer a running server.

import { readFile } from "node:fs/promises";
import process from "node:process";
import { openCommands } from "../commands.js";
import type { Operator } from "../operator-types.js";

export const REMOTE_FLAGS = { namesrv: { type: "string", short: "n" }, help: { type: "boolean", short: "h" } } as const;

export const REMOTE_HELP = `  -n, --namesrv <ADDRESS>  HOST:PORT or URL of the NameServer [env: NAMESRV_ADDR] [default: 127.0.0.1:9876]
  -h, --help               Print help

If the server has users, set ROCKETMQ_ACCESS_KEY and ROCKETMQ_SECRET_KEY to those of a super user.
For TLS, set NAMESRV_ADDR, SKYLARK_TLS_ENABLE=true and SKYLARK_TLS_CLIENT_TRUST_CERT_PATH, and omit --namesrv.`;

/** Returns the operator of the server that `--namesrv` or the environment names. */
export async function openOperator(namesrv: string | undefined): Promise<Operator> {
  const { NAMESRV_ADDR, ROCKETMQ_ACCESS_KEY: accessKey, ROCKETMQ_SECRET_KEY: secretKey } = process.env;
  const addresses = (namesrv ?? (NAMESRV_ADDR || "127.0.0.1:9876")).match(/[^;,\s]+/g) ?? [];
  const urls = addresses.map((address) => (address.includes("://") ? address : `tcp://${address}`));
  // The TLS variables belong to NAMESRV_ADDR. Any other address may be the development server, which has no TLS.
  const tls = namesrv === undefined && NAMESRV_ADDR ? await tlsOptions() : {};
  return (await openCommands(urls, { accessKey, secretKey, ...tls })).operator;
}

/** Reads the variables that the native commands read, and that `skylark config init` writes to admin.env. */
async function tlsOptions(): Promise<{ tls?: true; ca?: string }> {
  const { SKYLARK_TLS_ENABLE: isEnabled, SKYLARK_TLS_CLIENT_TRUST_CERT_PATH: path } = process.env;
  // Without a CA, the native commands accept a self-signed certificate, which this client would refuse.
  if (isEnabled !== "true" || !path) return {};
  const ca = await readFile(path, "utf8").catch((error: Error) => {
    throw new Error(`cannot read the CA: ${error.message}; check SKYLARK_TLS_CLIENT_TRUST_CERT_PATH`);
  });
  return { tls: true, ca };
}
