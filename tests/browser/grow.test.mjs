// Runs the commands of docs/operate/grow.md in one shell, on free ports and under load. Each command runs once and must
// succeed. After each section, every client must have all acknowledged messages, in order per key.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { appendFileSync, openSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { Clients } from "./grow-clients.mjs";
import { binary, folder, reserveAddress, root, waitFor } from "./support.mjs";

const GUIDE = readFileSync(join(root, "docs/operate/grow.md"), "utf8");
const ADDRESS = /127\.0\.0\.1:\d+/g;
const COMMAND_TIMEOUT_MS = 180_000;

/** Returns the guide's sections. The first line of a `properties` block names its file. */
function parseSections(guide) {
  const [, ...sections] = guide.replaceAll("\\\n", "").split("\n## ");
  return sections.map((section) => ({
    title: section.split("\n")[0],
    files: [...section.matchAll(/```properties\n# (\S+)\n(.*?)```/gs)].map(([, name, text]) => ({ name, text })),
    commands: [...section.matchAll(/```sh\n(.*?)```/gs)].flatMap(([, block]) => block.split("\n").filter(Boolean)),
  }));
}

/** Starts a shell in `dir`. The shell and its servers form a process group, which ends when this process does. */
function startShell(dir, logFile) {
  symlinkSync(resolve(binary()), join(dir, "skylark"));
  const log = openSync(logFile, "a");
  const shell = spawn("/bin/sh", ["-c", "{ cat; kill -9 0; } | /bin/sh"], {
    cwd: dir,
    env: { PATH: `${dir}:${process.env.PATH}` },
    stdio: ["pipe", "pipe", log],
    detached: true,
  });
  const codes = [];
  createInterface({ input: shell.stdout }).on("line", (line) => codes.push(line));
  return {
    /** Runs a command, and returns its exit code. */
    async run(command) {
      appendFileSync(logFile, `${new Date().toISOString()} $ ${command}\n`);
      shell.stdin.write(`{ ${command}\n} </dev/null >&2; echo $?\n`);
      return Number(await waitFor(command, () => codes.shift(), COMMAND_TIMEOUT_MS));
    },
    close: () => shell.stdin.end(),
  };
}

test("a cluster grows and shrinks without losing or reordering messages", async (t) => {
  const addresses = new Map();
  for (const address of new Set(GUIDE.match(ADDRESS))) addresses.set(address, await reserveAddress());
  const guide = GUIDE.replace(ADDRESS, (address) => addresses.get(address));
  const listeners = (role) => [...new Set(guide.match(new RegExp(`(?<=^skylark ${role} .*--listen )\\S+`, "gm")))];

  const dir = folder();
  const logFile = join(dir.path, "output.log");
  const [shell, clients] = [startShell(dir.path, logFile), new Clients()];
  const run = async (command) => assert.equal(await shell.run(command), 0, `failed: ${command}`);
  const afterSection = new Map([
    ["Start one server", () => clients.start(listeners("namesrv"), join(dir.path, "server.pem"), logFile)],
    [
      "Change a password while a server is down",
      async () => {
        for (const server of [...listeners("namesrv"), ...listeners("broker")]) {
          const signIn = `skylark admin getUser -u shop -b ${server}`;
          await run(`${signIn} && ! ${signIn} --secret-key FIRST-SECRET`);
        }
      },
    ],
    [
      "Restart a group",
      () => {
        for (const sender of ["java keyed", "npm keyed", "http keyed"]) {
          const hasMoved = clients.acked.some(({ body, broker }) => body.startsWith(sender) && broker === "broker-b");
          assert.ok(hasMoved, `${sender} never used broker-b`);
        }
      },
    ],
    // Only the catalog's owner can create a user.
    ["Drain the first group", () => run("skylark user create late --password LATE-SECRET")],
  ]);

  try {
    for (const { title, files, commands } of parseSections(guide)) {
      for (const { name, text } of files) writeFileSync(join(dir.path, name), text);
      for (const command of commands) await run(command);
      await afterSection.get(title)?.();
      afterSection.delete(title);
      await clients.check();
      const calls = commands.filter((command) => command.startsWith("skylark "));
      const starts = calls.filter((command) => command.includes(" & ")).length;
      t.diagnostic(`${title}: starts=${starts} commands=${calls.length - starts} messages=${clients.acked.length}`);
    }
    assert.deepEqual([...afterSection.keys()], [], "the guide lacks these sections");
    assert.ok(!readFileSync(logFile, "utf8").includes("panicked"), "a server panicked");
  } catch (error) {
    console.error(`end of ${logFile}:\n${readFileSync(logFile, "utf8").slice(-4000)}`);
    throw error;
  } finally {
    await clients.stop().finally(shell.close);
  }
  dir.remove();
});
