// The options and results of `skylark-mq/http`.

import type { HttpError } from "./error.js";

/** Options for `createClient`. */
export interface HttpClientOptions {
  /**
   * A token, or a function that returns one. The client calls the function again when the server refuses the token or a
   * permission. Return `null` if the user has signed out, which closes the client.
   */
  token?: string | (() => string | null | Promise<string | null>);
  /** A user's name, for a backend. It replaces `token`, and needs an `https` or loopback URL. */
  accessKey?: string | undefined;
  /** That user's password. Never put it in a page. */
  secretKey?: string | undefined;
  /** Replaces the global `fetch`, for example with `broker.fetch`. It must end a response when the request's signal aborts. */
  fetch?: ((request: Request) => Response | Promise<Response>) | undefined;
  /** Receives the errors of handlers and of the stream, after which the client continues. Default: `console.warn`. */
  onError?: (error: HttpError) => unknown;
  /** The time limit of a call in milliseconds, including retries. `receive` adds its `waitMs`. Default: 30,000. */
  timeout?: number;
  /** The client replaces a stream that is silent for this many milliseconds. Servers write every 15 s. Default: 35,000. */
  silenceTimeout?: number;
}

/** Selects a lite topic by its user. */
export interface TopicOptions {
  /** A token subject. The call then addresses that user's lite topic of the given parent, such as an inbox. */
  sub?: string;
}

/** Options for `send`. */
export interface SendOptions extends TopicOptions {
  /** A label by which subscriptions can filter. */
  tag?: string;
  /** Lookup keys, without whitespace. */
  keys?: readonly string[];
  /** Messages with the same key go to the same queue. */
  orderKey?: string;
  /** Delivers the message after this many milliseconds. */
  delayMs?: number;
  /** The level in a priority topic. Default: 0. */
  priority?: number;
  /** User properties. */
  properties?: Readonly<Record<string, string>>;
  /** The broker stores one message per key within `dedupWindowMs`. Default: a random key, which covers this call. */
  dedupKey?: string;
  /** Stops waiting. The message may still be stored. */
  signal?: AbortSignal;
}

/** The broker's confirmation of a send. */
export interface SendResult {
  messageId: string;
  topic: string;
  broker: string;
  lite?: string;
  /** Absent for a lite topic or a delayed message, as is `offset`. */
  queue?: number;
  offset?: number;
  /** Whether the broker already had the `dedupKey`, possibly from an earlier attempt of this call. */
  duplicate?: boolean;
  /** Whether a duplicate's body or tag differs from the stored message. */
  contentDiffers?: boolean;
}

/** A received message. */
export interface Message {
  /** The body, if it is valid UTF-8. */
  body?: string;
  /** Any other body, in Base64. */
  bodyBase64?: string;
  /** The algorithm, if the server could not decompress `bodyBase64`. */
  compression?: string;
  messageId: string;
  topic: string;
  lite?: string;
  /** The broker of the queue, if the subscription reads from several. */
  broker?: string;
  queue: number;
  offset: number;
  /** The store time in Unix milliseconds. */
  storedAt: number;
  tag?: string;
  keys?: string[];
  orderKey?: string;
  contentType?: string;
  /** The subject of the sender's token. */
  subject?: string;
  dedupKey?: string;
  properties: Record<string, string>;
  /** The position after this message, for the option `after`. The main client's cursors have another format. */
  cursor: string;
}

/** The position `from` no longer exists in this queue, and the subscription continues at `to`. */
export interface Gap {
  /** The broker of the queue, if the subscription reads from several. */
  broker?: string;
  queue: number;
  from: number;
  to: number;
}

/** Options for `subscribe`. */
export interface SubscribeOptions extends TopicOptions {
  /** The start. `{ last: N }` needs a lite topic, and N is at most 1,000. Default: `"last"`, for the messages after `onStart`. */
  from?: "first" | "last" | Date | { last: number };
  /** A saved cursor of the same topic. It overrides `from`. */
  after?: string | null | undefined;
  /** Delivers only messages with one of these tags. */
  tags?: readonly string[];
  /** Reads only from this broker. Default: all of the topic's brokers. */
  broker?: string;
  /** Called whenever the server starts or resumes the subscription. */
  onStart?: () => unknown;
  /** Called if messages expired before they were read. Default: `onError` gets the code `gap`. */
  onGap?: (gap: Gap) => unknown;
  /** Called if the subscription ends without `close()`, as with `forbidden` or `signed_out`. Default: `onError`. */
  onEnd?: (error: HttpError) => unknown;
}

