import { startTabCluster } from "skylark-mq/tab";

// Here, this returns the cluster on the map.
// Run the script in each deployment, and compare.
// zh: 在这里，它返回拓扑图上的集群。
// zh: 请在每种部署模式下运行此脚本，并比较结果。
const cluster = await startTabCluster();
const { brokers } = cluster;
for (const it of brokers) if (!it.running) await it.start();
const client = await cluster.connect();
const topic = "numbers";
await client.admin.createTopic(topic);

const producer = client.producer({ group: "counter" });
const missing = new Set();
async function send(count) {
  const sends = Array.from({ length: count }, async () => {
    const sent = await producer.send({ topic, body: "1" });
    missing.add(sent.messageId);
    return sent.status;
  });
  const failure = (error) => `failed with ${error.name}`;
  const all = await Promise.all(sends.map((s) => s.catch(failure)));
  for (const outcome of new Set(all)) {
    const { length } = all.filter((it) => it === outcome);
    console.log(`${length} sends: ${outcome}`);
  }
}

await send(50);
const isReplica = (it) => /slave|follower/.test(it.role);
const target = brokers.find((it) => !isReplica(it));
target.kill();
if (brokers.length === 1) console.log("killed the only broker");
else console.log(`killed the ${target.role} of ${target.name}`);
await send(50);

// Only a send that succeeded promises that a message is safe.
// zh: 只有发送成功才承诺消息不会丢失。
const acknowledged = missing.size;
const reader = client.consumer(topic, {
  broadcast: true,
  from: "first",
});
reader.run((message) => missing.delete(message.messageId));

async function waitForAll(seconds) {
  const end = Date.now() + seconds * 1000;
  while (missing.size > 0 && Date.now() < end) {
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}
await waitForAll(5);
console.log(`${missing.size} unavailable while it is down`);

if (!target.running) await target.start();
console.log("restarted it");
await waitForAll(45);
console.log(`${acknowledged} acknowledged, ${missing.size} lost`);
await cluster.close();
