// Follows docs/operate/production.md under load. After each step, every client must have all acknowledged messages, in order
// per key.

import assert from "node:assert/strict";
import { mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Guide } from "./guide.mjs";
import { root } from "./support.mjs";

const HEALTHY = "skylark status --wait 2m";

test("three hosts lose no message through the loss and the replacement of each", () =>
  Guide.use(async (guide) => {
    const { clients, dir } = guide;
    const page = guide.read("production.md");
    const ssh = (number, command) => guide.run(`ssh root@10.0.0.${number} systemctl ${command} skylark`);
    assert.ok(page["Set up the cluster"].commands.length <= 5, "the setup takes more than five commands");
    await guide.setUp();

    mkdirSync(join(dir, "node_modules"));
    symlinkSync(join(root, "target/npm/skylark-mq"), join(dir, "node_modules/skylark-mq"));
    writeFileSync(join(dir, "app.mjs"), guide.localize(page["Connect an application"].scripts[0]));
    await guide.run(`"${process.execPath}" app.mjs`);
    const npx = `"${process.execPath}" node_modules/skylark-mq/up/main.js`;
    await guide.run(`SHOP_PASSWORD=SHOP-SECRET ${npx} apply shop.json`);

    for (const number of [1, 2]) {
      await ssh(number, "kill");
      await clients.check();
      await ssh(number, "start");
      await guide.run(HEALTHY);
    }

    await ssh(3, "kill");
    rmSync(join(dir, guide.host(3)), { recursive: true });
    await clients.check();
    await guide.run("cp mq/admin.env first.env && skylark user update admin --password SECOND-SECRET");
    await guide.run("sed -i 's/SECRET_KEY=.*/SECRET_KEY=SECOND-SECRET/' mq/admin.env && . mq/admin.env");
    await guide.follow(page["Replace a host"]);
    for (const port of [9876, 10911]) {
      const signIn = `skylark admin getUser -u shop -b 10.0.0.3:${port}`;
      await guide.run(`${signIn} && ! (. ./first.env; ${signIn})`);
    }
    const pids = () => [1, 2, 3].map((number) => readFileSync(join(dir, guide.host(number), "pid"), "utf8"));
    const before = pids();
    await guide.follow(page["Restart or upgrade"]);
    assert.equal(new Set([...before, ...pids()]).size, 6, "every host must have restarted");
    await clients.check();

    await guide.run("! skylark peers replace mq 10.0.0.2 10.0.0.4 && ! grep -r 10.0.0.4 mq");
    await guide.run('skylark peers replace mq 10.0.0.4 10.0.0.2 | grep "^Nothing to do"');
    await ssh(2, "stop");
    await guide.run("! skylark peers can-stop 10.0.0.1 --wait 0s && skylark peers can-stop 10.0.0.2");
    await guide.run("skylark peers replace mq 10.0.0.2 10.0.0.4");
    // The page repeats the command.
    await guide.follow(page["With a new address"]);
    await guide.follow(page["Restart or upgrade"], (command) => command.replace("10.0.0.2 ", ""));
    // The new host must now count toward the majority.
    await ssh(1, "kill");
    await clients.check();

    // Each acknowledged message is on both remaining hosts.
    await ssh(4, "kill");
    await guide.follow(page["Recover from the loss of two hosts"], (command) =>
      command.replace("10.0.0.2", "10.0.0.4"),
    );
    await clients.check();
  }));
