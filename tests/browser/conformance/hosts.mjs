// Starts each host of the HTTP API with the same settings. A second start in the same directory keeps the store.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { openCommands } from "../../../target/npm/skylark-mq/commands.js";
import { startTestBroker } from "../../../target/npm/skylark-mq/testing/index.js";
import { newHome, startHost } from "../hosts/processes.mjs";
import { CONFIG, SECRET } from "../http-support.mjs";
import { installRuntime, installTool } from "../install.mjs";
import { binary, RELEASE_TIER, root, waitFor } from "../support.mjs";
import { remoteOperator } from "./control.mjs";

/**
 * @typedef {object} Server
 * @property {string} url
 * @property {import("skylark-mq/admin").Operator} operator
 * @property {() => Promise<unknown>} stop
 * @property {(request: Request) => Promise<Response>} [fetch] Replaces the network.
 * @property {(ms: number) => Promise<void>} [advance] Moves a virtual clock.
 *
 * @typedef {object} Host
 * @property {(t: import("node:test").TestContext, home: string) => Promise<Server>} start
 * @property {string[]} [lacks] The features that cases cannot use on this host.
 */

export const ORIGIN = "https://app.test";
export const MAX_CONNECTIONS = 8;
export const SETTINGS = { maxMessageSize: 300_000, subjectMaxMessageSize: 100_000, subjectBytesPerSecond: 10_000 };
const OPTIONS = JSON.stringify({
  settings: SETTINGS,
  tokens: { secret: SECRET, role: "web", maxConnections: MAX_CONNECTIONS },
});
const GUIDE = readFileSync(join(root, "docs/clients/http.md"), "utf8");
const NODE = process.execPath;
const FRAMEWORKS = installTool("frameworks", "hono@5.0.6 @hono/node-server@2.2.0 express@5.3.0", "node_modules");
// An installation blocks the event loop, so it must not run beside the tests.
installRuntime("workerd");

/** The program around each mount in the manual. */
const MOUNTS = {
  Hono: `import { serve } from "@hono/node-server";
    import { Hono } from "hono";
    const app = new Hono();
    MOUNT;
    serve({ hostname, port, fetch: app.fetch }, report);`,
  Express: `import { getRequestListener } from "@hono/node-server";
    import express from "express";
    const app = express();
    MOUNT;
    const server = app.listen(port, hostname, () => report(server.address()));`,
  Bun: "report(MOUNT);",
  Deno: "report(MOUNT.addr);",
};
const DENO_FLAGS = "--allow-net=127.0.0.1 --allow-env --allow-read=. --allow-write=. --allow-sys=statfs".split(" ");
const DENO_GUIDE_FLAGS = /^\| Deno \|.*/m.exec(GUIDE)[0].match(/--[\w-]+/g) ?? [];

/** @type {Record<string, Host>} */
export const HOSTS = {
  "native server": up([binary(), "up", "--namesrv", "127.0.0.1:0", "--broker", "127.0.0.1:0"]),
  "development server": up([NODE, "node_modules/.bin/skylark-mq", "up", "--port", "0"]),
  "embedded broker in Hono": embedded("Hono", [NODE]),
  workerd: {
    lacks: ["shutdown"],
    async start(t, home) {
      const { url: socket, kill } = await startHost(
        t,
        "workerd",
        home,
        { OPTIONS },
        { flags: ["enable_request_signal"] },
      );
      const url = await startResettingProxy(t, Number(new URL(socket).port));
      return { url, operator: remoteOperator(url), stop: kill };
    },
  },
  "test broker": {
    lacks: ["users", "storage"],
    async start(t) {
      const broker = await startTestBroker({ settings: SETTINGS, idleTimeout: 20_000 });
      const [stop, advance] = [() => broker.close(), (ms) => broker.advance(ms)];
      t.after(stop);
      return { url: "http://localhost", operator: await broker.operator(), fetch: broker.fetch, stop, advance };
    },
  },
  ...(RELEASE_TIER && {
    "embedded broker in Express": embedded("Express", [NODE]),
    "embedded broker in Bun": embedded("Bun", [installRuntime("bun"), "run"]),
    "embedded broker in Deno": embedded("Deno", [installRuntime("deno"), "run", ...DENO_FLAGS, ...DENO_GUIDE_FLAGS]),
  }),
};

