// `message.json()` parses a body, or names the message that is not JSON.

import assert from "node:assert/strict";
import { test } from "node:test";
import { startTabCluster, take } from "./package.mjs";

test("json() parses the body, and its error names the message", async (t) => {
  const cluster = await startTabCluster();
  t.after(() => cluster.close());
  const client = await cluster.connect();
  await client.producer().sendBatch(['{"item":"blå"}', "{oops"].map((body) => ({ topic: "json", body })));
  const [valid, invalid] = await take(client.consumer("json", { group: "json", from: "first" }), 2);
  assert.deepEqual(valid.json(), { item: "blå" });
  assert.throws(() => invalid.json(), {
    name: "BodyError",
    codeName: "BODY_NOT_JSON",
    message: new RegExp(`^cannot parse message ${invalid.messageId} \\(topic "json", queue .*, offset 1\\) as JSON: `),
    raw: new TextEncoder().encode("{oops"),
  });
});
