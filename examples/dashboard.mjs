// Watches a topic without taking part in a group, and tells how far behind the groups are.
import { connect } from "skylark-mq";

const client = await connect("ws://127.0.0.1:9876/ws", { on: ({ kind, address }) => console.log(kind, address ?? "") });
const watching = client.consumer("readings", { group: "dashboard", broadcast: true, from: "first" });
const sent = await client.producer().sendBatch(["21.5", "21.7", "22.0"].map((value) => ({ topic: "readings", body: `${value} degrees` })));

for await (const message of watching) {
  console.log(`${message.storedAt.toISOString()}  ${message.text()}`);
  if (message.messageId === sent.at(-1).messageId) break;
}
for (const group of await client.admin.topicGroups("readings")) {
  const behind = (await client.admin.consumeStats(group, "readings")).reduce((sum, { broker, consumer }) => sum + broker - consumer, 0n);
  console.log(`lag of ${group}: ${behind} messages`);
}
await client.close();
