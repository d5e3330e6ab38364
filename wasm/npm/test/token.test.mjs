// The checks of the `token` option, which run before the client opens a connection.

import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "./package.mjs";

class UnusedWebSocket {
  constructor() {
    assert.fail("the client must not connect without a token");
  }
}

const open = (options) => connect("ws://127.0.0.1:1/ws", { WebSocket: UnusedWebSocket, ...options });
const jwtOf = (claims) => `eyJhbGciOiJIUzI1NiJ9.${Buffer.from(JSON.stringify(claims)).toString("base64url")}.c2ln`;
const jwt = jwtOf({ sub: "ann" });

test("a value that is not a JWT is described and never quoted", async () => {
  const cases = [
    ["<!doctype html><h1>502</h1>", /an HTML page/],
    [JSON.stringify({ token: jwt }), /JSON; parse it/],
    [`Bearer ${jwt}`, /remove "Bearer "/],
    [new Response(jwt), /response\.text\(\)/],
    [" \n", /an empty string/],
    ["eyJ0123456789abcdef", /access token belongs in the URL/],
    ["eyJ.eyJ.eyJ", /not a JSON object/],
    [jwtOf({ name: "ann" }), /without a sub claim/],
    [jwtOf({ sub: "ann", padding: "x".repeat(16_384) }), /within 16384 bytes/],
  ];
  for (const [value, expected] of cases) {
    const [direct, provided] = await Promise.all([value, () => value].map((token) => open({ token }).catch((e) => e)));
    assert.deepEqual([direct.name, provided.codeName, provided.retryable], ["UsageError", "TOKEN", true]);
    for (const { message } of [direct, provided]) {
      assert.match(message, expected);
      assert.doesNotMatch(message, /eyJ|502/);
    }
  }
});

test("the error of a token function is the cause, and its text loses any token", async () => {
  const cause = new Error(`cannot renew ${jwt} today`);
  const message = "the token provider failed: cannot renew ... today";
  await assert.rejects(open({ token: () => Promise.reject(cause) }), { codeName: "TOKEN", message, cause });
});

test("a token function that hangs ends with a timeout, or when the signal aborts", async (t) => {
  const controller = new AbortController();
  const abortAndHang = () => new Promise(() => queueMicrotask(() => controller.abort("left")));
  await assert.rejects(open({ token: abortAndHang, signal: controller.signal }), (reason) => reason === "left");

  t.mock.timers.enable({ apis: ["setTimeout"] });
  const waitAndHang = () => new Promise(() => queueMicrotask(() => t.mock.timers.tick(10_000)));
  await assert.rejects(open({ token: waitAndHang }), { codeName: "TOKEN", message: /no token within 10 s/ });
});

test("a token cannot be combined with an access key or a tab cluster", async () => {
  await assert.rejects(open({ token: jwt, accessKey: "a", secretKey: "s" }), /both token and accessKey/);
  await assert.rejects(connect({ postMessage() {} }, { token: jwt }), /tab cluster does not verify tokens/);
});
