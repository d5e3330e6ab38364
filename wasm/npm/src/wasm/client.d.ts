// What the bindings in Rust offer and what they call: the contract between wasm/src/client.rs and this package.
//
// Written by hand, so that types are checked before anything is compiled; the build puts the binder's own in its
// place, and a test compares the two. A command answers a number, or throws a Failure; what becomes of it comes
// later to the Host by that number, never before the command has returned.

import type { Failure } from "../errors.js";

/** What the module calls. */
export interface Host {
  /** Opens a WebSocket or MessagePort to a host:port. What it throws becomes the reason of the failure. */
  dial(address: string): object;
  /** Called before the module handles received bytes. They may take queues away, so acknowledgements must be passed on first. */
  flush(): void;
  /** Must schedule a call of `turn` as a microtask. */
  turnLater(): void;
  /** Called when the timer fires. If it returns true, the host must call `fireTimer`. */
  deferTimer(): boolean;
  /** Introduces a queue. From then on it has this number, which is never reused. */
  queue(number: number, topic: string, broker: string, id: number): void;
  /** The number of a consumer's lite topic is no longer valid. This call can happen during a command. */
  forgetQueue(consumer: number, number: number): void;
  /** Asks for a call of `provideToken`. */
  tokenNeeded(): void;
  /** An attempt to get a usable token failed. The module tries again. */
  tokenFailed(failure: Failure): void;
  /**
   * Sends ended well. For each a `Parcel` has the call and the number of its messages, and for each message: status (its place in `STATUS`),
   * queue and offset; message id and offset message id, and what takes it back while it waits for its time.
   * Those of a batch come in order. One-way: the offset is -1.
   */
  sent(texts: Uint8Array, numbers: Float64Array): void;
  /** A send failed. */
  sendFailed(call: number, failure: Failure): void;
  /** The JSON response to the lane step "open" or "read". `body` is gone after the call. */
  laneResponded(call: number, body: Uint8Array): void;
  /** The response to an admin request, as a `Parcel` that `admin.ts` reads. The messages that a query found were passed to `messages` before. */
  answered(call: number, texts: Uint8Array, numbers: Float64Array): void;
  /** An admin call failed. */
  askFailed(call: number, failure: Failure): void;
  /**
   * Messages of a queue for this consumer, or for nobody: see `QUERY` and the numbers beside it in `client.ts`. For each a `Parcel` has:
   * - 1 if the next four fields are left out because they are those of the message before, otherwise 0;
   * - topic, the host where it was born, the host that stored it, and why its body cannot be read, which is then as it was stored;
   * - offset, when it was born and stored, how often it was consumed in vain, and the start and length of its body in `bodies`;
   * - offset message id and properties.
   *
   * `bodies` is gone after the call.
   */
  messages(consumer: number, queue: number, texts: Uint8Array, numbers: Float64Array, bodies: Uint8Array): void;
  /** Wants to know which of a topic's queues, by their numbers, a consumer takes; `take` is to be called with them. */
  allocate(consumer: number, queues: Float64Array, members: string[]): void;
  /** A consumer's queues changed: all that it has now, topics, brokers and numbers side by side. */
  assigned(consumer: number, topics: string[], brokers: string[], queues: number[]): void;
  /** A consumer cannot read for now; it goes on trying. */
  trouble(consumer: number, failure: Failure): void;
  /** The cause of the consumer's last `trouble` is gone. */
  recovered(consumer: number): void;
  /** A queue moves to another member. The consumer must `release` the messages that it has not started. */
  revoking(consumer: number, queue: number): void;
  /** The consumer no longer holds the queue's messages. */
  lost(consumer: number, queue: number): void;
  /** The consumer's position `from` is gone, and reading continues at `to`. */
  gap(consumer: number, queue: number, from: number, to: number): void;
  /** An exclusive lite group gave a lite topic to another member. */
  liteRevoked(consumer: number, name: string): void;
  /** A consumer no longer holds this popped message. */
  leaseLost(consumer: number, queue: number, offset: number, isSkipped: boolean): void;
  /** A setting takes effect other than as written. */
  warn(text: string): void;
  /** A consumer has left its group. */
  unsubscribed(consumer: number): void;
  /** The client has closed. This is the last call. */
  closed(): void;
}

/** Settings of a client. */
export interface DriverOptions {
  /** host:port each. */
  namesrvs: readonly string[];
  clientId: string;
  /** How long a request, a dial, or a send with its retries may take, ms. */
  timeout: number;
  /** Random bits. */
  seed: bigint;
  /** Sends avoid brokers that answer slowly. */
  avoidSlow: boolean;
  /** What became of each message is noted in the cluster. */
  trace: boolean;
  /** Requests are signed on their way (sign.ts), so all have headers in JSON. */
  signed: boolean;
  /** Every connection authenticates with a token. */
  usesTokens: boolean;
  /** Whether the brokers are those of a tab cluster. */
  local: boolean;
}

/** What is sent beside a body. Keys are separated by blanks; properties as `pack` makes them. */
export interface Head {
  topic: string;
  tag: string | undefined;
  keys: string | undefined;
  properties: string | undefined;
}

/**
 * A step of a conditional send. `resource` is the topic on which the user has `Pub`, or "parent/name" for a lite topic.
 * `id` is the writer's id for "open", and the message ID for "append".
 */
export type LaneStep =
  | { op: "select" }
  | { op: "open"; resource: string; lane: string; id: string }
  | { op: "read"; resource: string; lane: string; index: number; count: number }
  | { op: "append"; lane: string; index: number; id: string };

