// examples/opentelemetry propagates the W3C trace context from a send to its handler calls.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { join } from "node:path";
import { after, beforeEach, test } from "node:test";
import { promisify } from "node:util";
import { SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { tracingHooks } from "../../examples/opentelemetry/tracing.mjs";
import { connectHere, root, startServer, waitFor } from "./support.mjs";

/** @import { ReadableSpan } from "@opentelemetry/sdk-trace-node" */

const exporter = new InMemorySpanExporter();
new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
const tracer = trace.getTracer("test");

const server = await startServer();
const sender = await connectHere(server, { hooks: tracingHooks });
const receiver = await connectHere(server, { hooks: tracingHooks });
beforeEach(() => exporter.reset());
after(async () => {
  await Promise.all([sender.close(), receiver.close()]);
  await server.stop();
});

test("a failed handler call and its retry are children of the send", async () => {
  await tracer.startActiveSpan("checkout", async (span) => {
    await sender.producer().send({ topic: "orders", body: "order", properties: { shop: "17" } });
    span.end();
  });
  const properties = [];
  const consumer = receiver.consumer("orders", { group: "billing", from: "first" });
  const handler = async (message) => {
    await Promise.resolve();
    tracer.startSpan("charge").end();
    properties.push([message.properties.traceparent, message.properties.shop]);
    if (message.reconsumeTimes === 0) throw new Error("declined");
  };
  const running = consumer.run(handler, { delay: 1_000, failed: () => undefined });
  const attempts = await spans("process orders", 2);
  await consumer.close();
  await running;

  const [[checkout], [send], charges] = await Promise.all([
    spans("checkout"),
    spans("send orders"),
    spans("charge", 2),
  ]);
  assert.equal(new Set(exporter.getFinishedSpans().map((span) => span.spanContext().traceId)).size, 1);
  assert.deepEqual([send, ...attempts, ...charges].map(parentId), [checkout, send, send, ...attempts].map(spanId));
  assert.deepEqual(
    [send, ...attempts].map(({ kind, status }) => [kind, status.code]),
    [
      [SpanKind.PRODUCER, SpanStatusCode.UNSET],
      [SpanKind.CONSUMER, SpanStatusCode.ERROR],
      [SpanKind.CONSUMER, SpanStatusCode.UNSET],
    ],
  );
  const expected = [`00-${send.spanContext().traceId}-${spanId(send)}-01`, "17"];
  assert.deepEqual(properties, [expected, expected]);
});

test("the span of a batch handler links to the send of each message", async () => {
  for (const body of ["a", "b"]) await sender.producer().send({ topic: "rows", body });
  const consumer = receiver.consumer("rows", { group: "loader", from: "first" });
  const running = consumer.runBatch(() => undefined, { size: 2, wait: 20_000 });
  const [batch] = await spans("process rows");
  await consumer.close();
  await running;

  const sends = await spans("send rows", 2);
  assert.deepEqual(batch.links.map(({ context }) => context.spanId).sort(), sends.map(spanId).sort());
  assert.equal(parentId(batch), undefined);
});

test("a failed send marks its span as failed", async () => {
  await assert.rejects(sender.producer().send({ topic: "not a topic", body: "x" }));
  const [send] = await spans("send not a topic");
  assert.equal(send.status.code, SpanStatusCode.ERROR);
});

test("the example program prints one trace and exits", async () => {
  const args = [join(root, "examples/opentelemetry/main.mjs"), `ws://${server.namesrv}/ws`];
  const { stdout } = await promisify(execFile)(process.execPath, args, { timeout: 60_000 });
  assert.deepEqual(stdout.match(/\w+(?= traced-orders')/g), ["send", "process", "process"]);
  assert.equal(new Set(stdout.match(/(?<=traceId: ')\w+/g)).size, 1);
});

/**
 * Waits until `count` spans with this name have ended, and returns them.
 *
 * @param {string} name
 * @returns {Promise<ReadableSpan[]>}
 */
function spans(name, count = 1) {
  return waitFor(`${count} spans named "${name}"`, () => {
    const found = exporter.getFinishedSpans().filter((span) => span.name === name);
    return found.length === count && found;
  });
}

/** @type {(span: ReadableSpan) => string} */
function spanId(span) {
  return span.spanContext().spanId;
}

/** @type {(span: ReadableSpan) => string | undefined} */
function parentId(span) {
  return span.parentSpanContext?.spanId;
}
