// The examples of README.md, for the tests that run them.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "./support.mjs";

const readme = readFileSync(join(root, "README.md"), "utf8");
const [, section] = /^## Three ways to use it\n(.*?)^## /ms.exec(readme);
const blocks = Array.from(section.matchAll(/^```\w+\n(.*?)^```/gms), ([, code]) => code);
assert.equal(blocks.length, 3, "the tests must run each example of the README");

export const [SHELL_EXAMPLE, CLIENT_EXAMPLE, TAB_EXAMPLE] = blocks;

export const [, WORKER_EXAMPLE] = /^## Background jobs\n.*?^```js\n(.*?)^```/ms.exec(readme);
