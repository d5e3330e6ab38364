// The main client through a user's session: starting, renewing tokens, outages and signing out.

import assert from "node:assert/strict";
import { createHmac, randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, mock, test } from "node:test";
import { folder, packageStage, startServerIn, waitFor } from "./support.mjs";

const { connect, liteName } = await import("../../target/npm/skylark-mq/index.js");
const { openCommands } = await import("../../target/npm/skylark-mq/commands.js");
const { files, browser } = await packageStage();
const [home, secret] = [folder(), randomUUID()];
const config = join(home.path, "skylark.conf");
writeFileSync(
  config,
  `authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"${secret}"}
tokenSecret=${secret}
tokenRole=web
tokenSubjectClaims=app.org.id,sub`,
);
const start = ({ namesrv = "127.0.0.1:0", broker = "127.0.0.1:0" }) =>
  startServerIn(home, namesrv, broker, "--config", config, "--origin", new URL(files.address).origin);
let server = await start({});
after(() => server.stop());
const url = `ws://${server.namesrv}/ws`;
const { operator } = await openCommands(url, { accessKey: "admin", secretKey: secret, timeout: 20_000 });
await operator.createUser("web", { password: randomUUID() });
await operator.grant("web", [`Topic:rooms/\${grant}`, "Topic:rooms/lobby"], ["Pub", "Sub"]);
await operator.applyTopic(await operator.planTopic("rooms", {}, { create: true }));
const warnings = [];
mock.method(console, "warn", (text) => warnings.push(text));

/** @param {string} sub */
function issue(sub, { seconds = 600, org = "acme", ...others } = {}) {
  const iat = Math.floor(Date.now() / 1000);
  const claims = { sub, "app.org": { id: org }, iat, exp: iat + seconds, ...others };
  const signed = [{ alg: "HS256" }, claims]
    .map((it) => Buffer.from(JSON.stringify(it)).toString("base64url"))
    .join(".");
  return `${signed}.${createHmac("sha256", secret).update(signed).digest("base64url")}`;
}

/**
 * Connects for the duration of the test, and starts a reader.
 *
 * @param {import("node:test").TestContext} t
 * @param {import("skylark-mq").TokenProvider} token
 */
async function read(t, token, lite = "lobby") {
  const errors = [];
  const client = await connect(url, { token, timeout: 20_000, on: ({ error }) => error && errors.push(error) });
  t.after(() => client.close({ timeout: 0 }));
  const reader = client.consumer("rooms", { lite, broadcast: true });
  await reader.ready;
  const roundTrip = async () => {
    const { messageId } = await client.producer({ retries: 0 }).send({ topic: "rooms", lite, body: "x" });
    assert.equal((await reader.next()).value.messageId, messageId);
  };
  return { client, reader, errors, roundTrip };
}

test("refreshToken applies new grants, and rejects if the token is refused", async (t) => {
  const member = { skylark: { read: ["rooms/a"], write: ["rooms/a"] }, padding: "x".repeat(11_000) };
  let claims = member;
  const { client, roundTrip } = await read(t, () => issue("ann", claims), "a");
  assert.equal(client.subject, await liteName("acme/ann"));
  const seen = [];
  await client.consumer("rooms", { lite: "a", broadcast: true, trouble: (error) => seen.push(error?.codeName) }).ready;
  claims = {};
  await client.refreshToken();
  await assert.rejects(roundTrip(), { codeName: "NO_PERMISSION" });
  await waitFor("the refusal", () => seen.length > 0);
  claims = member;
  await Promise.all([client.refreshToken(), client.refreshToken()]);
  await roundTrip();
  await waitFor("the recovery", () => seen.length > 1);
  assert.deepEqual(seen, ["NO_PERMISSION", undefined]);
  claims = { seconds: -600 };
  await assert.rejects(client.refreshToken(), { codeName: "TOKEN", message: /expired/ });
});

