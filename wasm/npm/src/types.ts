// The package's words: what goes in, what comes out. Types only; nothing here runs.
//
// Offsets are bigint, since a queue's offset may pass 2^53. Times are milliseconds or Date. Everything that
// was handed out is read-only, and JSON.stringify takes it: offsets become text.

import type { ClientState, CloseOptions, Consumer, ConsumerOptions } from "./consumer-types.js";
import type { SkylarkError } from "./errors.js";
import type { Hooks } from "./hooks.js";
import type { BroadcastOptions, LiteGroupConsumer, LiteGroupOptions, LiteReaderOptions } from "./lite-types.js";
import type { JobWorker, JobWorkerOptions } from "./job-types.js";
import type { Pem, TlsOptions } from "./tls-types.js";

export type * from "./hooks.js";
export type * from "./consumer-types.js";
export type * from "./job-types.js";
export type * from "./lite-types.js";
export type * from "./tls-types.js";
export type * from "./token-types.js";

/** What a WebSocket of any runtime has in common: the global one, or that of the package `ws`. */
export type WebSocketConstructor = new (url: string) => object;

/** A MessagePort, by whichever types a program has: those of the web, or those of Node, where the name is only a value. */
export type Port = typeof globalThis extends { MessagePort: { prototype: infer Found } } ? Found : { postMessage(message: unknown): void };

/** How to connect. Every field may be left out. */
export interface ConnectOptions {
  /** Gives up connecting when it aborts. Once connected it has no effect. */
  signal?: AbortSignal | undefined;
  /**
   * Makes `connect` retry while the server is unreachable or the token function yields no accepted token, until `signal` aborts. Attempts
   * are up to 5 s apart, and each new kind of failure is logged. Default: false.
   */
  wait?: boolean | undefined;
  /** This client's name among its consumer groups. Must differ between clients. Default: random. */
  clientId?: string | undefined;
  /**
   * The WebSocket to use where the runtime has none, or in place of the usual one, such as one that goes through a proxy. By default this
   * is the runtime's, and in Node the package's.
   */
  WebSocket?: WebSocketConstructor | undefined;
  /**
   * The URL at which a broker is reached, given its address in the routes ("127.0.0.1:10911"). Default: that
   * host and port with the scheme, path and query (so the token) of the URL given to `connect`.
   */
  resolve?: ((address: string) => string) | undefined;
  /** How long a request may take, ms. Default: 3000. */
  timeout?: number | undefined;
  /**
   * The compiled module, a `WebAssembly.Module`, where a program may neither fetch nor compile it, as in Cloudflare's Workers:
   * `import wasm from "skylark-mq/wasm/client.wasm"`.
   */
  wasm?: object | undefined;
  /** Like `wasm`, for the decoder of LZ4 and ZSTD bodies: `import codecsWasm from "skylark-mq/wasm/codecs.wasm"`. */
  codecsWasm?: object | undefined;
  /** Enables TLS for `tcp://`. An object also applies to `wss://` in Node. Server certificates are always verified. */
  tls?: boolean | TlsOptions | undefined;
  /** The CA certificates that verify servers, for `tcp://` and for `wss://` in Node. Implies `tls: true`. Default: the runtime's CAs. */
  ca?: Pem | readonly Pem[] | undefined;
  /** Hears what happens to this client: for logs, and for what a page shows of its connection. */
  on?: ((event: ClientEvent) => void) | undefined;
  /**
   * Keeps messages in this browser, or in a SQLite file, until a broker has them, so that a program can send without a network. `connect`
   * then resolves although no server can be reached. See `Outbox`.
   */
  outbox?: boolean | OutboxOptions | undefined;
  /** Sends avoid a broker that answers slowly, for some seconds. One that takes no messages is avoided in any case. Default: false. */
  avoidSlow?: boolean | undefined;
  /**
   * Notes in the cluster what became of each message, in the topic RMQ_SYS_TRACE_TOPIC, where `mqadmin queryMsgTraceById` finds it.
   * Default: false.
   */
  trace?: boolean | undefined;
  /** The user to sign requests as, where servers have users. Not for a tab cluster, which has none. */
  accessKey?: string | undefined;
  /** The user's secret. It is kept by WebCrypto alone, so a page from neither https nor this machine cannot sign. */
  secretKey?: string | undefined;
  /** To authenticate with a token, see `TokenConnectOptions`. */
  token?: undefined;
  /** Functions that wrap every send and every handler call, for tracing, metrics and logging. */
  hooks?: Hooks | undefined;
}

