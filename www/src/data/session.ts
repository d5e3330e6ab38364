// The connection to the chosen cluster: its state, and reconnection with backoff.

import { type Client, ConnectionError, connect, SkylarkError } from "skylark-mq";
import type { Commands, PartialResult } from "skylark-mq/admin";
import type { Persist } from "skylark-mq/tab";
import { type Accessor, batch, createComputed, createMemo, createSignal, on } from "solid-js";
import { assumedServer, type Host, probeHost, rememberedHost, rememberHost, STATIC_HOST } from "./connection/host.ts";
import { type Credentials, isAuthenticationError, type MissingFlag, ServerAccess } from "./connection/server.ts";
import {
  proposeToken,
  removeToken,
  shareToken,
  storedTokens,
  TOKEN_KEY,
  takeTokenFromUrl,
} from "./connection/token.ts";
import type { Mode } from "./demo-nodes.ts";
import { route } from "./route.ts";
import { isPlayground } from "./route-format.ts";
import { createTab, type Tab } from "./tab.ts";

/** The cluster behind the page's server, or the one in the browser. */
export type Choice = "server" | "tab";

export type Status =
  | { readonly kind: "connecting" }
  | { readonly kind: "live" }
  /** The next attempt is at `retryAt`, on the clock of `performance.now`. `detail` is empty if the server is just down. */
  | { readonly kind: "waiting"; readonly detail: string; readonly retryAt: number }
  /** The server needs a token. `given` means that it refused the page's token. */
  | { readonly kind: "token"; readonly given: boolean }
  /** The NameServer refuses requests that a user has not signed. */
  | { readonly kind: "signIn" };

/** The monitor has its own channel, so that its polls do not queue behind the download of large messages. */
type Channel = "views" | "monitor";

export interface Session {
  /** The kind of server that serves the page. Null until that is known, on the first visit. */
  readonly host: Accessor<Host | null>;
  /** Whether a Skylark server serves the page. If not, the choice is always "tab". Null until that is known. */
  readonly hasServer: Accessor<boolean | null>;
  /** The URL decides. Also notifies when the data in the browser is erased or replaced, which makes it another cluster. */
  readonly choice: Accessor<Choice>;
  readonly status: Accessor<Status>;
  /** The open client, or null. Each reconnection replaces it. */
  readonly client: Accessor<Client | null>;
  /** The NameServer's address for CLI equivalents. Null behind a gateway and for the cluster in the browser. */
  readonly namesrv: Accessor<string | null>;
  /** Returns the admin commands for the chosen cluster. Each channel has its own connections. */
  commands(channel?: Channel): Promise<Commands>;
  /** Reports that a request failed because the connection of `client` is lost. */
  failed(client: Client, error: unknown): void;
  retryNow(): void;
  /** Looks for another route to the brokers that the page cannot use. */
  checkBrokers(): Promise<void>;
  /** Returns the relay's reason for closing the last connection to a broker, or "". */
  closeReason(address: string): string;
  /** Returns the flag without which the relay refuses a broker, or null if it needs none. */
  missingFlag(address: string): MissingFlag | null;
  /** The access key of the signed-in user. */
  readonly user: Accessor<string | null>;
  /** Signs all requests as a user. Rejects if the cluster refuses the credentials, which are never stored. */
  signIn(credentials: Credentials, signal: AbortSignal): Promise<void>;
  signOut(): void;
  /** Connects with a token, or with the token in a URL. */
  useToken(text: string): void;
  /** Removes the token from this browser, which disconnects all of its tabs. */
  forgetToken(): void;
  /** The cluster in the browser. */
  readonly tab: Tab;
  /** Restarts the cluster in the browser with or without persistence, or in another mode. */
  keep(persist: Persist, mode?: Mode): void;
  close(): void;
}

const FIRST_DELAY_MS = 1_000;
const MAX_DELAY_MS = 15_000;
/** The time for which a new connection waits for its routes, so that a frozen broker does not hold up the console. */
const ROUTE_WAIT_MS = 1_000;
/** Ends a connection in order to open another one immediately. */
const RECONNECT = Symbol("reconnect");

/** Why there is no connection: a state that only the user can resolve, or the details of a failure. */
type Outcome = Extract<Status, { kind: "token" | "signIn" }> | string | typeof RECONNECT;

