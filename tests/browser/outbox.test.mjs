// The outbox of the npm package in a browser: what is sent without a network arrives later, whatever happens to the tabs.

import assert from "node:assert/strict";
import { once } from "node:events";
import { connect as dial, createServer } from "node:net";
import { after, test } from "node:test";
import { readAll } from "./outbox-network.mjs";
import { chromiumTest, connectHere, packageStage, RELEASE_TIER, startServer, waitFor } from "./support.mjs";

const { files, browser } = await packageStage();
const server = await startServer("--origin", new URL(files.address).origin);
after(() => server.stop());

/** The network between pages and the server: while it is off, nobody answers. */
async function network() {
  const net = { on: false, close: () => undefined };
  const sockets = new Set();
  const ways = [server.namesrv, server.broker].map(async (to) => {
    const [host, port] = [to.slice(0, to.lastIndexOf(":")), Number(to.slice(to.lastIndexOf(":") + 1))];
    const way = createServer((socket) => {
      if (!net.on) return void socket.destroy();
      const other = dial(port, host);
      socket.pipe(other).pipe(socket);
      for (const end of [socket, other]) {
        sockets.add(end);
        end.on("error", () => undefined).on("close", () => (sockets.delete(end), socket.destroy(), other.destroy()));
      }
    });
    await once(way.listen(0, "127.0.0.1"), "listening");
    return way;
  });
  const open = await Promise.all(ways);
  net.addresses = open.map((way) => `ws://127.0.0.1:${way.address().port}/ws?token=${server.token}`);
  net.close = () => {
    sockets.forEach((socket) => socket.destroy());
    open.forEach((way) => way.close());
  };
  return net;
}

/** A page with a client that has an outbox. */
async function tab(context, net, outbox = true) {
  const page = await context.newPage();
  await page.goto(files.address);
  await page.evaluate(async ([[namesrv, broker], outbox]) => {
    const { connect } = await import("/index.js");
    globalThis.events = [];
    globalThis.client = await connect(namesrv, { outbox, resolve: () => broker, on: (event) => events.push(event) });
    globalThis.producer = client.producer();
  }, [net.addresses, outbox]);
  return page;
}

test("a message that is sent without a network is kept, and stored when there is one", async (test) => {
  const [net, context] = [await network(), await browser.newContext()];
  test.after(() => (net.close(), context.close()));
  const [first, second] = [await tab(context, net, { max: 3 }), await tab(context, net, { max: 3 })];
  await first.evaluate(() => producer.send({ topic: "kept", body: "1" }, { until: "kept" }));
  const stored = second.evaluate(() => producer.send({ topic: "kept", body: "2" }).then(({ status }) => status));
  await second.evaluate(() => producer.send({ topic: "kept", body: "3" }, { until: "kept" }));
  await waitFor("both tabs to see three", () => first.evaluate(() => client.outbox.size === 3 && client.outbox.oldest instanceof Date));
  const full = await second.evaluate(() => producer.send({ topic: "kept", body: "4" }).catch(({ codeName, message }) => `${codeName} ${message}`));
  assert.match(full, /^OUTBOX_FULL .*outbox is full \(3 messages\)/);
  await waitFor("a word about it", () => first.evaluate(() => events.some(({ kind, error }) => kind === "unsent" && error.message !== "")));
  net.on = true;
  assert.equal(await stored, "SEND_OK", "the other tab has sent it");
  const isEmpty = () => client.outbox.size === 0 && client.outbox.oldest === undefined;
  await waitFor("an empty outbox", () => second.evaluate(isEmpty));
  const large = () => producer.send({ topic: "kept", body: new Uint8Array(5 << 20) }, { until: "kept" }).catch(({ name }) => name);
  assert.equal(await second.evaluate(large), "UsageError", "the client can never send it");
  // Only the broker knows that this delay is too long.
  await second.evaluate(() => producer.send({ topic: "kept", body: "late", keys: "far", deliverAt: new Date(Date.now() + 1e11) }, { until: "kept" }));
  const refused = await waitFor("the refusal", () => first.evaluate(() => events.find(({ kind }) => kind === "refused")));
  assert.deepEqual([refused.message.keys, refused.message.topic], [["far"], "kept"]);
  await waitFor("an empty outbox", () => second.evaluate(isEmpty));
  const listRefused = async () => (await client.outbox.list()).map(({ id, message }) => [id, message.keys]);
  assert.deepEqual(await second.evaluate(listRefused), [[refused.id, ["far"]]]);
  await second.evaluate((id) => client.outbox.discard(id), refused.id);
  assert.deepEqual(await first.evaluate(listRefused), []);
});

test("messages of tabs that are killed repeatedly arrive once, in order for each key", async (test) => {
  const [net, context, here] = [await network(), await browser.newContext(), await connectHere(server)];
  test.after(() => (net.close(), context.close(), here.close()));
  await here.admin.createTopic("orders", { readQueues: 4, writeQueues: 4 });
  const kept = new Set();
  const [TABS, LIVES, COUNT] = RELEASE_TIER ? [5, 5, 40] : [2, 3, 40];
  const live = async (tabNumber) => {
    for (let life = 0; life < LIVES; life++) {
      const page = await tab(context, net);
      // The network comes when half is done.
      if (life > LIVES / 2) net.on = true;
      const sending = page.evaluate(async ([key, from, count]) => {
        const saved = [];
        for (let n = from; n < from + count; n += 5) {
          const bodies = Array.from({ length: 5 }, (_, i) => `${key} ${n + i}`);
          await Promise.all(bodies.map((body) => producer.send({ topic: "orders", body }, { by: key, until: "kept" })));
          saved.push(...bodies);
        }
        return saved;
      }, [`tab-${tabNumber}`, life * COUNT, COUNT]);
      for (const body of await sending) kept.add(body);
      // The last ones of a tab are on their way when it ends.
      if (life < LIVES - 1) await page.close();
    }
  };
  await Promise.all(Array.from({ length: TABS }, (_, n) => live(n)));
  assert.equal(kept.size, TABS * LIVES * COUNT);

  const page = await tab(context, net);
  await waitFor("an empty outbox", () => page.evaluate(() => client.outbox.size === 0), 60_000);
  const bodies = (await readAll(here, "orders")).map((message) => message.text());
  for (let n = 0; n < TABS; n++) {
    const expected = Array.from({ length: LIVES * COUNT }, (_, index) => `tab-${n} ${index}`);
    assert.deepEqual(bodies.filter((body) => body.startsWith(`tab-${n} `)), expected);
  }
});

chromiumTest("the example of a chat shows what was said", async () => {
  const page = await browser.newPage();
  await page.goto(`${files.address}chat.html?server=ws://${server.namesrv}/ws?token=${server.token}`);
  // Until the client has connected, submitting the form would reload the page.
  await page.waitForFunction(() => document.querySelector("form").onsubmit !== null);
  await page.getByLabel("Message").fill("hello");
  await page.getByRole("button").click();
  await page.locator("li").filter({ hasText: /\d:\d\d.* hello$/ }).waitFor();
  assert.equal(await page.getByLabel("Message").inputValue(), "");
  await page.close();
});