/** What happens to a client. */
export type ClientEvent =
  | {
    /** A server was reached, a NameServer or a broker; or the connection to it ended. */
    readonly kind: "connected" | "disconnected";
    /** Its host:port. */
    readonly address: string;
    /** Why it ended, if the other side said so, as a gateway does. */
    readonly reason?: string;
  }
  | {
    /** The queues of a consumer changed. */
    readonly kind: "assigned";
    /** What it consumes. */
    readonly topic: string;
    /** Its group. */
    readonly group: string;
    /** All that it has now. */
    readonly queues: readonly QueueRef[];
  }
  | {
    /**
     * The queues of a topic changed from which the option `by` chooses, say because a broker joined or is away. A key may have another
     * queue now, so its next messages may be received before earlier ones.
     */
    readonly kind: "moved";
    /** The topic. */
    readonly topic: string;
    /** Its queues now. */
    readonly queues: readonly QueueRef[];
  }
  | {
    /** A consumer cannot read for now, and goes on trying. */
    readonly kind: "trouble";
    /** What it consumes. */
    readonly topic: string;
    /** Its group. */
    readonly group: string;
    /** Why, and what to do. */
    readonly error: SkylarkError;
  }
  | {
    /** The cause of a consumer's `trouble` is gone. */
    readonly kind: "recovered";
    /** The consumer's topic. */
    readonly topic: string;
    /** The consumer's group. */
    readonly group: string;
  }
  | OutboxEvent;

/** A connection to a cluster: its NameServer, and the brokers that routes name as they are needed. */
export interface Client extends AsyncDisposable {
  /** Sends messages. Costs nothing until the first send. */
  producer(options?: ProducerOptions): Producer;
  /** Joins a lite group, and receives the messages of some of a topic's lite topics. */
  consumer(topic: string, options: LiteGroupOptions): LiteGroupConsumer;
  /** Reads one lite topic, or a whole topic, without a group. */
  consumer(topic: string, options: LiteReaderOptions | BroadcastOptions): Consumer;
  /** Joins a consumer group and receives its share of a topic. */
  consumer(topic: string, options: ConsumerOptions): Consumer;
  /**
   * Starts calling `handler` for each job of a topic, from its first message. A job is done when the handler resolves, and is retried if
   * the handler throws or the process dies. `job.nack({ invalid: true, error })` fails it without retries.
   */
  worker(topic: string, handler: (job: Delivery) => unknown, options?: JobWorkerOptions): JobWorker;
  /** The user's subject name, if the client authenticates with a token. See `TokenClient`. */
  readonly subject?: string | undefined;
  /** Looks at the cluster, and creates topics. */
  readonly admin: Admin;
  /** What waits for the network, if `connect` was asked for an outbox. */
  readonly outbox?: Outbox | undefined;
  /** Resolves when the client is closed, whoever closed it. Rejects when it closed because it broke. */
  readonly closed: Promise<void>;
  /** The client's current state, for health checks. Reading it while the client is disconnected starts a reconnect. */
  readonly state: ClientState;
  /**
   * Closes the client gracefully. Its consumers stop fetching, running handlers and transactions finish and may still send, accepted sends
   * complete, and offsets are committed. Repeated calls are allowed.
   */
  close(options?: CloseOptions): Promise<void>;
}

/** How to send. */
export interface ProducerOptions {
  /** The producer group. Default: "SKYLARK_JS". */
  group?: string | undefined;
  /** How long one send may take with all its retries, ms. Default: the client's `timeout`. */
  timeout?: number | undefined;
  /**
   * How often a message that may have reached a broker is sent again, since it may be stored twice then. Default: 2.
   * While no broker can be reached, say while one restarts, it is tried until `timeout` is over.
   */
  retries?: number | undefined;
  /** Compresses bodies of at least so many bytes. Consumers receive them as they were. Default: never. */
  compress?: number | undefined;
  /**
   * Says how a transaction ended: true if its message is to be delivered, false if not, undefined if that is not known yet. Brokers ask
   * when they did not hear of it, say because the page was closed in the middle; any producer of the group may be asked.
   */
  check?: ((message: Message) => boolean | undefined | Promise<boolean | undefined>) | undefined;
}

