import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const producer = client.producer({ group: "sender" });
const message = { topic: "notes", body: "hello" };

// Any status but SEND_OK means that the broker has the
// message, but could not confirm its flush or replication.
// zh: SEND_OK 以外的状态表示 Broker 已收到消息，
// zh: 但未能确认刷盘或复制。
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
