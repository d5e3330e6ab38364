// Runs proxy/cases.mjs in its own network and mount namespaces. There, nginx can use the shipped configuration
// unchanged, including its ports and its host name.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { folder } from "./support.mjs";

test("the playground and the npm package work behind nginx", (t) => {
  const home = folder();
  t.after(home.remove);
  const hosts = join(home.path, "hosts");
  writeFileSync(hosts, "127.0.0.1 localhost mq.example.org\n");
  const script = 'ip link set lo up && mount --bind "$0" /etc/hosts && exec "$@"';
  const user = process.getuid?.() === 0 ? [] : ["--map-root-user"];
  const cases = [process.execPath, join(import.meta.dirname, "proxy/cases.mjs")];
  // Without NODE_TEST_CONTEXT, the cases print a readable report.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, PATH: `${process.env.PATH}:/usr/sbin:/sbin` };
  const args = [...user, "--net", "--mount", "sh", "-c", script, hosts, ...cases];
  const { status, stdout, stderr, error } = spawnSync("unshare", args, { env, encoding: "utf8" });
  assert.equal(status, 0, `${error ?? ""}${stdout}${stderr}`);
});
