import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const producer = client.producer({ group: "sender" });
const message = { topic: "notes", body: "hello" };

// A send fails unless the broker has flushed the message,
// and has replicated it as configured.
// zh: 只有 Broker 已刷盘，并按配置完成复制，
// zh: 发送才会成功。
const { status } = await producer.send(message);
console.log("synchronous:", status);

const pending = producer.send(message);
console.log("asynchronous: send() returned at once");
console.log("asynchronous:", (await pending).status);

await producer.send(message, { oneway: true });
console.log("one-way: the broker does not respond");

const batch = await producer.sendBatch([message, message]);
const offsets = batch.map(({ offset }) => offset);
console.log("batch:", batch[0].status, "at offsets", offsets);

const sent = await producer.send(message, {
  queue: (queues) => queues.at(-1),
});
console.log("selector:", sent.status, "in queue", sent.queue.id);
