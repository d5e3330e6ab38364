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
