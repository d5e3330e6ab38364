// The programs in the documentation run as they stand there, and end by themselves. Those that connect to a server get a tab cluster.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { tmpdir } from "node:os";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";
import { folder } from "./package.mjs";

const root = fileURLToPath(new URL("../../../", import.meta.url));
const home = mkdtempSync(join(tmpdir(), "skylark-docs-"));
after(() => rmSync(home, { recursive: true }));
mkdirSync(join(home, "node_modules"));
symlinkSync(fileURLToPath(folder), join(home, "node_modules/skylark-mq"));

const SERVER = '"ws://127.0.0.1:9876/ws"';
const CLUSTER = `import { startTabCluster as startTestCluster } from "skylark-mq/tab";
globalThis.testCluster = await startTestCluster();
`;

// Programs with their names.
const programs = [];
for (const name of readdirSync(join(root, "examples")).filter((name) => name.endsWith(".mjs"))) {
  programs.push([`examples/${name}`, readFileSync(join(root, "examples", name), "utf8")]);
}
// The comments of exports have examples.
for (const name of ["index", "inline", "tab", "commands"]) {
  const found = readFileSync(join(root, "wasm/npm/src", `${name}.ts`), "utf8").matchAll(/@example\n([^]*?) \*\//g);
  programs.push(...[...found].map(([, lines], number) => [`example ${number + 1} of ${name}.ts`, lines.replace(/^ \* ?/gm, "")]));
}
assert.equal(programs.filter(([name]) => name.endsWith(".ts")).length, 5);
const pages = readdirSync(join(root, "docs/clients")).filter((name) => /^(from-|javascript).*\.md$/.test(name)).map((name) => join("docs/clients", name));
for (const page of ["wasm/npm/README.md", "docs/reference/javascript.md", ...pages]) {
  const found = readFileSync(join(root, page), "utf8").matchAll(/^```js\n(import [^]*?)^```/gm);
  programs.push(...[...found].map(([, program], number) => [`program ${number + 1} of ${page}`, program]));
}

for (const [name, program] of programs) {
  test(`${name} runs`, async () => {
    if (!program.includes(SERVER)) return void (await run(name, program));
    assert.notEqual(await runOnCluster(name, [program]), "", "it prints something");
  });

  if (!program.includes(SERVER) || !/\.consumer\([^]*console\.log\(.*message\.text\(\)/.test(program)) continue;
  test(`${name} prints the new bodies after an edit`, async () => {
    const edits = ["<old>", "<new>"].map((mark) => program.replace(/body: ["`]/g, `$&${mark}`).replace("body: JSON.stringify({", `$& mark: "${mark}",`));
    const [first, second] = (await runOnCluster(name, edits)).split("<end>");
    assert.match(first, /<old>/);
    assert.equal(second.split("<new>").length, first.split("<old>").length, second);
    // Only a broadcast consumer reads a message again.
    if (!program.includes("broadcast: true")) assert.doesNotMatch(second, /<old>/);
  });
}

/** Runs the programs in order on one cluster. Returns their outputs, separated by `<end>`. */
function runOnCluster(name, sources) {
  const files = sources.map((source, index) => save(`${name} ${index}`, source.replaceAll(SERVER, "testCluster.port()")));
  const imports = files.map((file) => `await import("./${file}");\n`).join('console.log("<end>");\n');
  return run(name, `${CLUSTER}${imports}await testCluster.close();\n`);
}

async function run(name, source) {
  const child = spawn(process.execPath, [join(home, save(name, source))], { stdio: ["ignore", "pipe", "pipe"] });
  let [out, words] = ["", ""];
  child.stdout.on("data", (data) => (out += data));
  child.stderr.on("data", (data) => (words += data));
  const timer = setTimeout(() => child.kill("SIGKILL"), 30_000);
  const [code, signal] = await new Promise((resolve) => child.on("close", (...end) => resolve(end)));
  clearTimeout(timer);
  assert.deepEqual([code, signal, words], [0, null, ""], out);
  return out;
}

function save(name, source) {
  const file = `${name.replace(/\W/g, "-")}.mjs`;
  writeFileSync(join(home, file), source);
  return file;
}
