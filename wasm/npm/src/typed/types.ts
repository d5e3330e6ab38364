// The public types of typed topics.

import type {
  BroadcastOptions,
  Client,
  Consumer,
  ConsumerOptions,
  Delivery,
  JobWorker,
  JobWorkerOptions,
  LiteDelivery,
  LiteGroupConsumer,
  LiteGroupOptions,
  LiteReaderOptions,
  Message,
  OutgoingMessage,
  Producer,
  SendOptions,
  SendResult,
} from "../types.js";
import type { ValidationError } from "./schema.js";

/** A topic whose messages are JSON values that match a schema. Producers pass `Input`, and consumers get `Output`. */
export interface TypedTopic<Input, Output = Input> {
  /** The topic's name. */
  readonly name: string;
  /**
   * Sends `data` as JSON, or rejects with a `ValidationError`. The JSON is what is validated, so a `Date` counts as a
   * string. Fields that the schema strips are still sent, so use a strict schema to refuse them. With an asynchronous
   * validator, await each send to keep the order.
   */
  send(
    sender: Client | Producer,
    data: Input,
    options?: TypedSendOptions & { oneway?: false | undefined; until?: "stored" | undefined },
  ): Promise<SendResult>;
  /** Sends `data` without waiting for the broker. */
  send(
    sender: Client | Producer,
    data: Input,
    options: TypedSendOptions & ({ oneway: true } | { until: "kept" }),
  ): Promise<void>;
  /** Validates `data` as `send` does, and returns a message for a batch, a transaction or a request. */
  message(data: Input, fields?: MessageFields): Promise<OutgoingMessage & { body: string }>;
  /** Returns the data of a message from `history` or `skylark-mq/http`, or rejects with a `ValidationError`. */
  parse(message: Pick<Message, "text"> | { body?: string }): Promise<Output>;
  /** Starts a worker. An invalid job becomes a dead letter without retries. */
  worker(
    client: Client,
    handler: (job: TypedDelivery<Output>) => unknown,
    options?: JobWorkerOptions & ValidationOptions,
  ): JobWorker;
  /** Joins a lite group. An invalid message becomes a dead letter without retries. */
  consumer(
    client: Client,
    options: LiteGroupOptions & ValidationOptions,
  ): LiteGroupConsumer<LiteDelivery & TypedDelivery<Output>>;
  /** Starts a consumer. An invalid message becomes a dead letter without retries, or with `broadcast` is skipped. */
  consumer(
    client: Client,
    options: (ConsumerOptions | LiteReaderOptions | BroadcastOptions) & ValidationOptions,
  ): Consumer<TypedDelivery<Output>>;
}

/** The fields of a message besides its topic and body. */
export type MessageFields = Omit<OutgoingMessage, "topic" | "body">;

/** Options for `TypedTopic.send`. */
export type TypedSendOptions = MessageFields & SendOptions;

/** The option that a typed consumer adds. */
export interface ValidationOptions {
  /** Called for each invalid message. Default: `console.warn`. */
  invalid?: ((error: ValidationError, message: Delivery) => void) | undefined;
}

/** A message that has passed validation. */
export interface TypedDelivery<Data> extends Delivery {
  /** The schema's output for the message's body. */
  readonly data: Data;
}

/** The type of the data that a topic's consumers get, as in `DataOf<typeof orders>`. */
export type DataOf<Topic extends TypedTopic<never, unknown>> = Awaited<ReturnType<Topic["parse"]>>;