/** How one send goes. */
export interface SendOptions {
  /** Stops waiting when it aborts; the message may be stored all the same. */
  signal?: AbortSignal | undefined;
  /**
   * Sends to this queue, and to no other when that fails. Default: the next one, in turn. A function chooses one of those that it is given,
   * sorted: `(queues) => queues[customer % queues.length]`. With an outbox use `by`, since without a network there may be no list to choose from.
   */
  queue?: QueueRef | ((queues: readonly QueueRef[]) => QueueRef | undefined) | undefined;
  /**
   * Messages with the same key here go to one queue, so that consumers get them in order; Java's clients choose the same one. Retries
   * keep the order.
   */
  by?: string | undefined;
  /**
   * Makes the send safe to repeat. If the same sender has sent this key to the topic within the broker's `dedupWindowMs` (two minutes by
   * default), the send returns the first result and stores nothing. The key has 1 to 255 bytes. A client with an outbox refuses it.
   */
  dedupKey?: string | undefined;
  /** Asks for no acknowledgement: the promise resolves when the message has left, and it may be lost. */
  oneway?: boolean | undefined;
  /** With an outbox: resolves when the message is "kept" in its storage, or when it is "stored" by a broker. Default: "stored". */
  until?: "kept" | "stored" | undefined;
}

/** Options for a transaction. */
export interface TransactionOptions {
  /** Selects the queue, as `by` does for `send`. The message enters the queue when its transaction commits. */
  by?: string | undefined;
}

/** How a request goes. */
export interface RequestOptions {
  /** How long to wait for the answer, ms. Default: 3000. */
  timeout?: number | undefined;
  /** Stops waiting when it aborts. */
  signal?: AbortSignal | undefined;
}

/** Sends messages. */
export interface Producer {
  /** Sends one message. Resolves when the broker has stored it, as safely as the broker's flush mode says. */
  send(message: OutgoingMessage, options?: SendOptions & { oneway?: false | undefined; until?: "stored" | undefined }): Promise<SendResult>;
  /** Sends one message without an acknowledgement. Resolves when it has left this client, or is kept in the outbox. */
  send(message: OutgoingMessage, options: SendOptions & ({ oneway: true } | { until: "kept" })): Promise<void>;
  /**
   * Sends messages of one topic together to one queue, in order; a result for each. All are stored, or none. Messages with more than 4 MiB
   * together go in several parts, one after the other; if one part fails, those before it are stored.
   */
  sendBatch(messages: readonly OutgoingMessage[], options?: Omit<SendOptions, "oneway" | "until" | "dedupKey">): Promise<SendResult[]>;
  /**
   * Sends a message that consumers receive only if `work` succeeds: for a change in a database that others are to hear of. Resolves with what
   * `work` returned; if it throws, nobody receives the message, and the error is passed on. Give the producer a `check`, for the case that
   * the program ends in the middle.
   */
  transaction<T>(message: OutgoingMessage, work: (sent: SendResult) => T | Promise<T>, options?: TransactionOptions): Promise<T>;
  /** Sends a request and resolves with its answer, which a consumer of the topic gives with `message.reply`. */
  request(message: OutgoingMessage, options?: RequestOptions): Promise<Message>;
  /** The queues that messages of a topic can go to, sorted. */
  queues(topic: string): Promise<readonly QueueRef[]>;
  /** Takes a message back that waits for its time. `handle` is the `recallHandle` of its result. */
  recall(topic: string, handle: string): Promise<void>;
}

/** A message to send. */
export interface OutgoingMessage {
  /** Where to. */
  topic: string;
  /**
   * The lite topic within `topic`: 1 to 64 letters, digits, `-` and `_`. `liteName` returns the name for a user. The first message
   * creates the lite topic, and its messages stay in order.
   */
  lite?: string | undefined;
  /** What. Text is sent as UTF-8. */
  body: Uint8Array | string;
  /** What consumers filter by. */
  tag?: string | undefined;
  /** What the message is found by: one key or a list. A key has no spaces. */
  keys?: string | readonly string[] | undefined;
  /** Yours, beside the system's own. */
  properties?: Readonly<Record<string, string>> | undefined;
  /** Milliseconds from when the broker has it until consumers may; at most 3 days. A broker's restart does not matter. */
  delay?: number | undefined;
  /** When consumers may have it, instead; at once if that is over. */
  deliverAt?: Date | undefined;
  /** The level in a priority topic, where workers get higher levels first. Other topics ignore it. Default: 0. */
  priority?: number | undefined;
  /**
   * A label that consumers receive. It does not prevent duplicates; for that, pass `dedupKey` in the options of `send`.
   */
  idempotencyKey?: string | undefined;
  /** One of the broker's delay levels, instead: 1 to 18 are 1s 5s 10s 30s 1m 2m ... 10m 20m 30m 1h 2h, unless it is configured otherwise. A higher one waits as long as the last. */
  delayLevel?: number | undefined;
}