/** One topic or lite topic on the client's stream. */
export interface Subscription {
  /** The current position, for the option `after`. */
  readonly cursor: string | undefined;
  /** Stops the delivery at once. */
  close(): void;
}

/** Options for `history`. */
export interface HistoryOptions extends TopicOptions {
  /** The `offset` of the oldest message that the caller has. Default: the end of the lite topic. */
  before?: number | undefined;
  /** The number of messages, at most 1,000. Default: 50. */
  limit?: number;
  /** Cancels the call. */
  signal?: AbortSignal;
}

/** A page of a lite topic's messages. */
export interface HistoryPage {
  /** The messages, oldest first. */
  messages: Message[];
  /** Whether older messages exist. */
  more: boolean;
}

/** Options for `receive`. */
export interface ReceiveOptions {
  /** The consumer group. Each job goes to one of its workers. */
  group: string;
  /** The maximum number of jobs, from 1 to 32. Default: 1. */
  max?: number;
  /** The time to wait for a job in milliseconds, at most 60,000. Default: 20,000. */
  waitMs?: number;
  /** The time after which an unsettled job returns to the group, in milliseconds, at least 1,000. Default: 60,000. */
  leaseMs?: number;
  /** The group skips messages without one of these tags, so give all its workers the same list. */
  tags?: readonly string[];
  /** Receives only from this broker. Default: all of the topic's brokers. */
  broker?: string;
  /** Stops waiting. It does not affect the jobs that the call has returned. */
  signal?: AbortSignal;
}

/** A leased message. Its methods reject with the code `lease_lost` if the delivery has ended. */
export interface Job extends Omit<Message, "cursor"> {
  /** The broker that stores the job. */
  broker: string;
  /** Identifies this delivery in the HTTP API. */
  receipt: string;
  /** The number of this delivery, from 1. */
  attempt: number;
  /** Completes the job. */
  ack(): Promise<void>;
  /** Schedules a retry, or makes the job a dead letter if the group's retries are used up. */
  fail(options?: FailOptions): Promise<void>;
  /** Makes the lease end `leaseMs` from now. Default: the `leaseMs` of `receive`. */
  extend(leaseMs?: number): Promise<void>;
}

/** Options for `job.fail`. */
export interface FailOptions {
  /** The reason for the failure. A dead letter records the first 512 bytes of its text. */
  error?: unknown;
  /** The delay before the retry, in milliseconds. Default: the group's retry policy. */
  delayMs?: number;
  /** Makes the job a dead letter now. Default: false. */
  invalid?: boolean;
}

/** A client that uses only `fetch`. Each `topic` is `"TOPIC"` or `"TOPIC/LITE"`. */
export interface HttpClient {
  /** Sends a message, and retries without creating duplicates. To keep messages in order, await each send. */
  send(topic: string, body: string | BufferSource | Blob, options?: SendOptions): Promise<SendResult>;
  /**
   * Calls `onMessage` once for each message, in queue order, and does not wait for a promise that it returns. If it
   * throws or rejects, `onError` gets the error and the delivery continues.
   *
   * All subscriptions share one stream. A client can have 64, whose encoded names and options have at most 12,000 bytes.
   */
  subscribe(topic: string, onMessage: (message: Message) => unknown, options?: SubscribeOptions): Subscription;
  /** Returns earlier messages of a lite topic. */
  history(topic: string, options?: HistoryOptions): Promise<HistoryPage>;
  /** Calls the token function now. Once this resolves, subscriptions deliver only what the new token may read. */
  refreshToken(): Promise<void>;
  /** Ends all subscriptions, and rejects the pending calls. */
  close(): void;
}
