// Opens connections to the cluster behind the page's server.
//
// The page reaches a broker through the server's relay. It connects directly only where that achieves more: if the relay
// cannot reach the broker, or if the broker demands authentication and accepts the token in its place.

import { type Client, ConnectionError, type ConnectOptions, connect } from "skylark-mq";
import { basePath, type Host } from "./host.ts";

export interface Credentials {
  readonly accessKey: string;
  readonly secretKey: string;
}

/** The command that serves the page, and the flag that it needs to reach a broker. */
export interface MissingFlag {
  readonly command: string;
  readonly flag: string;
}

/** The reasons with which a server refuses a request that has no valid signature. */
const AUTHENTICATION_REASONS: readonly unknown[] = [
  "no_credentials",
  "unknown_user",
  "disabled_user",
  "bad_signature",
  "awaiting_users",
];
/** The relay's close codes, as in native/src/server/forward/relay_error.rs. */
const NOT_ALLOWED = 4001;
const NEEDS_TLS = 4002;
const UNREACHABLE = 4003;
const HANDSHAKE_TIMEOUT_MS = 10_000;

/** Accepts an error, or anything else with a `reason`, such as a problem or a broker's reading. */
export function isAuthenticationError(error: unknown): boolean {
  return AUTHENTICATION_REASONS.includes((error as { readonly reason?: unknown } | null | undefined)?.reason);
}

/** The way to a cluster for one token and one user. */
export class ServerAccess {
  readonly url: string;
  readonly host: Host;
  readonly token: string | null;
  readonly #credentials: Credentials | null;
  /** The addresses of the brokers that the page connects to directly. */
  readonly #direct = new Set<string>();
  /** The failing brokers that refused a direct connection too. Each attempt logs an error in the browser. */
  readonly #notDirect = new Set<string>();
  /** The event with which the relay last closed a connection, by broker address. The key "" is the NameServer. */
  readonly #closes = new Map<string, CloseEvent>();

  constructor(host: Host, token: string | null, credentials: Credentials | null) {
    this.host = host;
    this.token = token;
    this.#credentials = credentials;
    this.url = this.#socketUrl(location.host + basePath);
  }

  /** Returns the options for `connect` and `openCommands`. */
  options(isDirect = (address: string): boolean => this.#isDirect(address)): ConnectOptions {
    const resolve = (address: string): string =>
      isDirect(address) ? this.#socketUrl(`${address}/`) : this.#socketUrl(location.host + basePath, address);
    return { ...this.#credentials, resolve, WebSocket: relayAwareSocket(this.host, this.#closes) };
  }

  /** Returns the relay's reason for closing the last connection to a broker, or to the NameServer by default. */
  closeReason(address = ""): string {
    if (address !== "" && this.token === null && this.#isDirect(address)) {
      return `${address} is unreachable from this browser, or refuses this page; start the broker with --origin ${location.origin}, or serve the console with skylark gateway --users`;
    }
    return this.#closes.get(address)?.reason ?? "";
  }

  /** Returns the flag without which the relay refuses a broker, or null if it needs none. */
  missingFlag(address: string): MissingFlag | null {
    const close = this.#closes.get(address);
    if (this.#isDirect(address) || (close?.code !== NOT_ALLOWED && close?.code !== NEEDS_TLS)) return null;
    // With these codes, the reason quotes the command and the flag.
    const command = /skylark \w+/.exec(close.reason)?.[0];
    const flag = /--allow \S+|--[\w-]+/.exec(close.reason)?.[0];
    return command && flag ? { command, flag } : null;
  }

  /** Returns whether the server accepts a WebSocket with this token. A browser does not reveal why a handshake failed. */
  isAccepted(): Promise<boolean> {
    const socket = new WebSocket(this.url);
    const timer = setTimeout(() => socket.close(), HANDSHAKE_TIMEOUT_MS);
    return new Promise<boolean>((resolve) => {
      socket.onopen = () => resolve(true);
      socket.onclose = () => resolve(false);
    }).finally(() => {
      clearTimeout(timer);
      socket.close();
    });
  }

  /**
   * Sends a request to each broker, and chooses another route to those that fail. Returns the errors that remain, and
   * whether a route changed, in which case `client` must be replaced.
   */
  async checkBrokers(client: Client): Promise<{ readonly rerouted: boolean; readonly errors: readonly unknown[] }> {
    const { brokers } = await client.admin.clusters();
    const errors: unknown[] = [];
    let rerouted = false;
    const check = async (address: string): Promise<void> => {
      try {
        await client.admin.brokerInfo(address);
        this.#notDirect.delete(address);
      } catch (error) {
        if (await this.#reroute(address, error)) rerouted = true;
        else errors.push(error);
      }
    };
    await Promise.all(brokers.flatMap(({ addresses }) => addresses.map(({ address }) => check(address))));
    return { rerouted, errors };
  }

  async #reroute(address: string, error: unknown): Promise<boolean> {
    if (this.host.kind === "gateway" || this.token === null || this.#notDirect.has(address)) return false;
    if (this.#direct.has(address)) return error instanceof ConnectionError && this.#direct.delete(address);
    const isRelayAtFault = [NOT_ALLOWED, NEEDS_TLS, UNREACHABLE].includes(this.#closes.get(address)?.code ?? 0);
    if (!isRelayAtFault && !(isAuthenticationError(error) && this.#credentials === null)) return false;
    let probe: Client | undefined;
    try {
      probe = await connect(
        this.url,
        this.options(() => true),
      );
      await probe.admin.brokerInfo(address);
    } catch (failure) {
      // A broker that refuses the request has still been reached.
      if (!(isRelayAtFault && (failure as Error).name === "RefusedError")) {
        this.#notDirect.add(address);
        return false;
      }
    } finally {
      void probe?.close().catch(() => undefined);
    }
    this.#direct.add(address);
    return true;
  }

  #isDirect(address: string): boolean {
    // A NameServer relays only for holders of the token (SEC-12).
    return this.#direct.has(address) || (this.token === null && this.host.kind === "namesrv");
  }

  #socketUrl(directory: string, to?: string): string {
    const query = new URLSearchParams({ ...(this.token && { token: this.token }), ...(to && { to }) });
    return `${location.protocol === "https:" ? "wss" : "ws"}://${directory}ws?${query}`;
  }
}

/**
 * Returns a WebSocket class that reports a relayed connection as open only when the relay has reached its target, which
 * the relay confirms with an empty message. The client then includes the reason for a refusal in its errors.
 */
function relayAwareSocket(host: Host, closes: Map<string, CloseEvent>): new (url: string) => WebSocket {
  return class extends WebSocket {
    constructor(url: string) {
      super(url);
      const to = new URL(url).searchParams.get("to") ?? "";
      if (to === "" && host.kind !== "gateway") return;
      this.addEventListener("open", (event) => event.stopImmediatePropagation(), { once: true });
      this.addEventListener("message", () => this.dispatchEvent(new Event("open")), { once: true });
      this.addEventListener("close", (event) => closes.set(to, event));
    }
  };
}
