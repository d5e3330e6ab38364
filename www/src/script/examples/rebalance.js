import { connect } from "skylark-mq";

const url = "ws://127.0.0.1:9876/ws";
const topic = "orders";
const shop = await connect(url);
await shop.admin.createTopic(topic, {
  readQueues: 2,
  writeQueues: 2,
});
const producer = shop.producer({ group: "shop" });
setInterval(() => {
  producer.send({ topic, body: "an order" }).catch(console.warn);
}, 200);

// Each new consumer takes queues from the others.
for (const clientId of ["first", "second", "third"]) {
  const client = await connect(url, { clientId });
  const consumer = client.consumer(topic, { group: "shipping" });
  consumer.run(() => {});
  let count = 0;
  setInterval(() => {
    if (count === consumer.assigned.length) return;
    count = consumer.assigned.length;
    console.log(`${clientId} has ${count} queues`);
  }, 100);
  await new Promise((resolve) => setTimeout(resolve, 3000));
}
