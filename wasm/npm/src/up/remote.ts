// Connects the commands that administer a running server.

import { readFile } from "node:fs/promises";
import process from "node:process";
import { openCommands } from "../commands.js";
import type { Operator } from "../operator/types.js";
import type { TlsOptions } from "../tls-types.js";

export const REMOTE_FLAGS = { namesrv: { type: "string", short: "n" }, help: { type: "boolean", short: "h" } } as const;

export const REMOTE_HELP = `  -n, --namesrv <ADDRESS>  HOST:PORT or URL of the NameServer [env: NAMESRV_ADDR] [default: 127.0.0.1:9876]
  -h, --help               Print help

If the server has users, set ROCKETMQ_ACCESS_KEY and ROCKETMQ_SECRET_KEY to those of a super user.
For TLS, set SKYLARK_TLS_CLIENT_TRUST_CERT_PATH to the CA's file, or SKYLARK_TLS_ENABLE=true for a public CA.`;

/** Returns the operator of the server that `--namesrv` or the environment names. */
export async function openOperator(namesrv: string | undefined): Promise<Operator> {
  const { NAMESRV_ADDR, ROCKETMQ_ACCESS_KEY: accessKey, ROCKETMQ_SECRET_KEY: secretKey } = process.env;
  const addresses = (namesrv ?? (NAMESRV_ADDR || "127.0.0.1:9876")).match(/[^;,\s]+/g) ?? [];
  const urls = addresses.map((address) => (address.includes("://") ? address : `tcp://${address}`));
  const tls = await tlsOptions();
  const plain = urls.find((url) => /^(ws|http):/i.test(url));
  if (tls !== undefined && plain !== undefined) {
    throw new Error(`the SKYLARK_TLS_* variables ask for TLS, but ${plain} has none; use wss://, or unset them`);
  }
  return (await openCommands(urls, { accessKey, secretKey, tls })).operator;
}

/** Reads the variables as the native commands do. Returns `undefined` if they do not ask for TLS. */
async function tlsOptions(): Promise<TlsOptions | undefined> {
  const ca = await readPem("SKYLARK_TLS_CLIENT_TRUST_CERT_PATH");
  const cert = await readPem("SKYLARK_TLS_CLIENT_CERT_PATH");
  const key = await readPem("SKYLARK_TLS_CLIENT_KEY_PATH");
  if (!readSwitch("SKYLARK_TLS_ENABLE") && ca === undefined && cert === undefined) return undefined;
  if (readSwitch("SKYLARK_TLS_CLIENT_AUTH_SERVER") === false && ca === undefined) {
    throw new Error("this command always verifies the server; set SKYLARK_TLS_CLIENT_TRUST_CERT_PATH to its CA");
  }
  return { ca, cert, key };
}

function readSwitch(name: string): boolean | undefined {
  const value = process.env[name]?.toLowerCase();
  if (!value) return undefined;
  if (value !== "true" && value !== "false") throw new Error(`invalid ${name}: set it to true or false`);
  return value === "true";
}

async function readPem(name: string): Promise<Uint8Array | undefined> {
  const path = process.env[name];
  if (!path) return undefined;
  return readFile(path).catch((error: Error) => {
    throw new Error(`cannot read a TLS file: ${error.message}; check ${name}`);
  });
}
