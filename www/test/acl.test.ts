import assert from "node:assert/strict";
import { test } from "node:test";
import type { Permission, User } from "skylark-mq/admin";
import { findMissing, NEEDS, type Needs } from "../src/data/acl.ts";

const entry = (resource: string, allow: boolean, more: Partial<Permission> = {}): Permission => ({
  resource,
  allow,
  actions: ["All"],
  sourceIps: [],
  fallback: false,
  ...more,
});
const user = (...permissions: Permission[]): User => ({
  user: "a",
  type: "normal",
  enabled: true,
  permissions,
  brokers: [],
});
const may = (needs: Needs, ...permissions: Permission[]): boolean => findMissing(user(...permissions), needs) === null;
const send = NEEDS.send("orders");

test("the most specific entry decides, as on the broker", () => {
  assert.equal(may(send), false);
  assert.equal(may(send, entry("*", true)), true);
  assert.equal(may(send, entry("Group:*", true), entry("Topic:order", true)), false);
  assert.equal(may(send, entry("Topic:*", true, { actions: ["Get", "Sub"] })), false);
  assert.equal(may(send, entry("*", true), entry("Topic:*", false)), false);
  assert.equal(may(send, entry("Topic:o*", false), entry("Topic:ord*", true)), true);
  assert.equal(may(send, entry("Topic:orders*", true), entry("Topic:orders", false)), false);
  assert.equal(may(send, entry("Topic:orders", false, { fallback: true }), entry("*", true)), true);
});

test("an action stays enabled if only the broker can judge it", () => {
  const sourceIps = ["10.0.0.0/8"];
  assert.equal(may(send, entry("Topic:orders", false, { sourceIps }), entry("*", true, { sourceIps })), true);
  assert.equal(may(send, entry("Topic:orders/a*", true), entry("Topic:orders", false)), true);
  assert.equal(may(NEEDS.saveTopic(), entry("Topic:*", false), entry("Topic:team-*", true)), true);
});

test("only a super user changes users, and it needs no entry", () => {
  assert.equal(may("super", entry("*", true)), false);
  for (const needs of ["super", send] as const) assert.equal(findMissing({ ...user(), type: "super" }, needs), null);
});
