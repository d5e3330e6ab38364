// skylark-mq/typed: topics whose messages are validated and typed by a schema.

import { BodyError, UsageError } from "../errors.js";
import { SEND_OPTIONS } from "../option-names.js";
import type {
  Client,
  ConsumerOptions,
  Delivery,
  JobWorkerOptions,
  Message,
  OutgoingMessage,
  Producer,
} from "../types.js";
import { checker, onlyValid, validateMessages } from "./consumer.js";
import { andThen, type MaybePromise, type Schema, ValidationError, validate } from "./schema.js";
import type { MessageFields, TypedSendOptions, TypedTopic, ValidationOptions } from "./types.js";

export { type Schema, type SchemaIssue, type SchemaResult, ValidationError } from "./schema.js";
export type * from "./types.js";

/** The producer of each client that was passed to `send`. A client keeps every producer until it closes. */
const producers = new WeakMap<Client, Producer>();

/** Defines a typed topic. The definition needs no connection, so producers and consumers can share it in a module. */
export function defineTopic<Input, Output>(name: string, schema: Schema<Input, Output>): TypedTopic<Input, Output> {
  if (typeof name !== "string" || typeof schema?.["~standard"]?.validate !== "function") {
    throw new UsageError("cannot define the topic: expected a name and a Standard Schema, such as z.object({ ... })");
  }
  const convert = <T>(conversion: () => T): T => {
    try {
      return conversion();
    } catch (error) {
      // A decoder that failed to download says nothing about the message.
      if (error instanceof BodyError && error.reason === "decoder_unavailable") throw error;
      throw new ValidationError(name, [{ message: `expected JSON: ${(error as Error).message}` }]);
    }
  };
  const parse = (message: Pick<Message, "text"> | { body?: string }): MaybePromise<Output> => {
    const value: unknown = convert(() => JSON.parse("text" in message ? message.text() : (message.body ?? "")));
    return validate(name, schema, value);
  };
  const encode = (data: Input, fields?: MessageFields): MaybePromise<OutgoingMessage> => {
    const body = convert(() => JSON.stringify(data));
    return andThen(parse({ body }), () => ({ ...fields, topic: name, body }));
  };
  return {
    name,
    parse: async (message) => parse(message),
    message: async (data, fields) => encode(data, fields),
    async send(sender: Client | Producer, data: Input, options: TypedSendOptions = {}) {
      const producer = producerOf(sender);
      const select = (isSendOption: boolean): object =>
        Object.fromEntries(Object.entries(options).filter(([key]) => SEND_OPTIONS.includes(key) === isSendOption));
      return andThen(encode(data, select(false)), (message) => producer.send(message, select(true)));
    },
    consumer(client: Client, given: ConsumerOptions & ValidationOptions) {
      const { invalid = logInvalid, ...options } = given ?? {};
      const check = checker(parse, invalid);
      const consumer = client.consumer(name, options);
      validateMessages(consumer, check);
      return consumer;
    },
    worker(client: Client, handler: (job: Delivery) => unknown, given?: JobWorkerOptions & ValidationOptions) {
      const { invalid = logInvalid, ...options } = given ?? {};
      return client.worker(name, onlyValid(checker(parse, invalid), handler), options);
    },
  } as TypedTopic<Input, Output>;
}

function producerOf(sender: Client | Producer): Producer {
  const client = sender as Client;
  if (typeof client?.producer !== "function") {
    if (typeof (sender as Producer | undefined)?.send === "function") return sender as Producer;
    throw new UsageError("cannot send: the first argument is not a client or a producer; call send(client, data)");
  }
  const producer = producers.get(client) ?? client.producer();
  producers.set(client, producer);
  return producer;
}

function logInvalid(error: ValidationError, { messageId }: Message): void {
  console.warn(`skylark-mq: skipping message ${messageId}: ${error.message}`);
}
