// Runs the editor's examples in one deployment, and checks their output and warnings.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { byId } from "./editor-support.mjs";
import { root } from "./support.mjs";

const KILLED = { single: "the only broker", raft: "the leader of broker-a" };

const OUTPUTS = {
  send: [/queue \d+: Hello at/],
  modes: [/synchronous: SEND_OK.*one-way.*offsets \[\d+n, \d+n\].*selector: SEND_OK in queue \d/s],
  order: [1, 2, 3].map((n) => new RegExp(`${n} created.*${n} paid.*${n} shipped`, "s")),
  delay: [1, 2, 3].map((n) => new RegExp(`received: due after ${n} s`)),
  transaction: [/did not commit 70/, /paid 60/, /paid 30/],
  filter: [/fruit: apple/, /fruit: melon/, /expensive: melon/, /expensive: lamp/],
  rebalance: ["first", "second", "third"].map((name) => new RegExp(`queues of ${name}: 2`)),
  worker: [/ann@example.com: sent in attempt 2/, /no address: moved/, /(sent in attempt.*){7}/s],
};

/** Prints the lag of the groups whose examples send a fixed number of messages. */
const PRINT_LAG = `import { connect } from "skylark-mq";
const { admin } = await connect("demo");
const groups = ["tracking", "notifier", "ledger", "fruit", "expensive"];
const queues = (await Promise.all(groups.map((group) => admin.consumeStats(group)))).flat();
console.log("lagging:", queues.filter((it) => it.broker > it.consumer));`;

export async function assertExamplesRun(editor, mode) {
  const names = readdirSync(join(root, "www/src/script/examples")).map((file) => file.replace(".js", ""));
  assert.deepEqual(names, [...Object.keys(OUTPUTS), "failover"].sort());
  const run = async (name, check) => {
    await editor.select("example", name);
    await editor.run();
    await check();
    assert.deepEqual(await editor.texts('[data-level="error"], [data-level="warn"]'), [], name);
    await editor.click(byId("stop"));
  };
  const expectOnlyDeadLetter = (ignored) =>
    editor.expect(`${byId("attention")} .issue:not(${ignored})`, /^mailer has 1 dead letter[^\n]*$/);

  for (const [name, patterns] of Object.entries(OUTPUTS)) {
    await run(name, async () => {
      for (const pattern of patterns) await editor.output(pattern);
      if (name === "rebalance")
        await editor.expect('[data-kind="queue"]', /Queue-0\s+Consumer-1.*Queue-5\s+Consumer-3/s);
    });
  }
  await editor.run(PRINT_LAG);
  assert.equal((await editor.output(/lagging.*/))[0].trim(), "lagging: []");
  // On a slow machine, Stop can overtake the last message of an example that sends without end.
  await expectOnlyDeadLetter('[data-kind="group-lagging"]:is([href*="reader"], [href*="shipping"])');

  await run("failover", async () => {
    await editor.output(new RegExp(`killed ${KILLED[mode] ?? "the master of broker-a"}`));
    // Without a replica, the kill must make messages unavailable.
    if (mode === "single" || mode === "masters") await editor.output(/[1-9]\d* unavailable/);
    await editor.output(/\d\d acknowledged, 0 lost/);
  });
  // A killed master loses the offsets that were committed in its last seconds.
  await expectOnlyDeadLetter('[data-kind="group-lagging"]');
}

/** Returns the JavaScript and TypeScript blocks of a Markdown file. */
export const codeBlocks = (path) =>
  Array.from(readFileSync(join(root, path), "utf8").matchAll(/^```[jt]s\n(.*?)^```/gms), ([, code]) => code);
