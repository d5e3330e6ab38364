import { connect } from "skylark-mq";

// Here, every address leads to the demo cluster.
// zh: 在这里，任何地址都会连到演示集群。
const client = await connect("ws://127.0.0.1:9876/ws");
const topic = "greetings";
await client.admin.createTopic(topic);

const producer = client.producer({ group: "greeter" });
async function greet() {
  const body = `Hello at ${new Date().toLocaleTimeString()}`;
  await producer.send({ topic, body });
}
setInterval(() => greet().catch(console.warn), 1000);

// Kill a broker on the map while this runs.
// zh: 运行期间，试着在拓扑图上杀掉一个 Broker。
const group = "reader";
const consumer = client.consumer(topic, { group, from: "first" });
for await (const message of consumer) {
  const { broker, id } = message.queue;
  console.log(`${broker}, queue ${id}: ${message.text()}`);
}
