import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const topic = "reminders";
await client.admin.createTopic(topic);

// The broker keeps the timers, also across a reload.
const producer = client.producer({ group: "calendar" });
for (const seconds of [3, 1, 2]) {
  const body = `due after ${seconds} s`;
  await producer.send({ topic, body, delay: seconds * 1000 });
  console.log("sent:", body);
}

const group = "notifier";
const consumer = client.consumer(topic, { group, from: "first" });
consumer.run((message) => {
  console.log("received:", message.text());
});
