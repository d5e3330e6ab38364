import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const topic = "sales";
await client.admin.createTopic(topic);

// The key keeps the messages in one queue. A group lags
// until it has read past those that its filter skips.
// zh: 相同的 Key 使消息进入同一个队列。被过滤掉的消息
// zh: 也会计入堆积，直到消费者组越过它们。
const producer = client.producer({ group: "checkout" });
for (const { body, tag, price } of [
  { body: "apple", tag: "fruit", price: "1" },
  { body: "lamp", tag: "home", price: "40" },
  { body: "melon", tag: "fruit", price: "12" },
]) {
  const message = { topic, body, tag, properties: { price } };
  await producer.send(message, { by: "till" });
}

// The broker filters by tag, or by SQL on the properties.
// zh: Broker 按 Tag 过滤，或用 SQL 按属性过滤。
for (const filter of [
  { group: "fruit", tags: "fruit" },
  { group: "expensive", sql: "price > 10" },
]) {
  const consumer = client.consumer(topic, {
    ...filter,
    from: "first",
  });
  consumer.run((message) => {
    console.log(`${filter.group}: ${message.text()}`);
  });
}
