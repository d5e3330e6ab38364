// A program with an outbox in a SQLite file. It saves the given messages, prints "saved", and ends when all are sent.
// With the option `erase`, it erases the outbox instead of waiting. With `discard`, it first discards refused messages.

import process from "node:process";

const {
  entry,
  urls,
  storage,
  messages,
  options: { erase, discard, ...options },
} = JSON.parse(process.argv[2]);
const { connect } = await import(entry);
let onEmpty = () => undefined;
const on = ({ kind, size }) => kind === "outbox" && size === 0 && onEmpty();
const client = await connect(urls[0], { outbox: { storage }, resolve: () => urls[1], on, ...options }).catch(
  (error) => {
    process.stdout.write(`${error.codeName}: ${error.message}\n`);
    process.exit(1);
  },
);
const empty = new Promise((resolve) => {
  onEmpty = resolve;
});
for (const { id, message, error } of discard ? await client.outbox.list() : []) {
  await client.outbox.discard(id);
  process.stdout.write(`discarded ${new TextDecoder().decode(message.body)}: ${error.message}\n`);
}
const hasWork = client.outbox.size > 0 || messages.length > 0;
const producer = client.producer();
await Promise.all(
  messages.map(({ by, padding = 0, body, ...message }) =>
    producer.send({ ...message, body: body.padEnd(padding) }, { by, until: "kept" }),
  ),
);
process.stdout.write("saved\n");
if (erase) await client.outbox.erase();
else if (hasWork) await empty;
await client.close();
