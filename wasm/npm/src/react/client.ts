// The hook that owns a client.

import { onAbort } from "../abort.js";
import { retryConnect } from "../connect-wait.js";
import { connect, type SkylarkError, UsageError } from "../index.js";
import type {
  Client,
  ClientEvent,
  ClientState,
  ConnectOptions,
  Port,
  TokenClient,
  TokenConnectOptions,
  TokenProvider,
} from "../types.js";
import { type Task, useTask } from "./task.js";

/** The options of `connect`, for a client without a token. */
export type UseClientOptions = Omit<ConnectOptions, "signal" | "wait">;

/** The options of `connect`, for a client that authenticates with a token. */
export interface UseTokenClientOptions extends Omit<TokenConnectOptions, "signal" | "wait" | "token"> {
  /** A JWT, or a function that returns one. Each renewal uses the value from the latest render. */
  token: string | TokenProvider;
  /** Any ID of the signed-in user. A new ID replaces the client, and null or undefined means signed out. */
  user: string | number | null | undefined;
}

/** The result of `useClient`. */
export interface Connection<C extends Client = Client> {
  /** Undefined until the first connection succeeds, and after the client closes. In between, it reconnects by itself. */
  readonly client?: C | undefined;
  /** "closed" includes a signed-out user. "failed" means that the hook has stopped retrying. */
  readonly state: ClientState | "connecting" | "failed";
  /** Why the last attempt to connect failed, or why the client is degraded or has failed. */
  readonly error?: Error | undefined;
}

type Options = UseClientOptions | UseTokenClientOptions;

const CONNECTING: Connection = { state: "connecting" };
const CLOSED: Connection = { state: "closed" };

/**
 * Connects as the signed-in user. No render receives the client of a previous `user`. If the token function returns null,
 * the state is "closed" until `user` changes. If a server refuses the token, the hook retries with a new one.
 */
export function useClient(
  url: string | readonly string[] | null | undefined,
  options: UseTokenClientOptions,
): Connection<TokenClient>;
/**
 * Connects while the component is mounted and `url` is set. Call it once, near the root, and pass the client down. While
 * the server is unavailable, the hook retries at intervals of up to 5 s. Server rendering does not connect.
 *
 * A new `url`, `accessKey` or `secretKey` replaces the client. `on` can change at any time, and changes to the other
 * options apply to the next client.
 */
export function useClient(
  url: string | readonly string[] | Port | null | undefined,
  options?: UseClientOptions,
): Connection;
export function useClient(
  url: string | readonly string[] | Port | null | undefined,
  options: Options = {},
): Connection {
  if (options.token !== undefined && !("user" in options)) {
    throw new UsageError("useClient cannot detect a change of user; pass the user's ID as the option user");
  }
  const user = "user" in options ? (options.user ?? null) : undefined;
  const target = user === null ? null : Array.isArray(url) ? url.join(";") : url;
  const connection = useTask<Connection, Options>(
    async (task) => (target ? runClient(target, task) : undefined),
    options,
    [target, user, options.accessKey, options.secretKey],
  );
  return connection ?? (target ? CONNECTING : CLOSED);
}

async function runClient(url: string | readonly string[] | Port, task: Task<Connection, Options>): Promise<void> {
  const { signal, props, publish } = task;
  let client: Client | undefined;
  let trouble: SkylarkError | undefined;
  let isSignedOut = false;

  const publishState = (): void => {
    const state = client?.state;
    if (state === "closing" || state === "closed") publish({ state });
    else if (state) publish({ client, state, error: state === "degraded" ? trouble : undefined });
  };
  const on = (event: ClientEvent): void => {
    if (event.kind === "trouble") trouble = event.error;
    publishState();
    if (!signal.aborted) props().on?.(event);
  };
  const fetchToken: TokenProvider = async () => {
    const { token } = props() as UseTokenClientOptions;
    const jwt = typeof token === "function" ? await token() : token;
    isSignedOut = jwt === null;
    return jwt;
  };

  const token = "user" in props() ? fetchToken : undefined;
  const attempt = async (): Promise<Client> => {
    const { user: _, ...options } = props() as UseTokenClientOptions;
    try {
      return await connect(url, { ...options, token, signal, on });
    } catch (error) {
      if ((error as SkylarkError).retryable) publish({ state: "connecting", error: error as Error });
      throw error;
    }
  };

  try {
    client = await retryConnect(attempt, { signal, token });
    if (signal.aborted) return await client.close();
    onAbort(signal, () => void client?.close());
    stateListeners.set(client, publishState);
    publishState();
    await client.closed;
    publish(CLOSED);
  } catch (error) {
    publish(isSignedOut ? CLOSED : { state: "failed", error: error as Error });
  }
  client = undefined;
}

/** Closing a troubled consumer ends the state "degraded" without an event, so the other hooks call these listeners. */
export const stateListeners = new WeakMap<Client, () => void>();