/** RocketMQ's statuses of a stored message. With any status but "SEND_OK", a send rejects with that `codeName`. */
export type SendStatus = "SEND_OK" | "FLUSH_DISK_TIMEOUT" | "FLUSH_SLAVE_TIMEOUT" | "SLAVE_NOT_AVAILABLE";

/** Where a message was stored. */
export interface SendResult {
  /** Always "SEND_OK". */
  readonly status: SendStatus;
  /** The id that the client gave the message, 32 hexadecimal digits. */
  readonly messageId: string;
  /** The id by which the broker finds the message: its address and the position in its log, in hexadecimal. */
  readonly offsetMessageId: string;
  /** The queue. */
  readonly queue: QueueRef;
  /** The message's number in the queue. A delayed or transactional message gets another one when it is delivered. */
  readonly offset: bigint;
  /** What `recall` takes the message back with, if it waits for its time and the broker allows that (`recallMessageEnable`). */
  readonly recallHandle?: string;
  /** With `dedupKey`: whether the broker already had that key, and stored nothing. Undefined if the broker does not deduplicate. */
  readonly duplicate?: boolean;
  /** With `dedupKey`: whether the send was a duplicate whose body or tag differs from the stored message. */
  readonly contentDiffers?: boolean;
}

/** One queue of a topic. */
export interface QueueRef {
  /** The topic. */
  readonly topic: string;
  /** The broker's name. */
  readonly broker: string;
  /** The queue's number on that broker, from 0. */
  readonly id: number;
}

/** A message that was received. */
export interface Message {
  /** The topic. */
  readonly topic: string;
  /** The queue. */
  readonly queue: QueueRef;
  /** The message's number in its queue, or in its lite topic if the consumer has the `lite` option. */
  readonly offset: bigint;
  /** The lite topic that the message was sent to, if any. */
  readonly lite?: string | undefined;
  /** The `sub` claim (or `tokenSubjectClaims`) of the sender's token, if the sender used one. A Skylark broker sets it, and senders cannot forge it. */
  readonly subject?: string | undefined;
  /** The id that its producer gave it. */
  readonly messageId: string;
  /** The id by which its broker finds it. */
  readonly offsetMessageId: string;
  /** What filters look at. */
  readonly tag?: string | undefined;
  /** What it is found by. */
  readonly keys: readonly string[];
  /** The key that its producer gave it; otherwise its `messageId`, which stays the same when a client sends it again by itself. */
  readonly idempotencyKey: string;
  /** The sender's `dedupKey` or `Idempotency-Key` header, if it set one. Use this key to recognize work that is already done. */
  readonly dedupKey?: string | undefined;
  /** The content. Reading it throws a `BodyError`, which has the stored bytes, if it cannot be decompressed. */
  readonly body: Uint8Array;
  /** The content as UTF-8 text; what is not UTF-8 shows as U+FFFD. */
  text(): string;
  /** Parses the content as JSON, without validating it against `T`. Throws a `BodyError` that names the message if it is not JSON. */
  json<T = unknown>(): T;
  /** All properties, the system's own included. */
  readonly properties: Readonly<Record<string, string>>;
  /** When its producer made it. */
  readonly bornAt: Date;
  /** When its broker stored it. */
  readonly storedAt: Date;
  /** Its producer's host:port, as its broker saw it. */
  readonly bornHost: string;
  /** Its broker's host:port. */
  readonly storeHost: string;
  /** How often it was consumed in vain before. */
  readonly reconsumeTimes: number;
}

/** How a message is given back. */
export interface NackOptions {
  /**
   * Milliseconds until it comes again, rounded up to one of the broker's delay levels: 1s 5s 10s 30s 1m 2m ... Default: 10 s, and more
   * each time.
   */
  delay?: number | undefined;
  /** The reason for the failure. If this was the last attempt, the dead letter records the first 512 bytes of its text. */
  error?: unknown;
  /** Makes the message a dead letter now, with the cause "invalid". A broadcast consumer skips it. Default: false. */
  invalid?: boolean | undefined;
}

