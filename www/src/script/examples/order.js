import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const topic = "order-steps";
await client.admin.createTopic(topic);

// All messages with one key go to one queue.
// zh: Key 相同的消息都进入同一个队列。
const producer = client.producer({ group: "shop" });
for (const step of ["created", "paid", "shipped"]) {
  for (const key of ["order-1", "order-2", "order-3"]) {
    const message = { topic, body: `${key} ${step}` };
    await producer.send(message, { by: key });
  }
}

// This consumer handles one message per queue at a time.
// zh: 此消费者在每个队列上一次只处理一条消息。
const consumer = client.consumer(topic, {
  group: "tracking",
  from: "first",
  ordered: true,
});
consumer.run((message) => {
  console.log(`queue ${message.queue.id}: ${message.text()}`);
});
