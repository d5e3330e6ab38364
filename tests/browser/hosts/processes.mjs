// Runs the packed npm package's broker in Node, Deno, Bun and workerd, with the programs in docs/clients/javascript-brokers.md.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { after } from "node:test";
import { build } from "rolldown";
import { installPackage, installRuntime } from "../install.mjs";
import { root, waitFor } from "../support.mjs";

const manual = readFileSync(join(root, "docs/clients/javascript-brokers.md"), "utf8");
/** The manual's programs by file name. The first line of each has its name and its command. */
const PROGRAMS = new Map(
  Array.from(manual.matchAll(/^```js\n(\/\/ (\w+\.mjs)(?:: (.*))?\n[\s\S]*?)^```/gm), ([, text, name, command]) => [
    name,
    { text, args: command?.split(" ").slice(1) },
  ]),
);

export const project = installPackage();
const ws = dirname(createRequire(import.meta.url).resolve("ws/package.json"));
cpSync(ws, join(project.path, "node_modules/ws"), { recursive: true });
after(() => project.remove());

/**
 * Creates a directory with the manual's programs. `replacements` names the files in this directory that replace them.
 *
 * @param {string[]} replacements
 */
export function newHome(...replacements) {
  const home = mkdtempSync(join(project.path, "home-"));
  for (const [name, { text }] of PROGRAMS) writeFileSync(join(home, name), text);
  for (const name of replacements) cpSync(join(import.meta.dirname, name), join(home, name));
  // The manual lets Deno read only this directory, so a symbolic link would not work.
  execFileSync("cp", ["-al", "package.json", "node_modules", home], { cwd: project.path });
  return home;
}

/**
 * @typedef {object} Host
 * @property {string} url The URL for clients.
 * @property {string[]} lines The standard output so far.
 * @property {() => Promise<void>} kill Sends SIGKILL, and waits for the process to end.
 * @property {(path: string) => Promise<unknown>} get Requests JSON from a Worker.
 */

/**
 * @typedef {object} WorkerOptions
 * @property {string[]} [flags] The compatibility flags.
 */

/**
 * Starts a broker in `home`, and kills it when the test ends.
 *
 * @param {import("node:test").TestContext} t
 * @param {"node" | "deno" | "bun" | "workerd"} runtime
 * @param {string} home
 * @param {Record<string, string>} env
 * @param {WorkerOptions} [worker]
 * @returns {Promise<Host>}
 */
export async function startHost(t, runtime, home, env, worker = {}) {
  const args = runtime === "workerd" ? await prepareWorker(home, env, worker) : PROGRAMS.get(`${runtime}.mjs`).args;
  const quiet = { DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1", NODE_NO_WARNINGS: "1" };
  const child = spawn(installRuntime(runtime), args, {
    cwd: home,
    env: { ...quiet, ...env, HOME: home, PORT: "0" },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const exited = once(child, "exit");
  const kill = async () => {
    child.kill("SIGKILL");
    await exited;
  };
  t.after(kill);
  const lines = [];
  createInterface({ input: child.stdout }).on("line", (line) => lines.push(line));
  const port = await waitFor(`${runtime} to listen`, () => {
    assert.equal(child.exitCode, null, `${runtime} exited`);
    return /(?:ws:\/\/127\.0\.0\.1:|"socket":"http","port":)(\d+)/.exec(lines.join("\n"))?.[1];
  });
  const get = async (path) => (await fetch(`http://127.0.0.1:${port}${path}`)).json();
  return { url: `ws://127.0.0.1:${port}/?gateway`, lines, kill, get };
}

/**
 * Bundles worker.mjs with its wasm files as separate modules, and returns the arguments for workerd.
 *
 * @param {string} home
 * @param {Record<string, string>} env
 * @param {WorkerOptions} options
 */
async function prepareWorker(home, env, { flags = [] }) {
  const names = new Set();
  const wasm = {
    name: "wasm",
    resolveId(source) {
      if (!source.endsWith(".wasm")) return null;
      const name = source.split("/").at(-1);
      names.add(name);
      return { id: name, external: true };
    },
  };
  const output = { file: join(home, "bundle.js"), codeSplitting: false };
  await build({ cwd: home, input: "worker.mjs", external: /^(node|cloudflare):/, plugins: [wasm], output });
  const modules = [...names].map((name) => `(name = "${name}", wasm = embed "node_modules/skylark-mq/wasm/${name}")`);
  const bindings = Object.entries(env).map(([name, text]) => `(name = "${name}", text = ${JSON.stringify(text)})`);
  const config = `
    using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      services = [
        (name = "main", worker = (
          compatibilityDate = "2026-01-01",
          compatibilityFlags = ${JSON.stringify(flags)},
          modules = [(name = "bundle.js", esModule = embed "bundle.js"), ${modules.join(", ")}],
          bindings = [(name = "SHOP", durableObjectNamespace = "Shop"), ${bindings.join(", ")}],
          durableObjectNamespaces = [(className = "Shop", uniqueKey = "shop", enableSql = true)],
          durableObjectStorage = (localDisk = "data"),
        )),
        (name = "data", disk = (path = "data", writable = true)),
        (name = "internet", network = (allow = ["127.0.0.1/32"])),
      ],
      sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "main")],
    );`;
  writeFileSync(join(home, "worker.capnp"), config);
  mkdirSync(join(home, "data"), { recursive: true });
  return ["serve", "worker.capnp", "--control-fd=1", "--inspector-addr=127.0.0.1:0"];
}