/** A message that a consumer received, and what becomes of it. What was settled once is settled. */
export interface Delivery extends Message {
  /**
   * The position after this message, which a reader of a lite topic saves and passes as `from` to resume. If a restore has removed the
   * message, the reader gets a gap and then all newer messages.
   */
  readonly cursor: string;
  /**
   * Aborts when processing of this message should stop: at the handler's time limit, when the consumer loses the message's queue, or when a
   * shutdown times out. The message is then redelivered.
   */
  readonly signal: AbortSignal;
  /** It is done. */
  ack(): void;
  /** It could not be consumed: it comes again later, to this member of the group or another, and does not hold up the others. */
  nack(options?: NackOptions): void;
  /** Answers it, if it was sent with `request`. It still has to be acknowledged. */
  reply(body: Uint8Array | string): Promise<void>;
  /** Asking for the next message shall not acknowledge this one: `ack` or `nack` will be called. Until then the group's progress stays before it. */
  hold(): void;
}

/** A broker and its replicas. */
export interface BrokerRef {
  /** The name that master and slaves share. */
  readonly name: string;
  /** The cluster it belongs to. */
  readonly cluster: string;
  /** Its members by id; 0 is the master. */
  readonly addresses: readonly { readonly id: number; readonly address: string }[];
}

/** All brokers that the NameServer knows. */
export interface ClusterInfo {
  /** Sorted by name. */
  readonly brokers: readonly BrokerRef[];
}

/** Where a topic is. */
export interface TopicRoute {
  /** Its queues, per broker name. `perm` has bits: 4 read, 2 write, 1 inherit. */
  readonly queues: readonly { readonly broker: string; readonly read: number; readonly write: number; readonly perm: number }[];
  /** The brokers that have them. */
  readonly brokers: readonly BrokerRef[];
}

/** What a topic is on one broker. */
export interface TopicConfig {
  /** Its name. */
  readonly topic: string;
  /** Queues that consumers read. */
  readonly readQueues: number;
  /** Queues that producers write. */
  readonly writeQueues: number;
  /** Bits: 4 read, 2 write, 1 inherit. */
  readonly perm: number;
  /** Sends do not move to another broker. */
  readonly order: boolean;
  /** Such as `message.type`. */
  readonly attributes?: Readonly<Record<string, string>> | undefined;
}

/** How full a queue is. */
export interface QueueStats {
  /** The queue. */
  readonly queue: QueueRef;
  /** Its first offset. */
  readonly min: bigint;
  /** The offset that the next message will get. */
  readonly max: bigint;
  /** When its last message was stored; null when it has none. */
  readonly lastUpdate: Date | null;
}

/** How far a group is in a queue. */
export interface QueueProgress {
  /** The queue. */
  readonly queue: QueueRef;
  /** The offset that the next message will get. */
  readonly broker: bigint;
  /** The offset that the group consumes next. */
  readonly consumer: bigint;
}

/** Who of a group is connected. */
export interface GroupMembers {
  /** Client ids; none when nobody is connected. */
  readonly clients: readonly string[];
  /** Each member reads every queue and keeps its progress itself, so `consumeStats` says nothing of it. */
  readonly broadcast: boolean;
  /** What two members subscribe to, if they do not subscribe alike: `["orders: red", "orders: blue"]`. Apache's brokers do not tell it. */
  readonly disagreement?: readonly string[] | undefined;
}

/** How a call of `admin` goes. */
export interface AskOptions {
  /** Stops waiting when it aborts; what was asked for may happen all the same. */
  readonly signal?: AbortSignal | undefined;
}

/** The settings of a topic. An omitted option keeps an existing topic's value. */
export interface TopicOptions extends AskOptions {
  /** Queues that consumers read. Default for a new topic: 8, or `writeQueues` if that is more. */
  readQueues?: number | undefined;
  /** Queues that producers write. Default for a new topic: 8, or `readQueues` if that is fewer. */
  writeQueues?: number | undefined;
  /** Bits: 4 read, 2 write. Default for a new topic: 6. */
  perm?: number | undefined;
  /** The broker's name. Default: every broker. */
  broker?: string | undefined;
}

/** Which messages a query wants. */
export interface QueryOptions extends AskOptions {
  /** The key is the id that the message's producer gave it. */
  readonly unique?: boolean;
  /** Stored then or later. */
  readonly from?: Date | number;
  /** Stored then or before. */
  readonly to?: Date | number;
  /** Most messages, 1 to 64. Default: 32. */
  readonly max?: number;
}

