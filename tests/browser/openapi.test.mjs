// Checks the native server against the OpenAPI description in the npm package, with Schemathesis.

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { buildOnce } from "./build-once.mjs";
import { CONFIG } from "./http-support.mjs";
import { builtPackage, folder, startServer, target } from "./support.mjs";

const SOURCES = join(import.meta.dirname, "openapi");

function installSchemathesis() {
  const [directory, requirements] = [join(target, "schemathesis"), join(SOURCES, "requirements.txt")];
  const venv = join(directory, "venv");
  buildOnce(directory, readFileSync(requirements, "utf8"), () => {
    execFileSync("python3", ["-m", "venv", "--clear", venv]);
    execFileSync(join(venv, "bin/python"), ["-m", "pip", "install", "--quiet", "--requirement", requirements]);
  });
  return join(venv, "bin/python");
}

test("a server without users needs no credentials, and has the limits of openapi.yaml", async (t) => {
  const description = readFileSync(join(builtPackage(), "docs/reference/openapi.yaml"), "utf8");
  assert.match(description, /^security:\n( {2}.*\n)* {2}- \{\}\n/m);
  const home = folder();
  writeFileSync(join(home.path, "skylark.conf"), "timerMaxDelaySec=5000000");
  const server = await startServer("--config", join(home.path, "skylark.conf"));
  t.after(() => server.stop().finally(home.remove));
  const post = (path, body) => fetch(`http://${server.namesrv}/topics/t${path}`, { method: "POST", body });
  const fail = async (delayMs) => {
    await post("", "job");
    const { messages } = await (await post("/groups/failing/receive")).json();
    return post(`/groups/failing/fail?receipt=${messages[0].receipt}&delayMs=${delayMs}`);
  };
  assert.equal((await post("", "job")).status, 200);
  for (const [parameter, request] of [
    ["  name: group", (length) => post(`/groups/${"g".repeat(length)}/receive?waitMs=0`)],
    ["  name: leaseMs", (ms) => post(`/groups/g/receive?waitMs=0&leaseMs=${ms}`)],
    ["- name: delayMs", fail],
  ]) {
    const [, limit] = new RegExp(`${parameter}\n[^{]*\\{.*(?:maxLength|maximum): (\\d+)`).exec(description) ?? [];
    assert.ok(limit, `${parameter} has no upper limit`);
    const statuses = [(await request(Number(limit))).status, (await request(Number(limit) + 1)).status];
    assert.deepEqual(statuses, [200, 400], parameter);
  }
});

test("the server's responses match openapi.yaml", async (t) => {
  const [python, home] = [installSchemathesis(), folder()];
  writeFileSync(join(home.path, "skylark.conf"), CONFIG);
  const server = await startServer("--config", join(home.path, "skylark.conf"));
  t.after(() => server.stop().finally(home.remove));
  const url = `http://${server.namesrv}`;
  const args = [
    ...["-B", "-m", "schemathesis.cli", "--config-file", join(SOURCES, "schemathesis.toml")],
    ...["run", join(builtPackage(), "docs/reference/openapi.yaml"), "--url", url, "--auth", "admin:admin-secret"],
    ..."--phases examples,coverage,fuzzing --max-examples 100 --seed 1 --suppress-health-check all".split(" "),
  ];
  const env = { PYTHONPATH: SOURCES, SCHEMATHESIS_HOOKS: "hooks", SKYLARK_URL: url };
  const running = promisify(execFile)(python, args, { cwd: home.path, env, timeout: 300_000 });
  const { stdout } = await running.catch((error) => assert.fail(`${error.stdout}${error.stderr}`));
  t.diagnostic(stdout);
});
