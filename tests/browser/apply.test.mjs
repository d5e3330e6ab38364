// `skylark apply` and `operator.apply` on two brokers with users. The tests run in order.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { openCommands } from "./operator-support.mjs";
import { binary, folder, serve, waitFor } from "./support.mjs";

const SECURED = {
  SKYLARK_AUTHENTICATION_ENABLED: "true",
  SKYLARK_AUTHORIZATION_ENABLED: "true",
  SKYLARK_INIT_AUTHENTICATION_USER: '{"username":"admin","password":"secret"}',
  SKYLARK_INNER_CLIENT_AUTHENTICATION_CREDENTIALS: '{"accessKey":"inner","secretKey":"inner"}',
};
const DEFINITIONS = {
  topics: { orders: { queues: 2 }, rooms: { type: "lite", retention: "1d" } },
  groups: { billing: { retries: 3 } },
  users: {
    backend: { passwordEnv: "PASSWORD", allow: { "topic:orders": ["sub", "pub"] } },
    web: { allow: { "Topic:rooms/*": ["Sub"] }, deny: { "Topic:rooms/staff": ["All"] } },
  },
};

const [home, other] = [folder(), folder()];
const first = await serve(
  home,
  ["up", "--dir", join(home.path, "store"), "--namesrv", "127.0.0.1:0", "--broker", "127.0.0.1:0"],
  SECURED,
);
const flags = ["--name", "broker-b", "--dir", other.path, "--namesrv", first.namesrv, "--listen", "127.0.0.1:0"];
const second = await serve(other, ["broker", ...flags], SECURED);
after(() => Promise.all([first.stop(), second.stop()]));
const { operator, run } = await openCommands(`tcp://${first.namesrv}`, { accessKey: "admin", secretKey: "secret" });
await waitFor("both brokers", async () => (await run("clusterList")).length === 2);

/** @type {(definitions: object, password?: string) => import("node:child_process").SpawnSyncReturns<string>} */
function apply(definitions, password = "first") {
  const file = join(home.path, "skylark.json");
  writeFileSync(file, `\ufeff${JSON.stringify(definitions)}`, "utf16le");
  const env = { ROCKETMQ_ACCESS_KEY: "admin", ROCKETMQ_SECRET_KEY: "secret", PASSWORD: password };
  return spawnSync(binary(), ["apply", file, "--namesrv", first.namesrv], { env, encoding: "utf8" });
}

test("an invalid file is refused before anything changes", async () => {
  for (const [change, message] of [
    [{}, /users.backend.passwordEnv: the variable PASSWORD is not set/],
    [{ users: { a: { denny: {} } } }, /users.a.denny: unknown field/],
    [{ users: { a: { allow: { orders: ["Pub"] } } } }, /invalid resource/],
    [{ users: { a: { allow: { "*": ["Write"] } } } }, /expected a list of actions/],
    [{ users: { a: { allow: { "*": ["Pub"] }, deny: { "*": ["Sub"] } } } }, /only one entry/],
    [{ topics: { a: { retention: "90m" } } }, /topics.a.retention: .*whole number of hours/],
    [{ topics: { a: { queues: 0 } } }, /from 1 to 65535/],
    [{ groups: [] }, /groups: expected an object/],
  ]) {
    await assert.rejects(operator.apply({ ...DEFINITIONS, ...change }), { name: "UsageError", message });
  }
  assert.equal(apply(DEFINITIONS, "").status, 2);
  assert.deepEqual((await operator.describeTopic("orders")).brokers, []);
});

test("the first run sets up both brokers, and the second changes nothing", async () => {
  const { stdout, stderr } = apply(DEFINITIONS);
  assert.equal(stderr, "");
  assert.deepEqual(stdout.trim().split("\n"), [
    "created topic orders on broker-a, broker-b",
    "created topic rooms on broker-a",
    "created group billing on broker-a, broker-b",
    "created user backend",
    "allowed Sub,Pub on Topic:orders for user backend",
    "created user web",
    "denied All on Topic:rooms/staff for user web",
    "allowed Sub on Topic:rooms/* for user web",
  ]);
  for (const { brokers } of (await operator.listUsers()).users) assert.equal(brokers.length, 2);
  assert.equal(apply(DEFINITIONS).stdout, "no changes\n");
  assert.deepEqual(await operator.apply(DEFINITIONS, { env: { PASSWORD: "first" } }), { changes: [], failures: [] });
});

test("an edited file changes only what it lists, and never the number of queues", async () => {
  const users = { backend: { passwordEnv: "PASSWORD", allow: { "Topic:orders": ["Pub"] } }, web: {} };
  const edited = { topics: { orders: { queues: 1, retention: "2h" } }, users };
  const { stdout, stderr } = apply(edited, "second");
  assert.match(
    stdout,
    /^updated topic orders.*: reserve.time \w+ -> \d+\nallowed Pub on.*\nchanged the password of user backend\n$/,
  );
  assert.match(stderr, /orders keeps its number of queues.*web keeps an unlisted permission/s);
  assert.equal(apply(edited, "second").stdout, "no changes\n");
  assert.equal((await operator.describeTopic("orders")).queues.length, 4);
  const permissions = (await operator.listUsers()).users.flatMap((user) => user.permissions);
  assert.equal(permissions.map(({ actions }) => actions).join(" "), "Pub Sub All");
});

test("a failure lists the earlier changes, and a broker that is down prevents all changes", async () => {
  assert.match(apply({ topics: { a: {}, "b c": {} } }).stderr, /topics.b c: invalid name/);
  assert.match(
    apply({ topics: { a: {}, ["b".repeat(300)]: {} } }).stderr,
    /cannot apply topic b+: .*so far: created topic a/s,
  );
  await second.stop();
  const { status, stderr } = apply({ topics: { late: {} } });
  assert.equal(status, 1);
  assert.match(stderr, /broker-b/);
  assert.deepEqual((await operator.describeTopic("late")).brokers, []);
});
