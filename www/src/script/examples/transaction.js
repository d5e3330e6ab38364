import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const topic = "payments";
await client.admin.createTopic(topic);

// Consumers see a message only if its work succeeds.
// zh: 只有本地事务成功，消费者才能看到消息。
const producer = client.producer({ group: "bank" });
let balance = 100;
for (const amount of [60, 70, 30]) {
  const message = { topic, body: `${amount}` };
  try {
    await producer.transaction(message, () => {
      if (amount > balance) throw new Error("insufficient funds");
      balance -= amount;
    });
  } catch (error) {
    console.log(`did not commit ${amount}: ${error}`);
  }
}

const group = "ledger";
const consumer = client.consumer(topic, { group, from: "first" });
consumer.run((message) => console.log("paid", message.text()));