export function createSession(): Session {
  takeTokenFromUrl();
  const tab = createTab();
  const [host, setHost] = createSignal(rememberedHost());
  const [status, setStatus] = createSignal<Status>({ kind: "connecting" });
  const [client, setClient] = createSignal<Client | null>(null);
  const [credentials, setCredentials] = createSignal<Credentials | null>(null);
  const [trackReplacement, notifyReplacement] = createSignal(undefined, { equals: false });
  const chosen = createMemo((): Choice => (host()?.kind === "static" || isPlayground(route()) ? "tab" : "server"));
  const choice = (): Choice => {
    trackReplacement();
    return chosen();
  };
  let stop = new AbortController();
  let access: ServerAccess | null = null;
  const commands = new Map<Channel, Promise<Commands>>();
  /** The open client, and the function that ends its use. */
  let current: { readonly client: Client; end(reason: unknown): void } | null = null;

  /** Finds out what serves the page. Returns null if the host is down. */
  async function detectHost(): Promise<Host | null> {
    const [token] = storedTokens();
    const probed = await probeHost();
    let found = probed ?? host() ?? (token ? assumedServer() : STATIC_HOST);
    // A web server can host the files itself, and forward only the WebSocket.
    if (probed === STATIC_HOST && token && (await new ServerAccess(assumedServer(), token, null).isAccepted())) {
      found = assumedServer();
    }
    if (probed !== null) rememberHost(found);
    if (JSON.stringify(found) !== JSON.stringify(host())) setHost(found);
    return probed && found;
  }

  function restart(): void {
    stop.abort();
    stop = new AbortController();
    access = null;
    commands.clear();
    batch(() => {
      setClient(null);
      setStatus({ kind: "connecting" });
    });
    void run(choice(), stop.signal);
  }

  async function run(which: Choice, signal: AbortSignal): Promise<void> {
    for (let delay = FIRST_DELAY_MS; ;) {
      const opened = await (which === "tab" ? openTab(signal) : openServer(signal)).catch(describe);
      const isOpen = typeof opened === "object" && "admin" in opened;
      if (isOpen) delay = FIRST_DELAY_MS;
      const outcome = isOpen ? await use(opened, signal) : opened;
      if (signal.aborted) return;
      setClient(null);
      if (typeof outcome === "object") return void setStatus(outcome);
      if (outcome === RECONNECT) continue;
      setStatus({ kind: "waiting", detail: outcome, retryAt: performance.now() + delay });
      await sleep(delay);
      if (signal.aborted) return;
      delay = Math.min(2 * delay, MAX_DELAY_MS);
    }
  }

  async function openTab(signal: AbortSignal): Promise<Client> {
    try {
      return await (await tab.cluster()).connect({ signal });
    } catch (error) {
      if (!signal.aborted) tab.forget();
      throw error;
    }
  }

  async function openServer(signal: AbortSignal): Promise<Client | Outcome> {
    const server = await detectHost();
    signal.throwIfAborted();
    if (server === null) return "";
    const tokens = storedTokens();
    const candidates = server.acceptsUsers && credentials() ? [...tokens, null] : tokens;
    for (const token of server.isOpen ? [null] : candidates) {
      const tried =
        access?.token === token && access.host.kind === server.kind
          ? access
          : new ServerAccess(server, token, credentials());
      const accept = (): void => {
        signal.throwIfAborted();
        if (tried !== access) commands.clear();
        access = tried;
        if (token !== null) shareToken(token);
      };
      try {
        const opened = await connect(tried.url, { ...tried.options(), signal });
        if (!signal.aborted) accept();
        return opened;
      } catch (error) {
        if (isAuthenticationError(error)) {
          accept();
          return { kind: "signIn" };
        }
        // The package's wasm file can fail to load too.
        if (!(error instanceof ConnectionError) || error.codeName === "WASM") throw error;
        if (await tried.isAccepted()) return tried.closeReason() || error.message;
        if ((await probeHost()) === null) return "";
      }
    }
    return { kind: "token", given: tokens.length > 0 };
  }

  /** Publishes a client until its connection ends. */
  async function use(opened: Client, signal: AbortSignal): Promise<Outcome> {
    const ended = new Promise<unknown>((end) => {
      if (signal.aborted) return end(null);
      current = { client: opened, end };
      opened.closed.then(() => end(null), end);
      signal.addEventListener("abort", () => end(null), { once: true });
    });
    const routed = Promise.race([checkBrokers(), sleep(ROUTE_WAIT_MS)]);
    if (await Promise.race([ended.then(() => false), routed.then(() => true)])) {
      batch(() => {
        setClient(opened);
        setStatus({ kind: "live" });
      });
    }
    const reason = await ended;
    void opened.close().catch(() => undefined);
    if (reason === RECONNECT) return RECONNECT;
    // The cluster in the browser ends its connections when its store is erased or imported, and is back at once.
    if (reason instanceof ConnectionError && reason.codeName === "TAB_CLUSTER") {
      commands.clear();
      batch(() => {
        setClient(null);
        notifyReplacement();
      });
      return RECONNECT;
    }
    return reason instanceof ConnectionError ? "" : describe(reason);
  }

  async function checkBrokers(): Promise<void> {
    const checked = current;
    const result = checked && (await access?.checkBrokers(checked.client).catch(() => null));
    if (result?.rerouted) checked?.end(RECONNECT);
  }

  async function openCommands(): Promise<Commands> {
    const admin = await import("skylark-mq/admin");
    if (choice() === "tab") return admin.openCommands((await tab.cluster()).port());
    if (access === null) throw new Error("not connected to the server");
    return admin.openCommands(access.url, access.options());
  }

  async function signIn(entered: Credentials, signal: AbortSignal): Promise<void> {
    const trial = new ServerAccess(host() ?? assumedServer(), access?.token ?? null, entered);
    const opened = await connect(trial.url, { ...trial.options(), signal });
    try {
      const refusal = (await trial.checkBrokers(opened)).errors.find(isAuthenticationError);
      if (refusal) throw refusal;
    } finally {
      void opened.close().catch(() => undefined);
    }
    signal.throwIfAborted();
    setCredentials(entered);
    restartServer();
  }

  function restartServer(): void {
    if (choice() === "server") restart();
    else void detectHost();
  }

  const closed = new AbortController();
  const listeners = { signal: closed.signal };
  // Pasting another URL of the same server into the address bar does not reload the page.
  window.addEventListener("hashchange", () => takeTokenFromUrl() && restartServer(), listeners);
  window.addEventListener(
    "storage",
    ({ key, newValue }) => key === TOKEN_KEY && newValue !== access?.token && restartServer(),
    listeners,
  );
  createComputed(on(chosen, restart));
  if (choice() === "tab") void detectHost();

  return {
    host,
    hasServer: () => (host() === null ? null : host()?.kind !== "static"),
    choice,
    status,
    client,
    namesrv: () => (choice() === "server" && host()?.kind === "namesrv" ? location.host : null),
    commands(channel = "views") {
      const opening = commands.get(channel) ?? openCommands();
      commands.set(channel, opening);
      opening.catch(() => commands.get(channel) === opening && commands.delete(channel));
      return opening;
    },
    failed: (which, error) => which === current?.client && current.end(error),
    retryNow: restart,
    checkBrokers,
    closeReason: (address) => access?.closeReason(address) ?? "",
    missingFlag: (address) => access?.missingFlag(address) ?? null,
    user: () => (choice() === "server" ? (credentials()?.accessKey ?? null) : null),
    signIn,
    signOut() {
      setCredentials(null);
      restartServer();
    },
    useToken(text) {
      proposeToken(text);
      restartServer();
    },
    forgetToken() {
      removeToken();
      restartServer();
    },
    tab,
    keep(persist, mode = tab.mode()) {
      stop.abort();
      batch(() => {
        tab.want(persist, mode);
        restart();
        notifyReplacement();
      });
    },
    close() {
      closed.abort();
      stop.abort();
    },
  };
}

/** Returns the message of an error, or "" for no error. */
export function describe(error: unknown): string {
  if (error === null || error === undefined) return "";
  return error instanceof Error ? error.message : String(error);
}

/** Returns the typed cause of an error, if it has one. */
export function reasonOf(error: unknown): string | undefined {
  return error instanceof SkylarkError ? error.reason : undefined;
}

export function describeFailures({ failures }: PartialResult): string {
  return failures.map(({ server, message }) => `${server}: ${message}`).join("; ");
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
