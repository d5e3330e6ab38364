// The parsing of queue assignments.

import assert from "node:assert/strict";
import { test } from "node:test";
import { parseAssignment } from "../src/data/queue-owners.ts";

test("a consumer's status lists its queues although it is not valid JSON", () => {
  const key = (id: number): string => `{"brokerName":"a","queueId":${id},"topic":"orders"}`;
  const status = `{"mqTable":{${key(3)}:{"commitOffset":1},${key(11)}:{}},"properties":{}}`;
  assert.deepEqual(parseAssignment(status), ["orders/a/3", "orders/a/11"]);
});
