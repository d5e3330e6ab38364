// Runs the commands of the guides in docs/operate in one shell, on loopback addresses and free ports.
//
// The shell's ssh, rsync and systemctl act on one directory per host. systemctl runs the ExecStart of the shipped unit under
// the seccomp filters of tests/src/confine.rs.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { appendFileSync, mkdirSync, openSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer, connect as dial } from "node:net";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { Clients } from "./guide-clients.mjs";
import { binary, CONFINE, folder, root, waitFor } from "./support.mjs";

const COMMAND_TIMEOUT_MS = 180_000;
const HOSTS = 6;
const PORTS = [9876, 10911, 10912];

/** Returns a port that is free on all `hosts`, and stays reserved there as with `reserveAddress`. */
async function reservePort(hosts) {
  const peer = createServer((socket) => socket.unref()).listen(0, "127.0.0.1");
  await once(peer.unref(), "listening");
  const reserve = async (localAddress, localPort) => {
    const socket = dial({ host: "127.0.0.1", port: peer.address().port, localAddress, localPort });
    await once(socket, "connect");
    return socket.unref().localPort;
  };
  const port = await reserve(hosts[0]);
  for (const host of hosts.slice(1)) await reserve(host, port);
  return port;
}

/** Returns the scripts that stand in for the commands that act on other hosts. */
function hostCommands(dir, [, listenPort, raftPort]) {
  const unit = readFileSync(join(root, "deploy/skylark.service"), "utf8");
  const execStart = unit
    .match(/^ExecStart=(.*)/m)[1]
    .replace("/usr/local/bin/skylark", `"${resolve(binary())}"`)
    .replace(/ (\/etc\/skylark|\/var\/lib\/skylark)/g, " .$1");
  // Every loopback address is local, so each process must be told which one is its own.
  const variables = `SKYLARK_BROKER_IP1=$HOST SKYLARK_LISTEN_PORT=${listenPort} SKYLARK_HA_LISTEN_PORT=${raftPort}`;
  return {
    ssh: `export HOST=\${1#root@}; shift; cd "${dir}/$HOST" && exec "$@"`,
    rsync: `to=${dir}/$(echo "\${4#root@}" | tr -d :); mkdir -p "$to" && cp -a "$3$(test -d "$3" && echo .)" "$to"`,
    systemctl: `stop() { kill -$1 $(cat pid) && while [ -e pid ]; do sleep 0.02; done; }
      start() {
        (env -i $(grep -s ^SKY etc/skylark/group.env) ${variables} "${CONFINE}" ${execStart} & echo $! >pid; wait $!; echo "$HOST exited with $?"; rm pid) &
        until [ -s pid ]; do sleep 0.02; done
      }
      case $1 in enable | start) start ;; stop) stop TERM ;; kill) stop KILL ;; restart) stop TERM && start ;; *) exit 1 ;; esac`,
  };
}

/** Splits a page into its sections. A file is a `properties` block with its name in the first line, or a `json` block. */
function parseSections(page) {
  const sections = page.split(/\n#{2,} /).slice(1);
  const blocks = (section, kind) =>
    [...section.matchAll(new RegExp(`\`\`\`${kind}\\n(.*?)\`\`\``, "gs"))].map(([, it]) => it);
  return sections.map((section) => ({
    title: section.split("\n")[0],
    files: [
      ...blocks(section, "properties").map((text) => ({ name: text.match(/^# (\S+)/)[1], text })),
      ...blocks(section, "json").map((text) => ({ name: section.match(/`(\S+\.json)`/)[1], text })),
    ],
    commands: blocks(section, "sh").flatMap((block) => block.trim().split(/\n(?!\s|done)/)),
    scripts: blocks(section, "js"),
  }));
}

export class Guide {
  clients = new Clients();
  #temp = folder();
  dir = this.#temp.path;
  #logFile = join(this.dir, "output.log");
  #network = `127.${randomInt(1, 255)}.${randomInt(1, 255)}`;
  #ports;
  #shell;
  #codes = [];

  /** Calls `body` with a new guide, and prints the end of its log if that fails. */
  static async use(body) {
    const guide = new Guide();
    await guide.#start();
    try {
      await body(guide);
      assert.doesNotMatch(guide.#log(), /panicked|exited with (?!0|137)/);
    } catch (error) {
      console.error(`end of ${guide.#logFile}:\n${guide.#log().slice(-6000)}`);
      throw error;
    } finally {
      await guide.clients.stop().finally(() => guide.#shell.stdin.end());
    }
    guide.#temp.remove();
  }

  /** Starts the shell. It forms a process group with its servers, which ends when this process does. */
  async #start() {
    const hosts = Array.from({ length: HOSTS }, (_, index) => this.host(index + 1));
    this.#ports = [];
    for (const _ of PORTS) this.#ports.push(await reservePort(hosts));
    const bin = join(this.dir, "bin");
    mkdirSync(bin);
    symlinkSync(resolve(binary()), join(bin, "skylark"));
    for (const [name, script] of Object.entries(hostCommands(this.dir, this.#ports))) {
      writeFileSync(join(bin, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
    }
    this.#shell = spawn("/bin/sh", ["-c", "{ cat; kill -9 0; } | /bin/sh"], {
      cwd: this.dir,
      env: { PATH: `${bin}:${process.env.PATH}` },
      stdio: ["pipe", "pipe", openSync(this.#logFile, "a")],
      detached: true,
    });
    createInterface({ input: this.#shell.stdout }).on("line", (line) => this.#codes.push(line));
  }

  #log() {
    return readFileSync(this.#logFile, "utf8");
  }

  /** Returns the address that stands for 10.0.0.`number`. */
  host(number) {
    return `${this.#network}.${number}`;
  }

  /** Replaces the guides' addresses and ports in `text`. */
  localize(text) {
    return text
      .replace(/(?<=--peers )\S+/g, (list) => list.replace(/,|$/g, ":9876$&"))
      .replace(/:(\d+)\b/g, (all, port) => (PORTS.includes(+port) ? `:${this.#ports[PORTS.indexOf(+port)]}` : all))
      .replaceAll("10.0.0.", `${this.#network}.`);
  }

  /** Returns the sections of a page by title. */
  read(name) {
    const page = readFileSync(join(root, "docs/operate", name), "utf8");
    return Object.fromEntries(parseSections(page).map((section) => [section.title, section]));
  }

  /** Runs a command, which must succeed. */
  async run(command) {
    const localized = this.localize(command);
    appendFileSync(this.#logFile, `${new Date().toISOString()} $ ${localized}\n`);
    this.#shell.stdin.write(`{ ${localized}\n} </dev/null >&2; echo $?\n`);
    assert.equal(await waitFor(command, () => this.#codes.shift(), COMMAND_TIMEOUT_MS), "0", `failed: ${command}`);
  }

  /** Writes a section's files, and runs its commands after `edit`. */
  async follow({ files, commands }, edit = (command) => command) {
    for (const { name, text } of files) writeFileSync(join(this.dir, name), this.localize(text));
    for (const command of commands) await this.run(edit(command));
  }

  /** Sets up the three hosts of "Run in production", and starts the clients. */
  async setUp() {
    await this.follow(this.read("production.md")["Set up the cluster"]);
    const namesrvs = [1, 2, 3].map((number) => this.localize(`10.0.0.${number}:9876`));
    await this.clients.start(namesrvs, join(this.dir, "mq/ca.pem"), this.#logFile);
    await this.clients.check();
  }
}
