import { connect } from "skylark-mq";

// Here, every address leads to the demo cluster.
const client = await connect("ws://127.0.0.1:9876/ws");
const topic = "greetings";
await client.admin.createTopic(topic);

const producer = client.producer({ group: "greeter" });
setInterval(() => {
  const body = `Hello at ${new Date().toLocaleTimeString()}`;
  producer.send({ topic, body }).catch(console.warn);
}, 1000);

// Kill a broker on the map while this runs.
const group = "reader";
const consumer = client.consumer(topic, { group, from: "first" });
for await (const message of consumer) {
  const { broker, id } = message.queue;
  console.log(`${broker}, queue ${id}: ${message.text()}`);
}
