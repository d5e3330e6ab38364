// Chromium runs a hidden page's chained timers once a minute, so the client must not set one timer from another.

import assert from "node:assert/strict";
import { test } from "node:test";
import { startTabCluster, take } from "./package.mjs";

test("a client in a hidden page retries without chaining timers", async (t) => {
  const cluster = await startTabCluster();
  t.after(() => cluster.close());
  const client = await cluster.connect({ timeout: 20_000 });
  await client.producer().send({ topic: "hidden", body: "x" });
  const consumer = client.consumer("hidden", { group: "hidden", ordered: true, from: "first" });
  const { value: message } = await consumer.next();

  globalThis.document = Object.assign(new EventTarget(), { visibilityState: "hidden" });
  const { setTimeout } = globalThis;
  let [isInTimer, chained] = [false, 0];
  t.mock.method(globalThis, "setTimeout", (/** @type {() => void} */ callback, /** @type {number} */ ms) => {
    if (isInTimer) chained++;
    return setTimeout(() => {
      isInTimer = true;
      callback();
      isInTimer = false;
    }, ms);
  });
  message.nack({ delay: 1 });
  const [again] = await take(consumer, 1);
  assert.deepEqual([again.reconsumeTimes, chained], [1, 0]);
});
