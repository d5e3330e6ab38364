// Hooks that record an OpenTelemetry span for each send and each handler call.
//
// The trace context travels in the message's properties. Brokers preserve properties when they redeliver a message, so
// every attempt to process it appears in the trace of the send.

import { context, propagation, ROOT_CONTEXT, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";

/** @import { Attributes, Span } from "@opentelemetry/api" */

const tracer = trace.getTracer("skylark-mq");

/** @type {import("skylark-mq").Hooks} */
export const tracingHooks = {
  send(messages, next) {
    const options = { kind: SpanKind.PRODUCER, attributes: describe("send", messages) };
    return tracer.startActiveSpan(`send ${messages[0]?.topic}`, options, (span) => {
      const traced = messages.map((message) => {
        const properties = { ...message.properties };
        propagation.inject(context.active(), properties);
        return { ...message, properties };
      });
      return endAfter(span, () => next(traced));
    });
  },

  consume(messages, next) {
    const senders = messages.map((message) => propagation.extract(ROOT_CONTEXT, message.properties));
    const links = senders.flatMap((sender) => trace.getSpanContext(sender) ?? []).map((context) => ({ context }));
    const attributes = describe("process", messages);
    // A span has one parent, so the span of a batch starts a new trace and only links to the sends.
    const [single] = messages.length === 1 ? messages : [];
    const parent = (single && senders[0]) ?? ROOT_CONTEXT;
    if (single) attributes["messaging.message.id"] = single.messageId;
    const options = { kind: SpanKind.CONSUMER, attributes, links };
    return tracer.startActiveSpan(`process ${messages[0]?.topic}`, options, parent, (span) => endAfter(span, next));
  },
};

/**
 * Returns the attributes that OpenTelemetry's semantic conventions define for messaging spans.
 *
 * @param {"send" | "process"} operation
 * @param {readonly { topic: string }[]} messages
 * @returns {Attributes}
 */
function describe(operation, messages) {
  return {
    "messaging.system": "rocketmq",
    "messaging.operation.name": operation,
    "messaging.operation.type": operation,
    "messaging.destination.name": messages[0]?.topic,
    ...(messages.length > 1 && { "messaging.batch.message_count": messages.length }),
  };
}

/**
 * Runs `operation`, records its error if it fails, and ends the span.
 *
 * @template T
 * @param {Span} span
 * @param {() => Promise<T>} operation
 * @returns {Promise<T>}
 */
async function endAfter(span, operation) {
  try {
    return await operation();
  } catch (error) {
    span.recordException(error instanceof Error ? error : String(error));
    span.setStatus({ code: SpanStatusCode.ERROR, message: String(error) });
    throw error;
  } finally {
    span.end();
  }
}
