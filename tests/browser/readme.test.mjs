// Runs each example of README.md as a newcomer does: as written, and again after an edit of the message's body.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { delimiter, join, resolve } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { editorOf } from "./editor-support.mjs";
import { installPackage } from "./install.mjs";
import { CLIENT_EXAMPLE, SHELL_EXAMPLE, TAB_EXAMPLE, WORKER_EXAMPLE } from "./readme-support.mjs";
import { serveSite } from "./site-support.mjs";
import { binary, folder, launch, openPage, serve, servePackage, waitFor } from "./support.mjs";

const [project, node] = [installPackage(), process.execPath];
const browser = await launch();
after(() => browser.close().finally(project.remove));

/** Calls `run` with the example and then with an edited copy. Each run must print only its own body. */
async function assertPrintsEdit(example, body, run) {
  assert.ok(example.includes(body), `the example does not send "${body}"`);
  for (const sent of [body, "edited"]) assert.deepEqual(await run(example.replace(body, sent)), [sent]);
}

async function linesOf(program, args, env) {
  const { stdout } = await promisify(execFile)(program, args, { cwd: project.path, env, timeout: 60_000 });
  return stdout.trimEnd().split("\n");
}

function runInNode(source, { namesrv }) {
  writeFileSync(join(project.path, "example.mjs"), source.replace("127.0.0.1:9876", namesrv));
  return linesOf(node, ["example.mjs"]);
}

test("the command-line example, and then the JavaScript example on the same server", async (t) => {
  const [start, ...commands] = SHELL_EXAMPLE.replace(/ *#.*/g, "").split("\n");
  const [home, bin] = [folder(), join(project.path, "bin")];
  const [, ...args] = start.split(" ").map((word) => (word.startsWith("./") ? join(home.path, word) : word));
  const server = await serve(home, [...args, "--namesrv", "127.0.0.1:0", "--broker", "127.0.0.1:0"]);
  t.after(server.stop);
  mkdirSync(bin);
  symlinkSync(resolve(binary()), join(bin, "skylark"));
  const env = { PATH: bin + delimiter + process.env.PATH, NAMESRV_ADDR: server.namesrv };
  await assertPrintsEdit(commands.join("\n"), "one apple", async (script) => {
    const [sent, ...consumed] = await linesOf("sh", ["-ec", script], env);
    assert.match(sent, /^SEND_OK/);
    return consumed.map((line) => line.replace(/^\S+ \[fruit] /, ""));
  });
  await assertPrintsEdit(CLIENT_EXAMPLE, "hello", (source) => runInNode(source, server));
});

test("the JavaScript and worker examples on the development server", async (t) => {
  const [home, program] = [folder(), join(project.path, "node_modules/.bin/skylark-mq")];
  const server = await serve(home, [program, "up", "--port", "0", "--dir", home.path], {}, node);
  t.after(server.stop);
  await assertPrintsEdit(CLIENT_EXAMPLE, "hello", (source) => runInNode(source, server));
  const closeAfterJob = "const { log } = console; console.log = (text) => { log(text); void client.close(); };";
  await assertPrintsEdit(WORKER_EXAMPLE, "hello", (source) => runInNode(source + closeAfterJob, server));
});

test("the tab example in a page that is reloaded", async (t) => {
  let html = "";
  const files = await servePackage(
    ({ url }, response) => url === "/" && response.setHeader("content-type", "text/html").end(html),
  );
  t.after(files.close);
  const { page, faults, close } = await openPage(browser, "about:blank");
  t.after(close);
  const printed = [];
  page.on("console", (message) => message.type() === "log" && printed.push(message.text()));
  await assertPrintsEdit(TAB_EXAMPLE, "hello", async (source) => {
    html = `<!doctype html><link rel="icon" href="data:,">
      <script type="importmap">{ "imports": { "skylark-mq/tab": "/tab.js" } }</script>
      <script type="module">${source}console.log("end");</script>`;
    await page.goto(files.address);
    await waitFor("the example to end", () => printed.includes("end") || faults.length > 0);
    assert.deepEqual(faults, []);
    return printed.splice(0).slice(0, -1);
  });
});

test("the JavaScript example and the tab example in the playground's editor", async (t) => {
  const site = await serveSite();
  t.after(site.close);
  const { page, close } = await openPage(browser, `${site.url}#place=editor`);
  t.after(close);
  const editor = editorOf(page);
  let runs = 0;
  for (const example of [CLIENT_EXAMPLE, TAB_EXAMPLE]) {
    await assertPrintsEdit(example, "hello", async (source) => {
      // The markers tell this run's output from that of the previous run.
      await editor.run(`console.log("start");\n${source}console.log("end ${++runs}");`);
      const [, printed] = await editor.output(new RegExp(`start\\s+(.*?)\\s+end ${runs}`, "s"));
      return printed.split(/\s*\n/);
    });
  }
});
