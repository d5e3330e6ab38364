import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const topic = "reminders";
await client.admin.createTopic(topic);

// The broker keeps the timers, also across a reload.
// zh: 定时器由 Broker 保存，刷新页面后依然有效。
const producer = client.producer({ group: "calendar" });
for (const seconds of [3, 1, 2]) {
  const body = `due after ${seconds} s`;
  const delay = seconds * 1000;
  const { status } = await producer.send({ topic, body, delay });
  console.log(`${status}: ${body}`);
}

const group = "notifier";
const consumer = client.consumer(topic, { group, from: "first" });
consumer.run((message) => {
  console.log("received:", message.text());
});