/** A question about the cluster, or a command to it. */
export type AdminRequest =
  | { op: "connect" | "clusters" | "topics" }
  | { op: "route" | "topicStats" | "topicGroups"; topic: string }
  | { op: "topicConfigs" | "brokerInfo"; broker: string }
  | { op: "consumeStats"; group: string; topic: string | undefined }
  | { op: "groupMembers"; group: string }
  | { op: "queryMessages"; topic: string; key: string; unique: boolean; from: number; to: number; max: number }
  | {
    op: "endTransaction"; group: string; broker: string; offset: number; offsetMessageId: string; key: string;
    commit: boolean | undefined; checked: boolean;
  }
  | { op: "recall"; topic: string; broker: string; key: string }
  | { op: "createTopic"; topic: string; readQueues: number; writeQueues: number; perm: number; order: boolean; broker: string | undefined };

/** One client of the core with its connections. */
export class Driver {
  constructor(options: DriverOptions, host: Host);
  /** Responds to `tokenNeeded`. `text` is a token, or the reason that there is none. */
  provideToken(text: string, isToken: boolean): void;
  /** Presents a token now. The result arrives like that of an admin call with the number 0. */
  refreshToken(token: string): void;
  /** Makes the client refuse to act as any other subject. */
  expectSubject(name: string): void;
  /** Returns the next offset that a reader of a lite topic will pull. */
  position(consumer: number): number;
  /** Handles the timer that `deferTimer` has deferred. */
  fireTimer(): void;
  /** Returns the subject name, once a server has accepted a token. */
  subject(): string | undefined;
  /** Settings for sends, times in ms. Answers their number. */
  producer(group: string, timeout: number | undefined, retries: number | undefined, checks: boolean): number;
  /** Sends a message; to one queue only when `broker` is given. */
  send(
    producer: number, topic: string, body: Uint8Array, tag: string | undefined, keys: string | undefined, properties: string | undefined,
    broker: string | undefined, queue: number, oneway: boolean,
  ): number;
  /** Sends messages together; bodies and heads side by side. */
  sendBatch(producer: number, heads: readonly Head[], bodies: Uint8Array[], broker: string | undefined, queue: number): number;
  /** Starts a step of a conditional send. It ends like a send, or with `laneResponded`. */
  laneStep(producer: number, head: Head, body: Uint8Array, broker: string | undefined, queue: number, step: LaneStep): number;
  /** Throws if the producer can never send the message. */
  checkSend(producer: number, head: Head, body: Uint8Array): void;
  /** Nobody waits for a send any more: nothing is told of it. */
  cancel(call: number): void;
  /** Starts a consumer. With `sql` the tags are a condition. `from` is "last", "first" or ms since 1970. */
  subscribe(
    group: string, topic: string, tags: string, sql: boolean, from: string | number, prefetch: number | undefined,
    prefetchBytes: number | undefined, broadcast: boolean, ordered: boolean, allocation: string,
    source: "topic" | "lite" | "liteGroup" | "liteWildcard", lite: string[], offset: number | undefined, stored: number | undefined, tail: number,
    retries: number | undefined, hasDefaultStart: boolean, concurrency: number, lease: number | undefined,
  ): number;
  /** Replaces the lite topics that a member of a lite group subscribes to. */
  setLiteTopics(consumer: number, names: string[]): void;
  /** Returns a lite group's message and pauses its lite topic for `delay` ms. This does not count as a retry. */
  suspend(consumer: number, queue: number, offset: number, delay: number): void;
  /** Answers `allocate`. */
  take(consumer: number, queues: Float64Array): void;
  /** Goes on reading a queue from this offset; without one, from "last", "first" or ms since 1970. */
  seek(consumer: number, topic: string, broker: string, id: number, offset: number | undefined, from: string | number): void;
  /** The network may have come back: what pauses after a failure is tried at once. */
  wake(): void;
  /** Acknowledges messages: the number of the queue and the offset of each. */
  ack(consumer: number, messages: Float64Array): void;
  /** Returns messages that were not started, in the format of `ack`. This does not count as a retry. */
  release(consumer: number, messages: Float64Array): void;
  /** Pauses or resumes pulling. */
  pause(consumer: number, paused: boolean): void;
  /** Pauses a consumer that waits for its handlers before it unsubscribes. */
  beginClose(consumer: number): void;
  /** Reports the number of a consumer's handlers. */
  setConcurrency(consumer: number, concurrency: number): void;
  /** Returns true if a connection to at least one server is open. */
  isConnected(): boolean;
  /** Gives a message back. It comes again after so many ms, at most so often. */
  nack(consumer: number, queue: number, offset: number, delay: number | undefined, retries: number | undefined, error: string, isInvalid: boolean): void;
  /** Commits and leaves the group; then comes `unsubscribed`. */
  unsubscribe(consumer: number): void;
  /** Asks. */
  admin(request: AdminRequest): number;
  /** Sends the requests and delivers the events of the commands since the last turn. */
  turn(): void;
  /** Closes the client gracefully; then `closed` is called. */
  close(): void;
  /** Drops connections at once; nothing comes any more. */
  shut(): void;
  free(): void;
}

/** Where panics are told, as sentences. */
export function onPanic(listener: (message: string) => void): void;

/** Starts the module. */
export default function init(options: { module_or_path: Response | BufferSource | WebAssembly.Module }): Promise<unknown>;
