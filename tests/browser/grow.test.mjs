// Follows docs/operate/grow.md under load. After each section, every client must have all acknowledged messages, in order per
// key.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Guide } from "./guide.mjs";

test("a cluster grows and shrinks without losing or reordering messages", () =>
  Guide.use(async (guide) => {
    const { clients } = guide;
    const { "Add a second group": add, "Drain a group": drain, ...others } = guide.read("grow.md");
    const untested = Object.values(others).flatMap((section) => section.commands);
    assert.deepEqual(untested, [], "these commands are not tested");
    await guide.setUp();

    await guide.follow(add);
    await clients.check(["java keyed", "npm keyed", "http keyed"], "broker-b");

    await guide.run("ssh root@10.0.0.6 systemctl stop skylark && skylark peers replace mq 10.0.0.6 10.0.0.7 --dry-run");
    await guide.run("ssh root@10.0.0.6 systemctl start skylark && skylark status --wait 2m");

    await guide.follow(drain);
    await clients.check();
    // Only the catalog's owner can create a user.
    await guide.run("skylark user create late --password LATE-SECRET");
    // The NameServers must keep serving beside a retired broker.
    await guide.follow(guide.read("production.md")["Restart or upgrade"]);
    await clients.check();
  }));
