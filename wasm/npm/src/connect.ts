// Opening a client: the module loaded, the address understood, the NameServer asked once, so that a wrong
// address shows here and not at the first send.

import { text } from "./check.js";
import { abortable, WasmClient } from "./client.js";
import { ConnectionError, SkylarkError, TimeoutError, UsageError } from "./errors.js";
import type { WayOptions } from "./connect-types.js";
import { retryConnect } from "./connect-wait.js";
import type { Load } from "./load.js";
import { CONNECT_OPTIONS, TLS_OPTIONS } from "./option-names.js";
import { isCloudflareWorker } from "./runtime.js";
import { TokenSource } from "./token.js";
import type { ConnectOptions, Port, TokenConnectOptions } from "./types.js";
import { warnUnknown } from "./unknown-options.js";
import { throughNetwork, throughPort, type Way } from "./way.js";

/** `connect`, with a way to load the module. */
export async function connectWith(load: Load, to: string | readonly string[] | Port, options: ConnectOptions | TokenConnectOptions = {}, parts = LAZY_PARTS): Promise<WasmClient> {
  const connect = (): Promise<WasmClient> => connectOnce(load, to, options, parts);
  return options.wait ? retryConnect(connect, options) : connect();
}

async function connectOnce(load: Load, to: string | readonly string[] | Port, options: ConnectOptions | TokenConnectOptions, parts: typeof LAZY_PARTS): Promise<WasmClient> {
  const { signal, clientId = randomId(), timeout = 3000 } = options;
  warnUnknown("connect", options, CONNECT_OPTIONS);
  signal?.throwIfAborted();
  if (!Number.isFinite(timeout) || timeout <= 0) {
    throw new UsageError(`invalid timeout: expected milliseconds (more than 0), got ${timeout}`);
  }
  if (options.on !== undefined && typeof options.on !== "function") throw new UsageError("invalid option on: expected a function");
  const hooks = options.hooks === undefined || options.hooks === null ? {} : (await parts.hooks()).parseHooks(options.hooks);
  const port = typeof to === "string" || Array.isArray(to) ? undefined : (to as Port);
  const usesTokens = options.token !== undefined;
  if (usesTokens && (options.accessKey || options.secretKey)) throw new UsageError("cannot connect: both token and accessKey are set; use only one of them");
  const way = await wayTo(to, port ? { ...options, clientId } : options, parts);
  if (usesTokens && port !== undefined) throw new UsageError("cannot connect: a tab cluster does not verify tokens; remove the token option");
  const advice = usesTokens && way.advice !== "" ? PAGE_WITH_TOKEN : way.advice;
  const loading = Promise.all([load(options.wasm as WebAssembly.Module | undefined), usesTokens ? TokenSource.open(options.token, signal) : undefined]);
  const [glue, tokens] = await (signal === undefined ? loading : abortable(loading, signal));
  const [seed = 0n] = crypto.getRandomValues(new BigUint64Array(1));
  const { avoidSlow = false, trace = false } = options;
  const settings = {
    namesrvs: [...way.namesrvs], clientId: text(clientId, "clientId"), timeout, seed, avoidSlow: Boolean(avoidSlow), trace: Boolean(trace),
    signed: Boolean(options.accessKey), usesTokens, local: way.isLocal === true,
  };
  const Client = isCloudflareWorker() ? (await import("./request-bound-client.js")).RequestBoundClient : WasmClient;
  const client = new Client(glue, settings, way.dial, advice, options.on);
  client.tokens = tokens;
  client.hooks = hooks;
  client.codecs.compiled = options.codecsWasm as WebAssembly.Module | undefined;
  try {
    if (options.outbox) {
      // What is sent is kept, so nobody has to be there yet.
      const { KeptOutbox } = await import("./outbox/index.js");
      const owner = { accessKey: options.accessKey, timeout, port };
      client.outbox = await KeptOutbox.open(client, way.shown, options.outbox === true ? {} : options.outbox, owner);
    } else {
      await client.reach(signal);
      client.subject = client.run((driver) => driver.subject());
    }
    if (tokens !== undefined) tokens.onSignedOut = () => void client.close();
    return client;
  } catch (error) {
    client.abandon(error);
    throw error instanceof SkylarkError ? unreachable({ ...way, advice }, error) : error;
  }
}

/** Loads code only when an address or an option needs it. */
export const LAZY_PARTS = {
  hooks: () => import("./hooked-producer.js"),
  sign: () => import("./sign.js"),
  websocket: () => import("./websocket.js"),
  tcp: () => import("./tcp.js"),
  tls: () => import("./tls.js"),
};

/** Returns the way to the cluster at `to`. Its connections sign requests if `options` has a key pair. */
export async function wayTo(to: string | readonly string[] | Port, options: WayOptions, parts = LAZY_PARTS): Promise<Way> {
  const { accessKey, secretKey } = options;
  if ((accessKey ?? "") === "" !== ((secretKey ?? "") === "")) {
    throw new UsageError("cannot connect: incomplete credentials; pass both accessKey and secretKey, or neither");
  }
  if (typeof to !== "string" && !Array.isArray(to)) return throughPort(to as Port, options.clientId);
  warnUnknown("tls", options.tls, TLS_OPTIONS);
  const way = await throughNetwork(to, options, parts);
  if (accessKey && secretKey) {
    const { signer } = await parts.sign();
    const [sign, dial] = [await signer(text(accessKey, "accessKey"), text(secretKey, "secretKey")), way.dial];
    way.dialUnsigned = dial;
    way.dial = (address) => sign(dial(address));
  }
  return way;
}

const PAGE_WITH_TOKEN = "; in a browser, check that the server is set up for tokens and allows this origin (--origin)";

function unreachable({ shown, namesrvs, advice }: Way, error: SkylarkError): SkylarkError {
  if (!(error instanceof ConnectionError || error instanceof TimeoutError)) return error;
  const message = `cannot connect to ${[shown, ...namesrvs.slice(1)].join(" or ")}: ${error.message}${advice}`;
  // Where the runtime says so: a token, a path or a certificate that is wrong stays wrong.
  const final = ["handshake_refused", "untrusted_certificate", "bad_certificate", "certificate_rejected"].includes(error.reason ?? "");
  return new ConnectionError(message, error.code, error.codeName, !final, { cause: error, reason: error.reason });
}

function randomId(): string {
  return `js@${Array.from(crypto.getRandomValues(new Uint8Array(8)), (byte) => byte.toString(16).padStart(2, "0")).join("")}`;
}
