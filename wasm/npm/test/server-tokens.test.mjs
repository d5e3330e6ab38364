// The signature checks of `skylark-mq/server` and `skylark-mq/cloudflare`, with the native broker's golden tokens.

import assert from "node:assert/strict";
import { createHmac, generateKeyPairSync, sign as signWith } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { test } from "node:test";
import { folder } from "./package.mjs";

const { TokenVerifier } = await import(new URL("server/tokens.js", folder));

const golden = (name) => readFileSync(new URL(`../../../tests/golden/${name}`, import.meta.url), "utf8");
const [TOKENS, JWKS] = [golden("tokens.txt").trim().split("\n"), JSON.parse(golden("jwks.json"))];
const SECRET = "0123456789abcdef0123456789abcdef";
const NOW = 1_700_000_000;
const OPTIONS = {
  secret: SECRET,
  jwks: JWKS,
  issuer: "https://id.example",
  audience: "mq",
  policies: [{ resource: "Topic:orders", actions: ["Pub"] }],
};

/** Signs valid claims, modified by `changes`, with HMAC-SHA256 whatever the header says. */
function sign(changes, header = { alg: "HS256" }, key = SECRET) {
  const claims = { sub: "alice", iss: OPTIONS.issuer, aud: "mq", exp: NOW + 600, ...changes };
  const signed = [header, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${createHmac("sha256", key).update(signed).digest("base64url")}`;
}

function setClock(t) {
  const clock = { seconds: NOW };
  t.mock.method(Date, "now", () => clock.seconds * 1000);
  return clock;
}

test("the golden tokens are accepted", async () => {
  const verifier = await TokenVerifier.open(OPTIONS);
  for (const token of TOKENS) assert.equal(JSON.parse((await verifier.verify(token)).claims).sub, "alice");
});

test("forged tokens are refused without being quoted", async () => {
  const [verifier, keysOnly] = await Promise.all(
    [{}, { secret: undefined }].map((changes) => TokenVerifier.open({ ...OPTIONS, ...changes })),
  );
  const publicKey = Buffer.from(JWKS.keys.find((key) => key.n).n, "base64url");
  const ownKey = { kty: "oct", k: Buffer.from("other").toString("base64url") };
  for (const [token, reason, by = verifier] of [
    ...["none", "HS384", "PS256", "toString"].map((alg) => [sign({}, { alg }), /not a JWT/]),
    [sign({}).replace(/[^.]*$/, ""), /not a JWT/],
    [sign({}, { alg: "HS256", crit: ["x"] }), /not a JWT/],
    [sign({}, { alg: "HS256", kid: "rsa" }, publicKey), /signature is wrong/],
    [sign({}, { alg: "HS256", kid: "rsa" }, publicKey), /no tokens.secret/, keysOnly],
    [sign({}, { alg: "HS256", jwk: ownKey }, "other"), /signature is wrong/],
    [sign({}, { alg: "RS256", kid: "rsa" }), /signature is wrong/],
    [sign({}, { alg: "RS256", kid: "ec" }), /no key in tokens.jwks/],
    [sign({ padding: "x".repeat(16_384) }), /the limit is 16384/],
  ]) {
    const refusal = await by.verify(token);
    assert.match(refusal, reason);
    assert.ok(token.split(".").every((part) => part === "" || !refusal.includes(part)));
  }
});

test("a key set is reloaded at a bounded rate, and its old keys serve while it is unavailable", async (t) => {
  const clock = setClock(t);
  const warn = t.mock.method(console, "warn", () => undefined);
  const source = { status: 200, keys: JWKS.keys.filter((key) => key.kid === "rsa"), requests: 0 };
  const server = createServer((_, response) => {
    source.requests++;
    response.writeHead(source.status, { Location: "/", Connection: "close" }).end(JSON.stringify(source));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const verifier = await TokenVerifier.open({ ...OPTIONS, jwks: `http://127.0.0.1:${server.address().port}/` });
  const [, rsa, ec] = TOKENS;
  const check = async (...tokens) => {
    const results = await Promise.all(tokens.map((token) => verifier.verify(token)));
    return [...results.map((result) => typeof result === "object"), source.requests];
  };

  assert.deepEqual(await check(rsa, ec, ec), [true, false, false, 1]);
  source.keys = JWKS.keys;
  assert.deepEqual(await check(ec), [false, 1]);
  clock.seconds += 10;
  assert.deepEqual(await check(ec), [true, 2]);
  [clock.seconds, source.status] = [clock.seconds + 300, 302];
  assert.deepEqual(await check(rsa, sign({}, { alg: "RS256", kid: "new" })), [true, false, 3]);
  assert.match(warn.mock.calls[0].arguments[0], /redirects are not followed/);
  [clock.seconds, source.status, source.keys] = [clock.seconds + 300, 200, JWKS.keys.filter((key) => key.kid === "ec")];
  await verifier.verify(sign({}, { alg: "RS256", kid: "new" }));
  assert.match(await verifier.verify(rsa), /no key in tokens.jwks/);

  // A key without an ID must not hide its successor.
  for (const kid of [undefined, "new"]) {
    const { publicKey, privateKey } = generateKeyPairSync("ed25519");
    [clock.seconds, source.keys] = [clock.seconds + 10, [{ ...publicKey.export({ format: "jwk" }), kid }]];
    const signed = sign({}, { alg: "Ed25519", kid }).replace(/\.[^.]*$/, "");
    const [isAccepted] = await check(
      `${signed}.${signWith(null, Buffer.from(signed), privateKey).toString("base64url")}`,
    );
    assert.ok(isAccepted);
  }
});

test("unsafe or misspelled token options are refused", async () => {
  const [policy] = OPTIONS.policies;
  for (const [changes, message] of [
    [{ secret: undefined, jwks: undefined }, /a secret or a jwks/],
    [{ issuer: undefined }, /tokens.issuer/],
    [{ secret: "short" }, /at least 32 bytes/],
    [{ jwks: "http://id.example/keys" }, /use https/],
    [{ jwks: "keys.json" }, /pass its parsed JSON/],
    [
      { jwks: { keys: [{ kty: "oct", k: "AAAA" }, { kty: "RSA", n: "AQAB", e: "AQAB" }, null] } },
      /no public signing key/,
    ],
    [{ jwks: { a1: "-----BEGIN CERTIFICATE-----" } }, /for Firebase/],
    [{ isuer: "x" }, /got "isuer"/],
    [{ policies: [] }, /tokens.policies/],
    [{ policies: [{ ...policy, effect: "Deny" }] }, /got "effect"/],
    [{ policies: [policy, policy] }, /each resource once/],
  ]) {
    await assert.rejects(TokenVerifier.open({ ...OPTIONS, ...changes }), { name: "UsageError", message });
  }
});
