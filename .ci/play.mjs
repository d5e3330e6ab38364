// Checks `cargo xtask play`: it serves the playground, and carries a message from the CLI to the npm client.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

const dir = mkdtempSync(join(tmpdir(), "skylark-"));
const flags = ["--json", "--no-grpc-port", "--namesrv", "127.0.0.1:0", "--broker", "127.0.0.1:0"];
const play = spawn("cargo", ["xtask", "play", "--dir", dir, "--", ...flags]);
const exited = once(play, "exit");
try {
  const { namesrv, playground } = await waitUntilReady();
  assert.match(await (await fetch(playground)).text(), /<script type="module"/);
  execFileSync("target/debug/skylark", ["produce", "orders", "one apple", "--namesrv", namesrv], { stdio: "inherit" });
  const { connect } = await import("../target/npm/skylark-mq/index.js");
  const client = await connect(`ws://${namesrv}/ws`);
  const { value: message } = await client.consumer("orders", { group: "billing", from: "first" }).next();
  await client.close();
  assert.equal(message.text(), "one apple");
  console.log("the npm client received the message");
} finally {
  play.kill();
  await exited;
  rmSync(dir, { recursive: true });
}

/**
 * Prints the command's output with the elapsed time, and waits for the server and the playground.
 *
 * @returns {Promise<{ namesrv: string, playground: string }>}
 */
async function waitUntilReady() {
  const streams = [play.stdout, play.stderr].map((input) => createInterface({ input }));
  for (const lines of streams) lines.on("line", (line) => console.log(`${Math.round(process.uptime())} s: ${line}`));
  /** @type {(pattern: RegExp) => Promise<string>} */
  const waitForLine = (pattern) =>
    new Promise((resolve) => {
      for (const lines of streams) lines.on("line", (line) => pattern.test(line) && resolve(line));
    });
  const failed = Promise.race([exited, waitForLine(/^error: /)]).then(() => assert.fail("`cargo xtask play` failed"));
  const ready = Promise.all([waitForLine(/^\{.*"playground":/), waitForLine(/Lab is ready/)]);
  return JSON.parse((await Promise.race([ready, failed]))[0]);
}
