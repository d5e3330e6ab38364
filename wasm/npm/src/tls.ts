// Converts the `tls` and `ca` options to the options of Node's TLS sockets.

import { UsageError } from "./errors.js";
import { builtin } from "./node-link.js";
import type { Pem, TlsOptions } from "./tls-types.js";
import type { ConnectOptions } from "./types.js";
import { warnOnce } from "./warn-once.js";

/** The options for `tls.connect` and `https.request`. */
export interface NodeTlsOptions {
  ca?: string[];
  cert?: string;
  key?: string;
  passphrase?: string;
  servername?: string;
}

/** Validates the options, so that an unusable certificate or key fails `connect` instead of each connection. */
export async function parseTls({ tls, ca: topLevelCa }: Pick<ConnectOptions, "tls" | "ca">): Promise<NodeTlsOptions> {
  if (tls === false) throw new UsageError("cannot connect: ca is set, but tls is false; remove one of them");
  if (tls !== undefined && tls !== true && typeof tls !== "object") {
    throw new UsageError("invalid option tls: expected true, false or an object");
  }
  const given: TlsOptions = tls === true ? {} : (tls ?? {});
  const { ca = topLevelCa, cert, key, passphrase, servername } = given;
  if ((cert === undefined) !== (key === undefined)) {
    throw new UsageError("cannot connect: incomplete client certificate; pass both tls.cert and tls.key, or neither");
  }
  const options: NodeTlsOptions = {};
  if (ca !== undefined) options.ca = [ca].flat().map((pem) => pemText(pem, "ca"));
  if (cert !== undefined) options.cert = pemText(cert, "tls.cert");
  if (key !== undefined) options.key = pemText(key, "tls.key");
  if (passphrase !== undefined) options.passphrase = passphrase;
  if (servername !== undefined) options.servername = servername;
  const { createSecureContext } = await builtin<{ createSecureContext(options: NodeTlsOptions): unknown }>("node:tls");
  try {
    createSecureContext(options);
  } catch (cause) {
    throw new UsageError(
      `invalid option tls: ${String(cause)}; check that key belongs to cert, and set passphrase if the key is encrypted`,
    );
  }
  return options;
}

/** Warns if the options do not apply to `url`. `isBuiltIn` means that the package's WebSocket for Node is in use. */
export function warnIfIgnored(options: Pick<ConnectOptions, "tls" | "ca">, url: string, isBuiltIn: boolean): void {
  if (url.startsWith("ws:")) {
    warnOnce("the tls and ca options do not encrypt a ws:// connection; use a wss:// URL");
  } else if (!isBuiltIn && (options.tls !== true || options.ca !== undefined)) {
    warnOnce(
      "ignoring the tls and ca options, which apply only to the package's WebSocket for Node; configure the runtime or your WebSocket class",
    );
  }
}

function pemText(pem: Pem, option: string): string {
  const text: unknown = ArrayBuffer.isView(pem) ? new TextDecoder().decode(pem) : pem;
  if (typeof text === "string" && text.includes("-----BEGIN ")) return text;
  throw new UsageError(`invalid option ${option}: expected PEM data; pass the file's contents instead of its path`);
}
