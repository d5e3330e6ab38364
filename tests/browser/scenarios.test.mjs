// The npm package does what tests/scenarios.txt says: in Node and in a browser, over Skylark and over Apache's broker.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { launchEngine } from "./engines/index.mjs";
import { apacheBroker, connectHere, root, servePackage, startGateway, startServer, waitFor } from "./support.mjs";
import { create, parse, take } from "./steps.mjs";

const text = readFileSync(join(root, "tests/scenarios.txt"), "utf8");
const steps = readFileSync(join(import.meta.dirname, "steps.mjs"), "utf8");
const file = parse(text);
const wanted = file.steps.map(({ line, gives }) => [line, gives]);

const files = await servePackage((request, response) => request.url === "/steps.mjs" && response.setHeader("content-type", "text/javascript").end(steps));
const brokers = {};
before(async () => {
  const allow = ["--allow", "127.0.0.0/8", "--origin", new URL(files.address).origin];
  brokers.skylark = await startServer("--origin", new URL(files.address).origin);
  brokers.apache = await apacheBroker();
  brokers.gateway = await startGateway(brokers.apache, ...allow);
});
after(async () => {
  files.close();
  await brokers.gateway?.stop();
  await brokers.apache?.stop();
  await brokers.skylark?.stop();
});

for (const broker of ["skylark", "apache"]) {
  test(`in Node, through TCP, over ${broker}`, async () => {
    const client = await connectHere({ playground: `tcp://${brokers[broker].namesrv}` }, { timeout: 30_000 });
    await create(client, file, "node-");
    const results = await take(client, file, "node-");
    assert.deepEqual(file.steps.map(({ line }, at) => [line, results[at]]), wanted);
    await client.close();
  });

  test(`in a page, over ${broker}`, async (t) => {
    const browser = await launchEngine();
    t.after(() => browser.close());
    const page = await (await browser.newContext()).newPage();
    await page.goto(files.address);
    const address = brokers[broker === "apache" ? "gateway" : broker].playground;
    const results = await page.evaluate(async ([address, text]) => {
      const [{ connect }, { create, parse, take }] = await Promise.all([import("/index.js"), import("/steps.mjs")]);
      const [client, file] = [await connect(address, { timeout: 30_000 }), parse(text)];
      await create(client, file, "page-");
      return take(client, file, "page-");
    }, [address, text]);
    assert.deepEqual(file.steps.map(({ line }, at) => [line, results[at]]), wanted);
  });
}

// Java's client pops only where the broker is told so, which no step of the scenarios does.
for (const broker of ["skylark", "apache"]) {
  test(`messages are popped, come again and are buried, over ${broker}`, async () => {
    const client = await connectHere({ playground: `tcp://${brokers[broker].namesrv}` }, { timeout: 30_000 });
    await client.admin.createTopic("popped", { readQueues: 4, writeQueues: 4 });
    for (const body of ["good", "bad"]) await client.producer().send({ topic: "popped", body });
    const consumer = client.consumer("popped", { group: "poppers", allocate: "pop", from: "first", retries: 1 });
    const seen = [];
    while (seen.length < 3) {
      const { value: message } = await consumer.next();
      seen.push(`${message.text()} ${message.topic} ${message.reconsumeTimes}`);
      if (message.text() === "bad") message.nack({ delay: 1_000 });
    }
    assert.deepEqual(seen.sort(), ["bad popped 0", "bad popped 1", "good popped 0"]);
    const dead = client.consumer("%DLQ%poppers", { group: "undertakers", from: "first" });
    assert.equal((await dead.next()).value.text(), "bad");
    await client.close();
  });
}

test("a worker runs and retries jobs on Apache's broker, and warns once", async (t) => {
  const warn = t.mock.method(console, "warn", () => undefined);
  const client = await connectHere({ playground: `tcp://${brokers.apache.namesrv}` }, { timeout: 30_000 });
  t.after(() => client.close());
  await client.admin.createTopic("jobs", { readQueues: 2, writeQueues: 2 });
  const [producer, done] = [client.producer({ timeout: 30_000 }), new Set()];
  for (let n = 0; n < 100; n++) await producer.send({ topic: "jobs", body: `${n}` });
  client.worker("jobs", (job) => {
    if (job.text() === "7" && job.reconsumeTimes === 0) throw new Error("declined");
    done.add(job.text());
  }, { group: "workers", concurrency: 50, backoff: () => 1000, failed: () => undefined });
  await waitFor("all jobs", () => done.size === 100, 120_000);
  assert.equal(warn.mock.calls.filter((call) => call.arguments[0].includes("without leases")).length, 1);
});