/** Looks at the cluster, and creates topics. */
export interface Admin {
  /** All brokers. */
  clusters(options?: AskOptions): Promise<ClusterInfo>;
  /** All topics, sorted. */
  topics(options?: AskOptions): Promise<readonly string[]>;
  /** Where a topic is. */
  route(topic: string, options?: AskOptions): Promise<TopicRoute>;
  /** The topics of one broker, by its name. */
  topicConfigs(broker: string, options?: AskOptions): Promise<readonly TopicConfig[]>;
  /** How full the queues of a topic are, on all brokers that have it. */
  topicStats(topic: string, options?: AskOptions): Promise<readonly QueueStats[]>;
  /** Creates a topic, or changes the given settings of an existing one. */
  createTopic(topic: string, options?: TopicOptions): Promise<void>;
  /** How far a group is, in one topic or in all that it has progress in. */
  consumeStats(group: string, topic?: string, options?: AskOptions): Promise<readonly QueueProgress[]>;
  /** Groups that consume a topic: a member is connected, or there is progress. */
  topicGroups(topic: string, options?: AskOptions): Promise<readonly string[]>;
  /** Who of a group is connected, on whatever topic. */
  groupMembers(group: string, options?: AskOptions): Promise<GroupMembers>;
  /** What a broker says about itself, by its name. */
  brokerInfo(broker: string, options?: AskOptions): Promise<Readonly<Record<string, string>>>;
  /** Messages that have a key, or this id, on all brokers of the topic: the newest, the oldest of them first. */
  queryMessages(topic: string, key: string, options?: QueryOptions): Promise<readonly Message[]>;
}

/** Options for the outbox. */
export interface OutboxOptions {
  /** The maximum number of pending messages. Further sends fail with the code name "OUTBOX_FULL". Default: 10,000. */
  max?: number | undefined;
  /**
   * The path of a SQLite file that holds the outbox, in Node 26 or later, Deno or Bun. It is created if it is missing.
   * While a client has the file open, `connect` fails with the code name "STORAGE_LOCKED". Default: IndexedDB.
   */
  storage?: string | undefined;
  /**
   * The server's setting `tokenSubjectClaims`, such as "firebase.tenant,sub". The client needs it to select the user's outbox and to set
   * `subject` without a network. If the server derives another subject, the client sends nothing. Default: "sub".
   */
  subjectClaims?: string | undefined;
}

/**
 * The messages that were sent but that no broker has stored yet. A message stays in the outbox until a broker returns
 * `SEND_OK`. All tabs of an origin that connect to the same address or tab cluster as the same user share one outbox.
 * One tab sends the messages, and another tab takes over when it closes or stops responding. Messages with the same `by`
 * key or lite topic are sent in order. A Skylark broker stores each message exactly once, even if responses
 * are lost. Other brokers can store a resent message twice, with the same `idempotencyKey`.
 */
export interface Outbox {
  /** The number of pending messages. */
  readonly size: number;
  /** The time when the oldest pending message was saved. */
  readonly oldest: Date | undefined;
  /** Returns the messages that a broker has permanently rejected, oldest first. They count toward `max`, but not toward `size`. */
  list(): Promise<RefusedMessage[]>;
  /** Deletes a refused message. Does nothing if it is already deleted. */
  discard(id: number): Promise<void>;
  /**
   * Closes the client if it is open, and deletes the outbox with its pending and refused messages. Call it when the user signs out. Another tab that
   * is still connected as that user continues with an empty outbox.
   */
  erase(): Promise<void>;
}

/** A message that a broker has permanently rejected. The outbox keeps it until `discard` is called. */
export interface RefusedMessage {
  /** The argument for `discard`. */
  readonly id: number;
  /** The rejected message, with its original body as bytes. */
  readonly message: OutgoingMessage;
  /** The broker's reason. */
  readonly error: SkylarkError;
}

/** An event that the outbox reports to the client's `on` listener. */
export type OutboxEvent =
  | {
      /** This tab or another tab changed the number of pending messages. */
      readonly kind: "outbox";
      /** The number of pending messages. */
      readonly size: number;
      /** The time when the oldest pending message was saved. */
      readonly oldest: Date | undefined;
    }
  | {
      /** The outbox cannot send. It keeps its messages and retries. Every tab that shares the outbox gets this event. */
      readonly kind: "unsent";
      /** The cause and the remedy. */
      readonly error: SkylarkError;
    }
  | {
      /** A broker permanently rejected a message, which the outbox keeps until it is discarded. */
      readonly kind: "refused";
      /** The argument for `outbox.discard`. */
      readonly id: number;
      /** The rejected message, with its original body as bytes. */
      readonly message: OutgoingMessage;
      /** The broker's reason. */
      readonly error: SkylarkError;
    };
