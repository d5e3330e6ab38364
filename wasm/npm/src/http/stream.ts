// Keeps all subscriptions of a client on one combined stream, which it replaces after a change or a failure.
//
// Invariants:
// - At most one request is open.
// - A cursor advances before its handler runs, so a message that breaks the handler is not delivered again.

import { HttpError } from "./error.js";
import { readEvents, type ServerEvent } from "./events.js";
import { backoff, isPermanent, isTokenRefused, schedule } from "./retry.js";
import { type Transport, toHttpError, topicPath } from "./transport.js";
import type { HttpClientOptions, Message, SubscribeOptions, Subscription } from "./types.js";

const MAX_SUBSCRIPTIONS = 64;
/** The server's 32 KiB for a request's head must also hold the cursors and a token of 16 KiB. */
const MAX_QUERY_BYTES = 12_000;

interface Member extends SubscribeOptions {
  topic: string;
  onMessage: (message: Message) => unknown;
  failures: number;
  /** Whether the current request has ended this member. */
  hasEnded?: boolean;
  /** Whether the token was already renewed to get a missing permission. */
  hasRenewed?: boolean;
}

function toQuery(members: [string, Member][], hasCursors: boolean): string {
  const pairs = members.map(([label, { topic, from, after, tags, sub, broker }]) => {
    const isCount = from instanceof Object && "last" in from;
    const start = isCount ? { last: String(from.last) } : { from: from?.valueOf() };
    const position = hasCursors && after ? { lastEventId: after } : start;
    return [`follow.${label}`, topicPath(topic, { ...position, tag: tags, sub, broker })];
  });
  return `?${new URLSearchParams(pairs)}`;
}

/** The subscriptions of one client. */
export class Stream {
  readonly #transport: Transport;
  readonly #options: HttpClientOptions;
  readonly #members = new Map<string, Member>();
  #nextLabel = 0;
  #isRestarting = false;
  /** Aborts the current request and cancels its retries. */
  #stop: (() => void) | undefined;

  constructor(transport: Transport, options: HttpClientOptions) {
    this.#transport = transport;
    this.#options = options;
  }

