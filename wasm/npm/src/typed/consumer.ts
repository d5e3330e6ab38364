// Makes a consumer deliver only valid messages.

import type { WasmConsumer } from "../consumer.js";
import { tell, UsageError } from "../errors.js";
import type { Consumer, Delivery } from "../types.js";
import { andThen, isPromise, type MaybePromise, ValidationError } from "./schema.js";

type Check = (message: Delivery) => MaybePromise<boolean>;

/** Returns a function that gives a message the `data` that `parse` returns, or nacks it if `parse` throws. */
export function checker(
  parse: (message: Delivery) => unknown,
  invalid: (error: ValidationError, message: Delivery) => void,
): Check {
  if (typeof invalid !== "function") throw new UsageError("invalid option invalid: expected a function");
  return (message) => {
    const accept = (data: unknown): boolean => Reflect.set(message, "data", data);
    const reject = (error: unknown): boolean => {
      // A validator that throws may succeed later, for example if it queries a database.
      const isInvalid = error instanceof ValidationError;
      message.nack({ error, invalid: isInvalid });
      if (isInvalid) tell(invalid, error, message);
      else console.error(`validation failed for message ${message.messageId} of topic "${message.topic}":`, error);
      return false;
    };
    try {
      const data = parse(message);
      return isPromise(data) ? data.then(accept, reject) : accept(data);
    } catch (error) {
      return reject(error);
    }
  };
}

/** Returns a handler that passes only valid messages to `handler`. */
export function onlyValid(check: Check, handler: (message: Delivery) => unknown): typeof handler {
  checkHandler(handler);
  return (message) => andThen(check(message), (isValid) => isValid && handler(message));
}

/** Changes `consumer` so that it delivers only valid messages. */
export function validateMessages(consumer: Consumer, check: Check): void {
  const { next, run, runBatch } = consumer;
  const nextValid: Consumer["next"] = async () => {
    for (;;) {
      const result = await next.call(consumer);
      if (result.done || (await check(result.value))) return result;
    }
  };
  // A concurrent call would acknowledge the message that is being validated.
  let previous: Promise<unknown> = Promise.resolve();
  consumer.next = () => {
    (consumer as Partial<WasmConsumer>).readAhead?.onRequest();
    const result = previous.then(() => nextValid());
    previous = result.catch(() => undefined);
    return result;
  };
  consumer.run = async (handler, options) => run.call(consumer, onlyValid(check, handler), options);
  consumer.runBatch = async (handler, options) => {
    checkHandler(handler);
    const handleValid: typeof handler = (messages, context) => {
      const checks = messages.map(check);
      return andThen(checks.some(isPromise) ? Promise.all(checks) : checks, (results) => {
        const valid = messages.filter((_, index) => results[index]);
        return valid.length > 0 && handler(valid, context);
      });
    };
    return runBatch.call(consumer, handleValid, options);
  };
}

function checkHandler(handler: unknown): void {
  if (typeof handler !== "function") throw new UsageError("invalid handler: expected a function");
}
