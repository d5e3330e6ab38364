// Hosts the gRPC members of tests/tests/mixed_groups, each of which is a simple consumer.

import { createInterface } from "node:readline";
import rocketmq from "rocketmq-client-nodejs";

const { FilterExpression, SimpleConsumer } = rocketmq;
const [endpoints] = process.argv.slice(2);
const INVISIBLE_MS = 120_000;

async function receive(consumer, group) {
  for (;;) {
    for (const message of await consumer.receive(8, INVISIBLE_MS)) {
      console.log(`ran ${group} ${message.body}`);
      await consumer.ack(message);
    }
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const [, consumerGroup, topic, tag] = line.split(" ");
  const subscriptions = new Map([[topic, new FilterExpression(tag)]]);
  const options = { endpoints, namespace: "", consumerGroup, subscriptions };
  const consumer = new SimpleConsumer({ ...options, awaitDuration: 10_000, requestTimeout: 30_000 });
  await consumer.startup();
  void receive(consumer, consumerGroup);
  console.log("ready");
}
process.exit(0);
