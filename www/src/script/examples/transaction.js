import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws");
const topic = "payments";
await client.admin.createTopic(topic);

// Consumers see a message only if its work succeeds.
const producer = client.producer({ group: "bank" });
let balance = 100;
for (const amount of [60, 70, 30]) {
  try {
    await producer.transaction({ topic, body: `${amount}` }, () => {
      if (amount > balance) throw new Error("insufficient funds");
      balance -= amount;
    });
  } catch (error) {
    console.warn(`rolled back ${amount}:`, error);
  }
}

const group = "ledger";
const consumer = client.consumer(topic, { group, from: "first" });
consumer.run((message) => console.log("paid", message.text()));
