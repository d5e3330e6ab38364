// The outbox's sender against a scripted broker that has no lanes, like Apache's.

import assert from "node:assert/strict";
import { test } from "node:test";
import { createOutbox, refusal, unconfirmed } from "./outbox-fixture.mjs";
import { TimeoutError, UsageError } from "./package.mjs";

/**
 * Starts a sender with the given messages.
 *
 * @param {import("node:test").TestContext} t
 * @param {{ name: string, by?: string, bytes?: number, timeout?: number }[]} messages
 * @param {(name: string, timeoutMs: number) => Promise<object>} submit
 */
function startSender(t, messages, submit) {
  const outbox = createOutbox(t, messages);
  const attempts = [];
  const transport = {
    select: async () => ({ broker: "a" }),
    open: () => Promise.reject(refusal("REQUEST_CODE_NOT_SUPPORTED")),
    send: ({ record: { name }, timeoutMs }) => {
      attempts.push(name);
      return submit(name, timeoutMs);
    },
  };
  return { ...outbox, ...outbox.startSender(transport), attempts };
}

const result = (/** @type {string} */ status, broker = "a") =>
  status === "SEND_OK" ? { status, queue: { broker } } : Promise.reject(unconfirmed(status, broker));

for (const degraded of ["FLUSH_DISK_TIMEOUT", "FLUSH_SLAVE_TIMEOUT", "SLAVE_NOT_AVAILABLE"]) {
  test(`${degraded} keeps messages in the outbox and in order, with few duplicates`, async (t) => {
    let status = degraded;
    const messages = [
      { name: "first", by: "key" },
      { name: "second", by: "key" },
      ...Array.from({ length: 500 }, (_, index) => ({ name: `unordered ${index}` })),
      { name: "healthy", by: "other key" },
    ];
    const { records, attempts, unsent, advance } = startSender(t, messages, async (name) =>
      name === "healthy" ? result("SEND_OK", "b") : result(status),
    );
    await advance(3600);
    assert.deepEqual([...unsent], [degraded]);
    assert.equal(records.size, 502, "only the message for the healthy broker is removed");
    assert.ok(!attempts.includes("second"));
    const duplicates = attempts.length - new Set(attempts).size;
    assert.ok(duplicates > 0 && duplicates <= 25, `${duplicates} duplicates in an hour`);

    status = "SEND_OK";
    await advance(400);
    assert.equal(records.size, 0);
    assert.equal(attempts.filter((name) => name === "first" || name === "second").at(-1), "second");
  });
}

test("resends continue when they reach another broker", async (t) => {
  const messages = ["1", "2", "3"].map((name) => ({ name }));
  const { records, attempts, advance } = startSender(t, messages, async () =>
    attempts.length <= 3 ? result("SLAVE_NOT_AVAILABLE") : result("SEND_OK", "b"),
  );
  await advance(5);
  assert.deepEqual([records.size, attempts.length], [0, 6]);
});

for (const [when, close] of Object.entries({
  "the sender has stopped": ({ sender }) => sender.stop(),
  "the client is closing": ({ host }) => Object.assign(host, { canSend: () => false }),
})) {
  test(`a send that fails after ${when} stays in the outbox`, async (t) => {
    const fixture = startSender(t, [{ name: "1" }], async () => {
      close(fixture);
      throw new UsageError("operation canceled: the client was closed");
    });
    await fixture.advance(2);
    assert.deepEqual([fixture.records.size, fixture.attempts], [1, ["1"]]);
  });
}

test("the timeout starts at the producer's and doubles after each timeout", async (t) => {
  const timeouts = [];
  const { records, advance } = startSender(t, [{ name: "1", timeout: 700 }], async (_, timeoutMs) => {
    if (timeouts.push(timeoutMs) < 4) throw new TimeoutError("no response", 10002, "ACCESS_BROKER_TIMEOUT", true);
    return result("SEND_OK");
  });
  await advance(10);
  assert.deepEqual([records.size, timeouts], [0, [700, 1400, 2800, 5600]]);
});

test("a backlog crosses a 64 kbit/s uplink without a timeout, 256 KiB at a time", async (t) => {
  const bytes = 50_000;
  const messages = Array.from({ length: 40 }, (_, index) => ({ name: `${index}`, bytes }));
  let [idleAt, inFlight, maxInFlight] = [0, 0, 0];
  const { records, attempts, unsent, advance } = startSender(t, messages, async (_, timeoutMs) => {
    idleAt = Math.max(idleAt, Date.now()) + bytes / 8;
    const duration = idleAt - Date.now();
    maxInFlight = Math.max(maxInFlight, ++inFlight);
    await new Promise((resolve) => setTimeout(resolve, Math.min(duration, timeoutMs)));
    inFlight--;
    if (duration > timeoutMs) throw new TimeoutError("no response", 10002, "ACCESS_BROKER_TIMEOUT", true);
    return result("SEND_OK");
  });
  await advance(300);
  assert.deepEqual([records.size, attempts.length, maxInFlight], [0, 40, 5]);
  assert.deepEqual([...unsent], ["OUTBOX_SLOW"]);
});
