// Prints the trace of one order: the send, a handler call that fails, and the retry that succeeds.
// Requires the packages @opentelemetry/api and @opentelemetry/sdk-trace-node.

import { ConsoleSpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { connect } from "skylark-mq";
import { tracingHooks } from "./tracing.mjs";

// `register` also installs the W3C Trace Context propagator. In production, export the spans with OTLP instead.
const provider = new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(new ConsoleSpanExporter())] });
provider.register();

const client = await connect(process.argv[2] ?? "ws://127.0.0.1:9876/ws", { hooks: tracingHooks });
await client.producer().send({ topic: "traced-orders", body: "order 1" });

const consumer = client.consumer("traced-orders", { group: "billing", from: "first" });
await consumer.run(
  (message) => {
    if (message.reconsumeTimes === 0) throw new Error("the payment service is unavailable");
    void consumer.close();
  },
  { delay: 1_000, failed: (error) => console.log(`retrying after ${error}`) },
);
await client.close();
await provider.shutdown();
