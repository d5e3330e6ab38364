// The packed npm package in a Next.js app, which is built with each bundler and deployed as standalone output.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { transformSync } from "rolldown/utils";
import { installPackage, installTool } from "./install.mjs";
import { backendEnv, runNode } from "./packaging/support.mjs";
import { TAB_EXAMPLE } from "./readme-support.mjs";
import { folder, launch, reserveAddress, waitFor } from "./support.mjs";
import { startTokenServer } from "./token-support.mjs";

const NO_TELEMETRY = { NEXT_TELEMETRY_DISABLED: "1" };
const tools = installTool("packaging/next", "next@16.5.3 react@19.3.1 react-dom@19.3.1", "node_modules");

for (const bundler of ["webpack", "turbopack"]) {
  test(`a route, a server component, the hooks and tab clusters work when built with ${bundler}`, async (t) => {
    const address = await reserveAddress();
    const deployed = await buildApp(bundler);
    t.after(deployed.remove);
    const server = await startTokenServer("--origin", `http://${address}`);
    t.after(() => server.stop());
    const [HOSTNAME, PORT] = address.split(":");
    const env = { ...NO_TELEMETRY, ...backendEnv(server, bundler), HOSTNAME, PORT };
    const app = spawn(process.execPath, ["server.js"], {
      cwd: deployed.path,
      env,
      stdio: ["ignore", "ignore", "inherit"],
    });
    const exited = once(app, "exit");
    t.after(() => app.kill("SIGKILL") && exited);
    await waitFor("Next.js to listen", () => fetch(`http://${address}/missing`).catch(() => undefined));
    assert.equal(await (await fetch(`http://${address}/check`)).text(), "passed");

    const browser = await launch();
    t.after(() => browser.close());
    const page = await browser.newPage();
    const downloads = [];
    page.on("request", (request) => downloads.push(new URL(request.url()).pathname));
    await page.goto(`http://${address}/?token=${server.token("reader")}`);
    await page.getByText("from a server component").waitFor();
    for (const path of downloads.filter((path) => path.endsWith(".js"))) {
      const script = readFileSync(join(deployed.path, path.replace("_next", ".next")), "utf8");
      assert.ok(!/[\w+/]{10000}/.test(script), `${path} embeds a wasm module`);
    }

    const printed = [];
    page.on("console", (message) => message.type() === "log" && printed.push(message.text()));
    await page.goto(`http://${address}/tab?${new URLSearchParams({ center: server.url })}`);
    assert.equal(await page.locator("output").textContent(), "passed");
    assert.deepEqual(printed, ["hello"]);
  });
}

/**
 * Returns a directory with the standalone output. Deletes the project, so that the app cannot read files from it.
 *
 * @param {string} bundler
 * @returns {Promise<{ path: string, remove: () => void }>}
 */
async function buildApp(bundler) {
  const project = installPackage();
  try {
    // Turbopack does not follow symbolic links that leave the project.
    cpSync(tools, join(project.path, "node_modules"), { recursive: true, verbatimSymlinks: true });
    cpSync(join(import.meta.dirname, "packaging/next"), project.path, { recursive: true });
    // With a TypeScript file in the project, Next.js would install and run the compiler.
    const { code } = transformSync(
      "backend.ts",
      readFileSync(join(import.meta.dirname, "packaging/backend.ts"), "utf8"),
    );
    writeFileSync(join(project.path, "app/check/backend.js"), code);
    const [imports, ...statements] = TAB_EXAMPLE.split("\n");
    const example = `${imports}\nexport async function runExample() {${statements.join("\n")}}`;
    writeFileSync(join(project.path, "app/tab/readme.js"), example);
    const output = await runNode(
      project.path,
      ["node_modules/next/dist/bin/next", "build", `--${bundler}`],
      NO_TELEMETRY,
    );
    assert.doesNotMatch(output, /skylark-mq/, "the build warns about the package");
    const deployed = folder();
    renameSync(join(project.path, ".next/standalone"), deployed.path);
    renameSync(join(project.path, ".next/static"), join(deployed.path, ".next/static"));
    return deployed;
  } finally {
    project.remove();
  }
}
