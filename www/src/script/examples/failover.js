import { startTabCluster } from "skylark-mq/tab";

// Here, this returns the cluster on the map.
const cluster = await startTabCluster({ preset: "raft" });
for (const broker of cluster.brokers) {
  if (!broker.running) await broker.start();
}
const client = await cluster.connect();
const producer = client.producer({ group: "counter" });
const topic = "numbers";

const acknowledged = [];
for (let n = 1; n <= 100; n++) {
  const sending = producer.send({ topic, body: `${n}` });
  if (n === 50) {
    cluster.brokers.find((it) => it.role === "leader")?.kill();
    console.log("killed the leader");
  }
  const sent = await sending.catch(console.warn);
  if (sent?.status === "SEND_OK") acknowledged.push(sent.messageId);
}

const missing = new Set(acknowledged);
const group = "audit";
const consumer = client.consumer(topic, { group, from: "first" });
setTimeout(() => consumer.close(), 20_000);
for await (const message of consumer) {
  missing.delete(message.messageId);
  message.ack();
  if (missing.size === 0) break;
}
console.log(`${acknowledged.length} acknowledged`);
console.log(`${missing.size} lost`);
