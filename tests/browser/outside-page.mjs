// The browser client of tests/tests/outside.rs: `node outside-page.mjs HOST:PORT USER SECRET`. For each line of input, the page
// sends messages, waits until it has consumed them, and prints the brokers that stored them.

import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { chromium } from "playwright-core";
import { CHROMIUM_OPTIONS } from "./engines/index.mjs";

const target = resolve(import.meta.dirname, "../..", process.env.CARGO_TARGET_DIR ?? "target");
const [door, accessKey, secretKey] = process.argv.slice(2);
const args = CHROMIUM_OPTIONS.args.map((arg) => arg.replace("EXCLUDE localhost", "$&, EXCLUDE *.test"));
const browser = await chromium.launch({ ...CHROMIUM_OPTIONS, args });
const page = await browser.newPage({ ignoreHTTPSErrors: true });
await page.route("**/package/**", (route) =>
  route.fulfill({ path: join(target, "npm/skylark-mq", route.request().url().split("/package/")[1]) }),
);
await page.goto(`https://${door}/livez`);
const runRound = await page.evaluateHandle(
  async (credentials) => {
    const { connect } = await import("/package/index.js");
    const client = await connect(`wss://${location.host}/ws`, { ...credentials, timeout: 20_000 });
    const [producer, consumer] = [client.producer(), client.consumer("page", { group: "page", from: "first" })];
    return async (round) => {
      const [missing, brokers] = [new Set(), new Set()];
      while (brokers.size < 2) {
        const body = `${round} ${missing.size}`;
        brokers.add((await producer.send({ topic: "page", body })).queue.broker);
        missing.add(body);
      }
      while (missing.size > 0) missing.delete(new TextDecoder().decode((await consumer.next()).value.body));
      return [...brokers].sort().join();
    };
  },
  { accessKey, secretKey },
);
for await (const round of createInterface({ input: process.stdin })) {
  console.log(await runRound.evaluate((run, name) => run(name), round));
}
await browser.close();
