// The timing of `skylark-mq/http`. tests/browser/http-client.test.mjs tests the client against a server.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { folder as built } from "./package.mjs";

const { createClient } = await import(new URL("http/index.js", built));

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
