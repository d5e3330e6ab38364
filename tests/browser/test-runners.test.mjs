// Runs the test broker's example of docs/clients/javascript-brokers.md in Node's test runner and in Vitest.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { after, test } from "node:test";
import { folder } from "../../wasm/npm/test/package.mjs";

const guide = readFileSync(new URL("../../docs/clients/javascript-brokers.md", import.meta.url), "utf8");
const [, example] = /^## A broker in a test\n.*?^```js\n(.*?)^```/ms.exec(guide);
const vitest = dirname(createRequire(import.meta.url).resolve("vitest/package.json"));
const project = mkdtempSync(join(tmpdir(), "skylark-runners-"));
after(() => rmSync(project, { recursive: true }));
// Vitest would transform a linked package, unlike an installed one.
cpSync(folder, join(project, "node_modules/skylark-mq"), { recursive: true });
symlinkSync(vitest, join(project, "node_modules/vitest"));

/**
 * Runs Node in the project, and returns its output once it has exited by itself.
 *
 * @param {string[]} args
 * @returns {string}
 */
function node(...args) {
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, NO_COLOR: "1" };
  const result = spawnSync(process.execPath, args, { cwd: project, env, encoding: "utf8", timeout: 120_000 });
  assert.equal(result.status, 0, result.stdout + result.stderr);
  return result.stdout;
}

test("the example passes in Node's runner, which exits even if the broker stays open", () => {
  const unclosed = example.replace("await broker.close();", "");
  assert.notEqual(unclosed, example);
  writeFileSync(join(project, "unclosed.mjs"), unclosed);
  assert.match(node("--test", "--test-reporter=tap", "unclosed.mjs"), /^ok 1 - an unpaid order/m);
});

test("the example passes in Vitest, with real timers and with timers that are faked before the import", () => {
  const program = example.replace('"node:test"', '"vitest"');
  writeFileSync(join(project, "real.test.mjs"), program);
  writeFileSync(join(project, "fake-timers.mjs"), 'import { vi } from "vitest";\nvi.useFakeTimers();');
  writeFileSync(join(project, "fake.test.mjs"), `import "./fake-timers.mjs";\n${program}`);
  assert.match(node(join(vitest, "vitest.mjs"), "run", "--testTimeout=60000"), /Tests +2 passed/);
});
