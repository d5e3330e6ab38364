import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const producer = client.producer({ group: "sender" });
const message = { topic: "notes", body: "hello" };

const { status } = await producer.send(message);
console.log("synchronous:", status);

const pending = producer.send(message);
console.log("asynchronous: send() returned at once");
await pending;

await producer.send(message, { oneway: true });
console.log("one-way: the broker does not respond");

const batch = await producer.sendBatch([message, message]);
const offsets = batch.map(({ offset }) => offset);
console.log("batch: stored at offsets", offsets);

const { queue } = await producer.send(message, {
  queue: (queues) => queues.at(-1),
});
console.log("custom selector: queue", queue.id);
