// The npm package with tokens and lite topics, against a server and in a browser.

import assert from "node:assert/strict";
import { after, mock, test } from "node:test";
import { inspect } from "node:util";
import { issueToken } from "../../examples/private-chat/tokens.mjs";
import { packageStage, waitFor } from "./support.mjs";
import { startTokenServer } from "./token-support.mjs";

const { liteName } = await import("../../target/npm/skylark-mq/index.js");
const { files, browser } = await packageStage();
const server = await startTokenServer("--origin", new URL(files.address).origin);
const sender = await server.connect({ token: server.token("sender") });
after(async () => {
  await sender.close();
  await server.stop();
});
const warnings = [];
mock.method(console, "warn", (text) => warnings.push(text));

const send = (lite, body) => sender.producer().send({ topic: "inbox", lite, body });

/** Connects for the duration of the test, and collects the messages of a lite topic. */
async function openInbox(t, token, lite) {
  const [messages, events] = [[], []];
  const client = await server.connect({ token, on: (event) => events.push(event) });
  t.after(() => client.close({ timeout: 0 }));
  const reader = client.consumer("inbox", { lite: lite ?? client.subject, broadcast: true, from: "first" });
  void reader.run((message) => messages.push(message));
  const texts = () => messages.map((message) => message.text());
  const received = (text) => waitFor(`the message "${text}"`, () => texts().includes(text));
  return { client, reader, messages, events, texts, received };
}

test("a user reads their own lite topic and no other, and sees who sent each message", async (t) => {
  const user = "auth0|ann@example.org";
  const own = await openInbox(t, server.token(user));
  assert.equal(own.client.subject, await liteName(user));
  const other = await openInbox(t, server.token("eve"), own.client.subject);
  await own.client.producer().send({ topic: "inbox", lite: own.client.subject, body: "private" });
  await own.received("private");
  assert.deepEqual([own.messages[0].subject, own.messages[0].lite], [user, own.client.subject]);
  assert.equal((await waitFor("the refusal", () => other.reader.trouble)).codeName, "NO_PERMISSION");
  assert.deepEqual(other.messages, []);
});

test("connect reports why a server refuses a token, without the token", async () => {
  const cases = [
    [server.token("ann", -60), /expired/],
    [issueToken("ann", "another secret", 60), /signature/],
  ];
  for (const [token, message] of cases) {
    const error = await server.connect({ token }).catch((error) => error);
    assert.match(error.message, message);
    assert.equal(error.codeName, "TOKEN");
    assert.doesNotMatch(inspect(error), /eyJ/);
  }
});

test("delivery stops when the token expires without a renewal, and resumes with a new one", async (t) => {
  let user = "bob";
  const inbox = await openInbox(t, () => server.token(user, 1));
  await inbox.reader.ready;
  user = "mallory";
  await waitFor("the token's error", () => inbox.reader.trouble?.message.includes("another user's token"));
  await send("bob", "while signed out");
  assert.deepEqual([inbox.reader.trouble.codeName, inbox.texts()], ["TOKEN", []]);
  user = "bob";
  await inbox.received("while signed out");
  assert.ok(warnings.some((text) => text.includes("another user's token")));
  assert.doesNotMatch(inspect([inbox.events, warnings], { depth: null }), /eyJ/);
});

test("a reader and a lite group continue after the broker restarts", async (t) => {
  const inbox = await openInbox(t, server.token("carol"));
  const admin = await server.connect(server.admin);
  t.after(() => admin.close());
  const processed = new Set();
  void admin.consumer("inbox", { group: "audit", lite: ["carol"] }).run((message) => processed.add(message.text()));
  await send("carol", "before");
  await inbox.received("before");
  await server.restart();
  await waitFor("the sender's connection", () => send("warm-up", "x").catch(() => false));
  await send("carol", "after");
  await inbox.received("after");
  await waitFor("the group's progress", () => processed.has("after"));
  assert.deepEqual(inbox.texts(), ["before", "after"]);
  assert.deepEqual([...processed], ["before", "after"]);
});

test("an outbox sends its messages in order, and only under their own user's token", async (t) => {
  const inbox = await openInbox(t, server.token("dave"));
  const page = await openPage(t);
  const tokens = { expired: server.token("ann", -60), ann: server.token("ann"), bob: server.token("bob") };
  const sizes = await page.evaluate(
    async ({ url, tokens }) => {
      const { connect } = await import("/index.js");
      const message = (body) => ({ topic: "inbox", lite: "dave", body });
      // Ann starts with an expired token, and then Bob signs in.
      let calls = 0;
      const token = () => (++calls === 1 ? tokens.expired : tokens.bob);
      const refused = new Promise((resolve) => {
        console.warn = (text) => text.includes("another user's token") && resolve();
      });
      const ann = await connect(url, { token, outbox: true });
      for (const body of ["ann 1", "ann 2"]) await ann.producer().send(message(body), { until: "kept" });
      await refused;
      await ann.close({ timeout: 0 });

      const bob = await connect(url, { token: tokens.bob, outbox: true, timeout: 20_000 });
      const sizes = { bob: bob.outbox.size };
      await bob.producer().send(message("bob"));
      const again = await connect(url, { token: tokens.ann, outbox: true, timeout: 20_000 });
      return { ...sizes, [again.subject]: again.outbox.size };
    },
    { url: server.url, tokens },
  );
  assert.deepEqual(sizes, { bob: 0, ann: 2 });
  await inbox.received("ann 2");
  const sent = inbox.messages.map((message) => `${message.subject}: ${message.text()}`);
  assert.deepEqual(sent, ["bob: bob", "ann: ann 1", "ann: ann 2"]);
  assert.ok(
    inbox.messages.every(({ properties }) => "__LANE_ENTRY" in properties),
    "Pub on the lite topic is enough for a lane",
  );
});

test("a page with a token needs only the NameServer's port", async (t) => {
  const page = await openPage(t);
  const roundTrip = async ({ url, token }) => {
    const { connect } = await import("/index.js");
    const client = await connect(`${url}?gateway`, { token, timeout: 20_000 });
    const lite = client.subject;
    await client.producer().send({ topic: "inbox", lite, body: "relayed" });
    return (await client.consumer("inbox", { lite, broadcast: true, from: "first" }).next()).value.text();
  };
  assert.equal(await page.evaluate(roundTrip, { url: server.url, token: server.token("frank") }), "relayed");
});

test("the lite topics of a tab cluster survive a reload", async (t) => {
  const page = await openPage(t);
  const sendAndRead = async (round) => {
    const { startTabCluster } = await import("/tab.js");
    const client = await (await startTabCluster()).connect({ timeout: 20_000 });
    for (const lite of ["ann", "bob"]) await client.producer().send({ topic: "inbox", lite, body: `${lite} ${round}` });
    const seen = [];
    for await (const message of client.consumer("inbox", { lite: "bob", broadcast: true, from: "first" })) {
      seen.push(`${message.offset}: ${message.text()}`);
      if (message.text() === `bob ${round}`) break;
    }
    return seen;
  };
  assert.deepEqual(await page.evaluate(sendAndRead, 1), ["0: bob 1"]);
  await page.reload();
  assert.deepEqual(await page.evaluate(sendAndRead, 2), ["0: bob 1", "1: bob 2"]);
});

async function openPage(t) {
  const context = await browser.newContext();
  t.after(() => context.close());
  const page = await context.newPage();
  await page.goto(files.address);
  return page;
}