/** Creates a directory with the packed package, the settings file and the programs of all hosts. */
export function createHome() {
  const home = newHome();
  for (const name of ["broker.mjs", "control.mjs", "worker.mjs"])
    cpSync(join(import.meta.dirname, name), join(home, name));
  for (const name of ["@hono", "express", "hono"])
    symlinkSync(join(FRAMEWORKS, name), join(home, "node_modules", name));
  const lines = Object.entries({ ...SETTINGS, maxSubjectConnections: MAX_CONNECTIONS }).map((pair) => pair.join("="));
  writeFileSync(join(home, "skylark.conf"), CONFIG + lines.join("\n"));
  return home;
}

/**
 * @param {string[]} command
 * @returns {Host}
 */
function up(command) {
  return {
    async start(t, home) {
      const flags = ["--config", "skylark.conf", "--dir", "data", "--origin", ORIGIN, "--json"];
      const { child, printed, exited } = run(t, home, [...command, ...flags]);
      const { namesrv } = JSON.parse(await printed(/^\{.*\n/));
      const { operator } = await openCommands(`ws://${namesrv}/ws`, { accessKey: "admin", secretKey: "admin-secret" });
      const stop = async () => {
        child.kill("SIGTERM");
        assert.deepEqual(await exited, [0, null]);
      };
      return { url: `http://${namesrv}`, operator, stop };
    },
  };
}

/**
 * @param {keyof typeof MOUNTS} name
 * @param {string[]} command
 * @returns {Host}
 */
function embedded(name, command) {
  const [, mount] = new RegExp(`^\\| ${name} \\| \`(.*?)\``, "m").exec(GUIDE);
  const program = `import { broker } from "./broker.mjs";
    const [hostname, port] = ["127.0.0.1", 0];
    const report = (address) => console.log("http://127.0.0.1:" + address.port + "/mq");
    ${MOUNTS[name].replace("MOUNT", mount)}`;
  return {
    async start(t, home) {
      writeFileSync(join(home, "main.mjs"), program);
      const { child, printed, stderr } = run(t, home, [...command, "main.mjs"]);
      const url = await printed(/http:\S+\/mq/);
      // Only the broker closes. The application's server runs until the test ends.
      const stop = async () => {
        child.kill("SIGTERM");
        await printed(/closed/);
        assert.doesNotMatch(stderr.join(""), /deprecat|legacy/i, "the manual's mount causes a warning");
      };
      return { url, operator: remoteOperator(url), stop };
    },
  };
}

/**
 * Starts a proxy that resets the server's connection when a client leaves, because workerd ignores a normal close until
 * it writes. Returns the proxy's URL.
 *
 * @param {import("node:test").TestContext} t
 * @param {number} port
 */
async function startResettingProxy(t, port) {
  const proxy = createServer({ noDelay: true }, (client) => {
    const server = connect({ host: "127.0.0.1", port, noDelay: true });
    client.pipe(server, { end: false }).pipe(client);
    client.on("error", () => undefined).on("close", () => server.resetAndDestroy());
    server.on("error", () => client.end());
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  t.after(() => proxy.close());
  return `http://127.0.0.1:${proxy.address().port}`;
}

/**
 * Starts a process, and kills it when the test ends.
 *
 * @param {import("node:test").TestContext} t
 * @param {string} home
 * @param {string[]} command
 */
function run(t, home, [program, ...args]) {
  const env = { OPTIONS, HOME: home, DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1", NODE_NO_WARNINGS: "1" };
  const child = spawn(program, args, { cwd: home, env });
  const exited = once(child, "exit");
  const [stdout, stderr] = [[], []];
  child.stdout.on("data", (data) => stdout.push(data));
  child.stderr.on("data", (data) => stderr.push(data));
  t.after(async () => {
    child.kill("SIGKILL");
    await exited;
    if (/panicked|Error\b/.test(stderr.join(""))) t.diagnostic(stderr.join(""));
  });
  /** @param {RegExp} pattern */
  const printed = (pattern) =>
    waitFor(`${program} to print ${pattern}`, () => {
      assert.equal(child.exitCode, null, stderr.join(""));
      return pattern.exec(stdout.join(""))?.[0];
    });
  return { child, printed, exited, stderr };
}
