// The editor's compiler, completion and hover text, with the package's real types.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { describe, suggest } from "../src/script/assist/index.ts";
import { Library } from "../src/script/assist/types.ts";
import { localizeComments } from "../src/script/comments.ts";
import { compile } from "../src/script/compile.ts";
import { isRunnable } from "../src/script/runnable.ts";
import { extractTypes } from "../types-plugin.ts";

// This file runs from target/www-test/test.
const www = fileURLToPath(new URL("../../../www/", import.meta.url));
const library = new Library(extractTypes(www));
const examples = readdirSync(`${www}src/script/examples`).map((name) =>
  readFileSync(`${www}src/script/examples/${name}`, "utf8"),
);
const START = `import { connect, type Delivery } from "skylark-mq";
const client = await connect("ws://demo");
const consumer = client.consumer("t", { group: "g" });
`;

/** In `code`, "§" marks the cursor. */
function at(code: string): [Library, string, number] {
  const source = START + code;
  return [library, source.replace("§", ""), source.indexOf("§")];
}

test("completion follows types through a script", () => {
  const cases: [code: string, included: string, excluded?: string][] = [
    ["client.§", "producer consumer worker admin", "refreshToken send"],
    ["client.§\nconst next = 1;", "producer"],
    ["client.producer().se§", "send sendBatch", "producer"],
    ["client.producer().send({ §", "topic body delay", "group"],
    ['client.producer().send({ topic: "t", § }, {})', "body", "topic"],
    ['client.producer().sendBatch([{ topic: "t" }, { b§', "body topic"],
    ["client.producer().send(message, { queue: (all) => all.at(0).§ })", "broker id"],
    ["(await client.producer().send(message)).§", "status messageId"],
    ["(await client.producer().send(message, { oneway: true })).§", "", "status"],
    ["client.producer().send(message).§", "then catch", "status"],
    ["client.producer().send(message).then(({ § }) => {})", "status"],
    ['const { status } = await client.producer().send(message); status === "§"', "SEND_OK SLAVE_NOT_AVAILABLE"],
    ['client.consumer("t", { § })', "group from ordered lite broadcast"],
    ['client.consumer("t", { group: "g", ordered: true, from: "§', "first last"],
    ['client.consumer("t", { group: "g", lite: ["a"] }).§', "setLiteTopics run"],
    ["consumer.§", "run runBatch", "setLiteTopics"],
    ["for await (const message of consumer) { message.§", "ack text queue"],
    ["for await (const { queue } of consumer) console.log(`\u0024{queue.§", "broker id"],
    ["consumer.run(async (message) => message.text().§)", "toUpperCase"],
    ["consumer.runBatch((batch, context) => batch[0].§)", "nack"],
    ['client.worker("t", function (job) { job.nack({ § }) })', "delay invalid"],
    ['client.worker("t", run, { failed(error, job) { job.§ } })', "messageId"],
    ['connect("x", { on: (event) => { switch (event.kind) { case "§', "assigned connected"],
    ["function handle(job: Delivery) { job.§ }", "ack"],
    ["interface Order { total: number }\nconsumer.run((it) => it.json<Order>().§)", "total"],
    ["async function open() { return client.producer(); }\n(await open()).§", "send"],
    ["{ const client = [1]; client.§ }", "push", "producer"],
    ["const a = b, b = a; a.§", "", "producer"],
    ["{ const inner = 1; } §", "client console await", "inner fetch"],
    ['import { § } from "skylark-mq";', "liteName Producer"],
    ['import * as mq from "skylark-mq/tab"; (await mq.startTabCluster()).brokers.find((it) => it.§', "kill role"],
    ['import { openCommands as open } from "skylark-mq/admin"; (await open("x")).operator.§', "planTopic"],
    ['import {} from "§"', "skylark-mq/history", "skylark-mq/server"],
    ["// client.§", "", "producer"],
  ];
  const wrong = cases.flatMap(([code, included, excluded = ""]) => {
    const labels = suggest(...at(code))?.options.map(({ label }) => label) ?? [];
    const missing = included.split(" ").filter((name) => name && !labels.includes(name));
    const extra = excluded.split(" ").filter((name) => labels.includes(name));
    return missing.length + extra.length > 0 ? [`${code}: lacks [${missing}], has [${extra}]`] : [];
  });
  assert.deepEqual(wrong, []);
});

test("hover text has the declaration and the comment of the overload in use", () => {
  for (const [code, declaration, doc] of [
    ["§client", "client: Client", undefined],
    ["client.§producer()", "producer(options?: ProducerOptions): Producer", /^Sends messages/],
    [
      'client.§consumer("t", { group: "g" })',
      "consumer(topic: string, options: ConsumerOptions): Consumer<Delivery>",
      /^Joins a consumer group/,
    ],
    ['client.consumer("t", { group: "g", §ordered: true })', "ordered?: boolean", /one message per queue/],
    ["consumer.run((§message) => {})", "message: Delivery", undefined],
    ["const §queues = consumer.assigned", "queues: readonly QueueRef[]", undefined],
  ] as const) {
    const found = describe(...at(code));
    assert.equal(found?.declaration, declaration);
    if (doc) assert.match(found?.doc ?? "", doc);
  }
  assert.equal(describe(...at("§unknown.name")), undefined);
});

test("completion and hover text work at every word of the examples, complete or cut off", () => {
  for (const source of examples.map((it) => localizeComments(it, "en"))) {
    for (const { index } of source.matchAll(/\b\w/g)) {
      assert.notEqual(describe(library, source, index)?.declaration, "");
      assert.ok((suggest(library, source.slice(0, index), index)?.from ?? 0) <= index);
    }
  }
});

test("TypeScript is stripped, and errors keep their line", async () => {
  const run = async (source: string): Promise<unknown> =>
    (await import(`data:text/javascript,${encodeURIComponent((await compile(source)).join(""))}`)).default;
  assert.equal(await run("enum Level { Low = 1 }\nconst n: number = Level.Low;\nexport default n! as number;"), 1);
  assert.deepEqual(await run('export default new Set<string>(["a"]);'), new Set("a"));
  const types = "interface Order {\n  id: string;\n}\nenum E {\n  A,\n}\n";
  await assert.rejects(compile(`${types}let = = 2;`), { line: 7, message: /^SyntaxError: [^(]+$/ });
  await assert.rejects(compile(`${types}let a;\nlet a;`), { line: 8, message: /already been declared/ });
  await assert.rejects(compile(`${types}import { z } from "zod";\nz;`), { line: 7, message: /cannot import "zod"/ });
});

test("each comment of an example exists in both languages, around the same code", () => {
  const code = (source: string): string => source.replace(/^ *\/\/.*\n/gm, "");
  for (const source of examples) {
    const [en, zh] = [localizeComments(source, "en"), localizeComments(source, "zh")];
    assert.equal(code(zh), code(source));
    assert.equal(code(en), code(source));
    assert.doesNotMatch(en, /\p{Script=Han}/u);
    for (const [comment] of zh.matchAll(/(?<!:)\/\/.*/g)) assert.match(comment, /^\/\/ (?!zh:).*\p{Script=Han}/u);
  }
});

test("a code block is runnable only if the sandbox has all that it uses", () => {
  for (const source of [...examples, `${START}const url: string = process.env.URL;`])
    assert.ok(isRunnable(source), source);
  for (const rest of ['import "zod";', "send({ body });", "fetch(1);", "process.exit();", "export const a = 1;", "f(…"])
    assert.ok(!isRunnable(START + rest), rest);
  assert.ok(!isRunnable("console.log(1);"));
});