test("paging through the history stays within a connection's limit on reads", async (t) => {
  const { history } = await import("../../target/npm/skylark-mq/history/index.js");
  const { client, roundTrip } = await read(t, () => issue("hal"));
  await roundTrip();
  const options = { lite: "lobby", signal: AbortSignal.timeout(20_000) };
  for (let call = 0; call < 70; call++) assert.equal((await history(client, "rooms", options)).messages.length, 1);
  await assert.rejects(history(client, "rooms", { lite: "a" }), { codeName: "NO_PERMISSION" });
});

test("a client that an operator has disconnected continues with a new token", async (t) => {
  const token = t.mock.fn(() => issue("bob"));
  const { reader, errors, roundTrip } = await read(t, token);
  await operator.disconnectSubject("web", "acme/bob");
  await waitFor("the recovery", () => errors.length > 0 && reader.trouble === undefined);
  await roundTrip();
  assert.ok(token.mock.callCount() > 1);
  assert.ok(
    errors.every(({ codeName }) => codeName !== "NO_PERMISSION"),
    String(errors),
  );
});

test("an expired token is reported as TOKEN, and signing out closes the client", async (t) => {
  let token = issue("carol", { seconds: 3 });
  const { client, reader, errors } = await read(t, () => token);
  assert.equal((await waitFor("the expiry", () => errors[0])).codeName, "TOKEN");
  token = null;
  await waitFor("the client to close", () => client.state === "closed");
  assert.equal((await reader.next()).done, true);
});

test("refreshToken closes the client of a signed-out user, and connect does not wait for one", async (t) => {
  let token = issue("dave");
  const { client } = await read(t, () => token);
  token = null;
  await assert.rejects(connect(url, { token: () => token, wait: true }), { message: /signed out/, retryable: false });
  await client.refreshToken();
  assert.equal(client.state, "closed");
});

test("tenants have separate outboxes, and erase deletes only its own", async (t) => {
  const context = await browser.newContext();
  t.after(() => context.close());
  const page = await context.newPage();
  await page.goto(files.address);
  const run = async ({ url, tokens }) => {
    const { connect } = await import("/index.js");
    const open = (token) => connect(url, { token, timeout: 20_000, outbox: { subjectClaims: "app.org.id,sub" } });
    const pending = [{ topic: "missing", body: "x" }, { until: "kept" }];
    const first = await open(tokens[0]);
    await first.producer().send({ topic: "rooms", lite: "lobby", body: "x" });
    await first.producer().send(...pending);
    const second = await open(tokens[1]);
    const sizes = [second.outbox.size];
    await second.producer().send(...pending);
    await first.outbox.erase();
    const databases = (await indexedDB.databases()).map(({ name }) => name).join();
    for (const token of tokens) sizes.push((await open(token)).outbox.size);
    const misconfigured = await connect(url, { token: tokens[0], timeout: 20_000, outbox: true });
    const refusal = await misconfigured.admin.route("rooms").catch(String);
    return { subject: first.subject, state: first.state, sizes, databases, refusal };
  };
  const { databases, refusal, ...result } = await page.evaluate(run, {
    url,
    tokens: [issue("eve"), issue("eve", { org: "other" })],
  });
  assert.deepEqual(result, { subject: await liteName("acme/eve"), state: "closed", sizes: [0, 0, 1] });
  assert.doesNotMatch(databases, /acme/);
  assert.match(refusal, /set outbox.subjectClaims/);
});

test("a server is away and returns", async (t) => {
  const token = () => issue("fay");
  const { errors } = await read(t, token);
  await server.kill();
  await t.test("a lost connection does not blame the token or the origin", async () => {
    assert.doesNotMatch((await waitFor("the error", () => errors[0])).message, /token|origin/);
  });
  await t.test("connect waits for it, or for its signal", async () => {
    await assert.rejects(connect(url, { token, wait: true, signal: AbortSignal.timeout(50) }), {
      name: "TimeoutError",
    });
    const waiting = connect(url, {
      token: t.mock.fn(token, () => assert.fail("no backend"), { times: 1 }),
      wait: true,
    });
    await waitFor("a warning", () => warnings.some((text) => text.endsWith("no backend; retrying")));
    server = await start(server);
    await (await waiting).close();
  });
});
