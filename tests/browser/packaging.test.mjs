// The packed npm package in esbuild bundles and in CommonJS Jest, and the checks of its manifest.

import assert from "node:assert/strict";
import { cpSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, test } from "node:test";
import { findTarball, installLocked, installPackage } from "./install.mjs";
import { backendEnv, runNode } from "./packaging/support.mjs";
import { folder, root } from "./support.mjs";
import { startTokenServer } from "./token-support.mjs";

const tools = installLocked("packaging/tools");
const { buildSync } = createRequire(import.meta.url)(join(tools, "esbuild"));
const project = installPackage();
const installed = join(project.path, "node_modules/skylark-mq");
const server = await startTokenServer();
after(() => server.stop().finally(project.remove));
writeFileSync(join(project.path, "package.json"), '{"private": true}');
cpSync(join(import.meta.dirname, "packaging/backend.ts"), join(project.path, "backend.ts"));
for (const name of ["react", "@types"]) symlinkSync(join(root, "node_modules", name), join(installed, "..", name));

/**
 * Bundles a program of the project, and returns the paths of the bundled files.
 *
 * @param {string} contents
 * @param {object} options The options of esbuild.
 * @returns {string[]}
 */
function bundle(contents, options) {
  const stdin = { contents, resolveDir: project.path };
  const { metafile, warnings } = buildSync({ stdin, bundle: true, metafile: true, ...options });
  assert.deepEqual(warnings, []);
  return Object.keys(metafile.inputs);
}

for (const [format, file] of Object.entries({ esm: "bundle.mjs", cjs: "bundle.cjs" })) {
  test(`every server-side entry point works in an esbuild bundle (${format})`, async (t) => {
    const deployed = folder();
    t.after(deployed.remove);
    const program = 'import { checkEntryPoints } from "./backend"; checkEntryPoints().then(console.log);';
    bundle(program, { platform: "node", format, minify: true, outfile: join(deployed.path, file) });
    assert.match(await runNode(deployed.path, [file], backendEnv(server, format)), /^passed$/m);
  });
}

test("bundles for browsers and Cloudflare Workers have neither CommonJS files nor embedded server modules", () => {
  const options = { format: "esm", write: false, external: ["*.wasm", "*.inline.js", "cloudflare:workers"] };
  const page = bundle(
    'export * from "skylark-mq/admin"; export * from "skylark-mq/tab"; require("skylark-mq");',
    options,
  );
  assert.doesNotMatch(page.join(), /\.cjs|wasm\/server/);
  const worker = bundle('export * from "skylark-mq/cloudflare";', { ...options, conditions: ["workerd", "node"] });
  assert.doesNotMatch(worker.join(), /\.cjs/);
});

test("every server-side entry point compiles with ts-jest and works in CommonJS Jest", async () => {
  const compilerOptions = { module: "commonjs", target: "es2022", strict: true, skipLibCheck: true, types: ["node"] };
  writeFileSync(join(project.path, "tsconfig.json"), JSON.stringify({ compilerOptions }));
  writeFileSync(
    join(project.path, "backend.test.ts"),
    `import "skylark-mq/react";
     import { checkEntryPoints } from "./backend";
     declare function test(name: string, run: () => Promise<unknown>, timeout: number): void;
     test("backend", checkEntryPoints, 120_000);`,
  );
  writeFileSync(
    join(project.path, "page.test.js"),
    `/** @jest-environment ${join(tools, "jest-environment-jsdom")} */
     require("skylark-mq/react");
     test("jsdom", require("./backend").runTestBroker, 120_000);`,
  );
  const config = JSON.stringify({ transform: { "\\.ts$": join(tools, "ts-jest") }, cacheDirectory: "<rootDir>/cache" });
  const args = [join(tools, "jest/bin/jest.js"), "--no-watchman", "--runInBand", "--forceExit", "--config", config];
  assert.match(await runNode(project.path, args, backendEnv(server, "jest")), /Tests: +2 passed/);
});

/**
 * Returns the exports of the ES modules and those of the CommonJS files, which are two copies of the package.
 *
 * @returns {Promise<Record<string, any>[]>}
 */
function loadCopies() {
  const load = async (extension) => {
    const paths = [".", "history", "http", "testing", "typed"].map((dir) => join(installed, dir, `index.${extension}`));
    return Object.assign({}, ...(await Promise.all(paths.map((path) => import(path)))));
  };
  return Promise.all(["js", "cjs"].map(load));
}

test("instanceof gives the same result for the error classes of two copies", async () => {
  const [first, second] = await loadCopies();
  const names = Object.keys(first).filter((name) => name.endsWith("Error"));
  for (const name of names) {
    const error = new first[name]("text", []);
    assert.notEqual(first[name], second[name]);
    for (const other of names) {
      const expected = Object.prototype.isPrototypeOf.call(first[other].prototype, error);
      assert.equal(error instanceof second[other], expected, `${name} instanceof ${other}`);
    }
    class Subclass extends second[name] {}
    assert.ok(!(error instanceof Subclass) && new Subclass("text", []) instanceof Subclass, name);
    for (const value of [null, "text", Object.assign(new Error(), { name })])
      assert.ok(!(value instanceof second[name]));
  }
});

test("typed topics and history accept a client of another copy", async (t) => {
  const [first, second] = await loadCopies();
  const client = await first.connect(server.url, server.admin);
  t.after(() => client.close());
  const inbox = second.defineTopic("inbox", { "~standard": { version: 1, validate: (value) => ({ value }) } });
  await inbox.send(client, 7, { lite: "copies" });
  const { value } = await inbox.consumer(client, { lite: "copies", broadcast: true, from: "first" }).next();
  assert.equal(value.data, 7);
  assert.equal((await second.history(client, "inbox", { lite: "copies" })).messages.length, 1);
});

test("require and import share one copy if Node can require ES modules", async () => {
  const program = 'import("skylark-mq").then(({ connect }) => assert.equal(connect, require("skylark-mq").connect))';
  await runNode(project.path, ["--eval", program]);
});

test("publint finds no problem", async () => {
  await runNode(installed, [join(tools, ".bin/publint"), "--strict", "--pack=false"]);
});

test("attw finds types for every entry point in every resolution mode", async () => {
  // Cloudflare Workers have no CommonJS form, and a wasm file has no types.
  const options = ["--no-definitely-typed", "--exclude-entrypoints", "cloudflare"];
  await runNode(project.path, [join(tools, ".bin/attw"), findTarball(), ...options]);
});

test("the manifest for Git installs matches the package's manifest", () => {
  const read = (dir) =>
    JSON.parse(readFileSync(join(dir, "package.json"), "utf8").replaceAll("target/npm/skylark-mq/", ""));
  const [git, packed] = [root, installed].map(read);
  for (const field of ["bin", "engines", "exports", "peerDependencies", "sideEffects", "types", "typesVersions"]) {
    assert.deepEqual(git[field], packed[field], field);
  }
});
