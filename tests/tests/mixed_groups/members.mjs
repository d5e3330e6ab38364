// Hosts the npm and HTTP members of mod.rs, each with a client of its own.

import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";
import { connect } from "../../../target/npm/skylark-mq/index.js";

const [namesrv] = process.argv.slice(2);
const { SKYLARK_OLD_NPM } = process.env;
const old = SKYLARK_OLD_NPM && (await import(pathToFileURL(`${SKYLARK_OLD_NPM}/index.js`).href));
const OPTIONS = { pull: {}, oldPull: {}, ordered: { ordered: true }, pop: { allocate: "pop" } };

console.warn = (text) => {
  const [, group] = /in group '(.+)' can miss messages/.exec(text) ?? [];
  if (group) console.log(`warned ${group}`);
};

async function startHttp(group, topic, tag) {
  const call = async (action) => {
    const response = await fetch(`http://${namesrv}/topics/${topic}/groups/${group}/${action}`, { method: "POST" });
    if (!response.ok) throw new Error(await response.text());
    return response.json();
  };
  const receive = async (waitMs) => {
    for (const { body, receipt } of (await call(`receive?tag=${tag}&waitMs=${waitMs}`)).messages) {
      console.log(`ran ${group} ${body}`);
      await call(`ack?receipt=${receipt}`);
    }
  };
  await receive(0);
  void (async () => {
    for (;;) await receive(20_000);
  })();
}

async function start(kind, group, topic, tags) {
  if (kind === "http") return startHttp(group, topic, tags);
  const client = await (kind.startsWith("old") ? old.connect : connect)(`tcp://${namesrv}`, { timeout: 30_000 });
  const handler = (message) => console.log(`ran ${group} ${message.text()}`);
  if (!OPTIONS[kind]) return client.worker(topic, handler, { group, tags }).ready;
  const consumer = client.consumer(topic, { group, tags, from: "first", ...OPTIONS[kind] });
  void consumer.run(handler);
  await consumer.ready;
}

for await (const line of createInterface({ input: process.stdin })) {
  void start(...line.split(" ")).then(() => console.log("ready"));
}
process.exit(0);
