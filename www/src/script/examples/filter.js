import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const topic = "sales";
await client.admin.createTopic(topic);

const producer = client.producer({ group: "checkout" });
for (const { body, tag, price } of [
  { body: "apple", tag: "fruit", price: "1" },
  { body: "melon", tag: "fruit", price: "12" },
  { body: "lamp", tag: "home", price: "40" },
]) {
  await producer.send({ topic, body, tag, properties: { price } });
}

// The broker filters by tag, or by SQL on the properties.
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
