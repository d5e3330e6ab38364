import { connect } from "skylark-mq";

const url = "ws://127.0.0.1:9876/ws";
const topic = "parcels";
const shop = await connect(url);

// The brokers share six queues.
// zh: 六个队列平均分布在各 Broker 上。
const { brokers } = await shop.admin.clusters();
const count = Math.ceil(6 / brokers.length);
await shop.admin.createTopic(topic, {
  readQueues: count,
  writeQueues: count,
});

const producer = shop.producer({ group: "shop" });
async function ship() {
  await producer.send({ topic, body: "box" });
}
setInterval(() => ship().catch(console.warn), 500);

// Each new consumer takes queues from the others.
// zh: 每加入一个消费者，它都会从其他消费者那里分走队列。
const group = "shipping";
for (const clientId of ["first", "second", "third"]) {
  const client = await connect(url, {
    clientId,
    on(event) {
      if (event.kind !== "assigned") return;
      console.log(`queues of ${clientId}:`, event.queues.length);
    },
  });
  client.consumer(topic, { group, from: "first" }).run(() => {});
  await new Promise((resolve) => setTimeout(resolve, 3000));
}
