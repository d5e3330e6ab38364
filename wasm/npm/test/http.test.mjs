// The timing and the argument checks of `skylark-mq/http`. tests/browser/http-client.test.mjs tests the client against a server.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { folder as built } from "./package.mjs";

const { createClient, receive } = await import(new URL("http/index.js", built));

test("a send without a response is repeated with the same key before its time limit", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const keys = [];
  t.mock.method(globalThis, "fetch", async (_, { headers, signal }) => {
    if (keys.push(headers.get("idempotency-key")) > 1) return Response.json({ messageId: "1" });
    return new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
  });
  const sent = createClient("http://127.0.0.1").send("t", "x");
  for (let second = 0; second < 40 && keys.length < 2; second++) {
    await setImmediate();
    t.mock.timers.tick(1000);
  }
  assert.deepEqual([await sent, keys], [{ messageId: "1" }, [keys[0], keys[0]]]);
});

test("a long poll does not use up the time limit", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const fetch = t.mock.fn(() => new Promise((resolve) => setTimeout(resolve, 60_000, Response.json({ messages: [] }))));
  const jobs = receive(createClient("http://127.0.0.1", { fetch }), "t", { group: "g", waitMs: 60_000 });
  for (const ms of [59_000, 1000]) {
    await setImmediate();
    t.mock.timers.tick(ms);
  }
  assert.deepEqual([await jobs, fetch.mock.callCount()], [[], 1]);
});

test("a secret key never leaves the host without TLS, and a redirect loop ends", async (t) => {
  const keys = { accessKey: "a", secretKey: "s" };
  assert.throws(() => createClient("http://127.0.0.1.test", keys), /would expose the secret key/);
  for (const [location, calls] of Object.entries({ "http://b.test/": 1, "https://b.test/": 5 })) {
    const fetch = t.mock.fn(() => Response.json({ error: "moved" }, { status: 307, headers: { location } }));
    await assert.rejects(createClient("https://a.test", { ...keys, fetch }).send("t", "x"), { code: "moved" });
    assert.equal(fetch.mock.callCount(), calls);
  }
});

test("invalid credentials and worker arguments are refused with a remedy", async () => {
  for (const options of [{ accessKey: "a" }, { secretKey: "s" }, { accessKey: "a", secretKey: "s", token: "t" }]) {
    assert.throws(() => createClient("http://127.0.0.1", options), /either a token, or accessKey and secretKey/);
  }
  const client = createClient("http://127.0.0.1", { fetch: () => Response.json({ messages: [{ receipt: "r" }] }) });
  await assert.rejects(receive("t", { group: "g" }), /result of createClient/);
  await assert.rejects(receive(client, "t"), /invalid group undefined/);
  await assert.rejects(receive(client, "t/lite", { group: "g" }), /invalid topic/);
  await assert.rejects(receive(client, "t", { group: "g", lease: 1 }), /unknown option lease; .*leaseMs/);
  await assert.rejects(receive(client, "t", { group: "g", waitMs: Infinity }), RangeError);
  const [job] = await receive(client, "t", { group: "g" });
  await assert.rejects(job.fail(new Error("x")), /fail\(\{ error \}\)/);
});