  subscribe(topic: string, onMessage: Member["onMessage"], options?: SubscribeOptions): Subscription {
    this.#transport.checkOpen();
    if (typeof onMessage !== "function") throw new TypeError("pass a message handler as the second argument");
    const label = String(this.#nextLabel++);
    const member: Member = { ...options, topic, onMessage, failures: 0 };
    const { length } = toQuery([...this.#members, [label, member]], false);
    if (this.#members.size >= MAX_SUBSCRIPTIONS || length > MAX_QUERY_BYTES) {
      throw new RangeError(
        `a client can have ${MAX_SUBSCRIPTIONS} subscriptions with ${MAX_QUERY_BYTES} bytes of names and options; close one, or create another client`,
      );
    }
    this.#members.set(label, member);
    this.restart();
    return {
      get cursor() {
        return member.after ?? undefined;
      },
      close: () => {
        if (this.#members.delete(label)) this.restart();
      },
    };
  }

  /** Replaces the request. Consecutive changes share one new request. */
  readonly restart = (): void => {
    if (this.#isRestarting) return;
    this.#isRestarting = true;
    queueMicrotask(() => {
      this.#isRestarting = false;
      this.#stop?.();
      if (this.#members.size > 0) void this.#run();
    });
  };

  /** Ends all subscriptions, and tells them the reason if there is one. */
  close(reason?: HttpError): void {
    const members = [...this.#members.values()];
    this.#members.clear();
    this.restart();
    if (reason) for (const member of members) void this.#invoke(member, member.onEnd ?? this.#transport.report, reason);
  }

  async #run(): Promise<void> {
    const { silenceTimeout = 35_000 } = this.#options;
    const controller = new AbortController();
    const retries: (() => void)[] = [];
    let watchdog: ReturnType<typeof setTimeout> | undefined;
    let [isStopped, isPartial, isDue] = [false, false, false];
    const watch = (): void => {
      clearTimeout(watchdog);
      watchdog = setTimeout(
        () =>
          controller.abort(new HttpError("timeout", `the stream was silent for ${silenceTimeout} ms; reconnecting`)),
        silenceTimeout,
      );
    };
    const onDue = (): void => {
      // The retries of one topic must not keep interrupting a large message of another.
      isDue = true;
      if (!isPartial) this.restart();
    };
    const retry = (ms: number): unknown => retries.push(schedule(ms, onDue));
    this.#stop = () => {
      isStopped = true;
      controller.abort();
      for (const cancel of retries) cancel();
    };
    for (const member of this.#members.values()) member.hasEnded = false;

    let error = new HttpError("network", "the stream was interrupted; reconnecting");
    try {
      watch();
      const response = await this.#transport.request(toQuery([...this.#members], true), controller.signal);
      await readEvents(response, (events, hasRest) => {
        if (isStopped) return;
        watch();
        isPartial = hasRest;
        for (const event of events) this.#dispatch(event, retry);
        if (isDue && events.length > 0) this.restart();
      });
    } catch (cause) {
      error = toHttpError(controller.signal.reason ?? cause);
    }
    clearTimeout(watchdog);
    controller.abort();
    if (isStopped) return;
    isPartial = false;
    if (isDue) this.restart();
    const interrupted = [...this.#members.values()].filter((member) => !member.hasEnded);
    if (interrupted.length === 0) return;
    retry(backoff(Math.min(...interrupted.map((member) => member.failures++)), error));
    void this.#transport.report(error);
  }

  #dispatch({ id, event, data }: ServerEvent, retry: (ms: number) => unknown): void {
    const [label = "", cursor = ""] = id.split(":");
    const member = this.#members.get(label);
    if (!member) return;
    const { topic } = member;
    member.after = cursor || member.after;
    if (!event) {
      member.failures = 0;
      if (data) void this.#invoke(member, member.onMessage, { ...data, cursor });
    } else if (event === "start") {
      member.hasRenewed = false;
      void this.#invoke(member, member.onStart, undefined);
    } else if (event === "gap") {
      const error = new HttpError("gap", `messages of ${topic} are gone; handle this with onGap`, {
        topic,
        cause: data,
      });
      void this.#invoke(member, member.onGap ?? (() => this.#transport.report(error)), data);
    } else if (event === "warning") {
      void this.#transport.report(new HttpError(data.error, data.message, { topic }));
    } else if (event === "end") {
      const error = new HttpError(data.error, data.message, { topic });
      member.hasEnded = true;
      if (this.#recover(member, error)) retry(backoff(member.failures++, error));
      else {
        this.#members.delete(label);
        void this.#invoke(member, member.onEnd ?? this.#transport.report, error);
      }
    }
  }

  /** Prepares the next attempt of a member that the server has ended. Returns false if there should be none. */
  #recover(member: Member, error: HttpError): boolean {
    const { code } = error;
    if (code === "forbidden" && !member.hasRenewed) {
      // The user may have joined a room since the token was issued.
      member.hasRenewed = true;
      return this.#transport.discardToken();
    }
    if (isPermanent(error)) return false;
    if (isTokenRefused(error)) this.#transport.discardToken();
    // All messages of a topic that is created later are new.
    if (code === "not_found" && (member.from ?? "last") === "last") member.from = "first";
    if (code === "token_expired") member.failures = 0;
    else if (code !== "revoked") void this.#transport.report(error);
    return true;
  }

  async #invoke<T>({ topic }: Member, handler: ((value: T) => unknown) | undefined, value: T): Promise<void> {
    try {
      await handler?.(value);
    } catch (cause) {
      void this.#transport.report(new HttpError("handler", `a handler of ${topic} failed: ${cause}`, { topic, cause }));
    }
  }
}
