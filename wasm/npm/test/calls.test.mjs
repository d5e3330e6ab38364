// The table of the sends that are in flight.

import assert from "node:assert/strict";
import { test } from "node:test";
import { folder } from "./package.mjs";

const { Calls } = await import(new URL("calls.js", folder));

test("a call that outlasts thousands of later ones is not confused with them", () => {
  const calls = new Calls();
  const first = 2 ** 32 - 2_000;
  calls.add(first, { call: first });
  for (let call = first + 1; call < first + 5_000; call++) {
    calls.add(call, { call });
    assert.deepEqual([calls.size, calls.take(call), calls.take(call), calls.size], [2, { call }, undefined, 1]);
  }
  assert.deepEqual([calls.take(first), calls.size], [{ call: first }, 0]);
});

test("all calls are taken in their order", () => {
  const calls = new Calls();
  const all = [7, 1_000, 1_025, 1_031].map((call) => ({ call }));
  for (const entry of all) calls.add(entry.call, entry);
  assert.deepEqual([calls.takeAll(), calls.size, calls.takeAll()], [all, 0, []]);
});
