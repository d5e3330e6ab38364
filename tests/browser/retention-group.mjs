// The Raft group of retention.test.mjs: three broker processes, each with a fixed address.

import { readdirSync, rmSync, writeFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { folder, reserveAddress, serve, waitFor } from "./support.mjs";

export const NODES = [0, 1, 2];
export const TIMEOUT_MS = 120_000;

export class RaftGroup {
  home = folder();
  /** The NameServer's address. */
  namesrv;
  #namesrvProcess;
  #nodes = new Map();

  /** Starts the NameServer, and writes each node's configuration file with the further `settings`. */
  async prepare(settings) {
    const dir = join(this.home.path, "namesrv");
    this.#namesrvProcess = await serve(this.home, ["namesrv", "--listen", "127.0.0.1:0", "--dir", dir]);
    this.namesrv = this.#namesrvProcess.namesrv;
    const peers = await Promise.all(NODES.map(async (id) => `n${id}-${await reserveAddress()}`));
    for (const id of NODES) {
      const [bindAddress, listenPort] = (await reserveAddress()).split(":");
      const raft = {
        enableDLegerCommitLog: true,
        dLegerGroup: "g",
        dLegerPeers: peers.join(";"),
        dLegerSelfId: `n${id}`,
      };
      const all = { brokerName: "g", namesrvAddr: this.namesrv, bindAddress, listenPort, ...raft, ...settings };
      const lines = Object.entries(all).map(([name, value]) => `${name}=${value}\n`);
      writeFileSync(`${this.store(id)}.conf`, lines.join(""));
    }
  }

  store(id) {
    return join(this.home.path, `n${id}`);
  }

  async start(id) {
    this.#nodes.set(
      id,
      await serve(this.home, ["broker", "--config", `${this.store(id)}.conf`, "--dir", this.store(id)]),
    );
  }

  async kill(id) {
    const node = this.#nodes.get(id);
    this.#nodes.delete(id);
    await node?.kill();
  }

  /** Kills a node and deletes its store. */
  async destroy(id) {
    await this.kill(id);
    rmSync(this.store(id), { recursive: true });
  }

  async close() {
    await Promise.all([this.#namesrvProcess?.kill(), ...NODES.map((id) => this.kill(id))]);
  }

  /** Waits until the route names a running node as the leader, and returns that node. */
  async leader(client) {
    const find = async () => {
      const { brokers } = await client.admin.clusters();
      return [...this.#nodes].find(
        ([, { broker }]) => broker === brokers[0]?.addresses.find(({ id }) => id === 0)?.address,
      );
    };
    return (await waitFor("a leader", find, TIMEOUT_MS))[0];
  }

  /** Waits until every node knows that all nodes are voters. */
  async waitForVoters() {
    const isReady = async (id) => {
      // The file is missing for a moment during each update.
      const state = await readFile(join(this.store(id), "config/replica.json"), "utf8").then(JSON.parse, () => null);
      return state && !state.lacksTables && state.members.filter(({ learns }) => !learns).length === NODES.length;
    };
    const areReady = async () => (await Promise.all(NODES.map(isReady))).every(Boolean);
    await waitFor("all nodes to be voters", areReady, TIMEOUT_MS);
  }

  /** Returns the position of a node's first segment. */
  logStart(id) {
    return Number(readdirSync(join(this.store(id), "commitlog")).sort()[0]);
  }
}
