// Runs the Java, npm and HTTP clients for guide.mjs, and checks that each receives the messages of all.

import assert from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { KEYS, SECRET, ShopLoad, USER } from "./shop-load.mjs";
import { java, waitFor } from "./support.mjs";

const CLIENTS = ["java", "npm", "http"];
const KINDS = ["plain", "keyed", "delayed", "lite"];
const INTERVAL_MS = 200;
const TIMEOUT_MS = 120_000;

export class Clients {
  /** The acknowledged sends, as `{ body, broker }`. */
  acked = [];
  /** The bodies that each client received, in the order of their first delivery. */
  #received = Object.fromEntries(CLIENTS.map((client) => [client, new Set()]));
  #gaps = [];
  #java;
  #poller;
  #load;

  /** Starts all clients. They append their errors to `logFile`. */
  async start(namesrvs, caFile, logFile) {
    const record = (event) => {
      if (event.kind === "acked") this.acked.push(event);
      else if (event.kind === "received") this.#received[event.client].add(event.body);
      else if (event.kind === "gap") this.#gaps.push(event);
      else appendFileSync(logFile, `${new Date().toISOString()} ${event.source ?? event.body}: ${event.error}\n`);
    };
    this.#java = java("soak", "grow", namesrvs.join(";"), USER, SECRET, caFile, KINDS.join(), `${INTERVAL_MS}`);
    this.#poller = setInterval(() => this.#java.reports.splice(0).forEach(record), INTERVAL_MS);
    this.#load = new ShopLoad(namesrvs, caFile, KINDS, INTERVAL_MS, record);
    await this.#load.start();
  }

  async stop() {
    clearInterval(this.#poller);
    await Promise.all([this.#java?.stop(), this.#load?.stop()]);
  }

  /**
   * Waits until every sender makes progress, and until those in `moved` have used `broker`. Then checks the delivery of all
   * messages that are acknowledged by then.
   */
  async check(moved = [], broker = "") {
    const start = this.acked.length;
    const senders = CLIENTS.flatMap((client) => KINDS.map((kind) => `${client} ${kind}`));
    const sentBy = (sender) => this.acked.slice(start).filter(({ body }) => body.startsWith(sender));
    await waitForNone("stalled senders", () => senders.filter((sender) => sentBy(sender).length < KEYS));
    const hasMoved = (sender) => sentBy(sender).some((sent) => sent.broker === broker);
    await waitForNone(`senders that never use ${broker}`, () => moved.filter((sender) => !hasMoved(sender)));

    const bodies = this.acked.map(({ body }) => body);
    for (const [client, received] of Object.entries(this.#received)) {
      await waitForNone(`messages that ${client} lacks`, () => bodies.filter((body) => !received.has(body)));
      assertOrder(client, received);
    }
    assert.deepEqual(this.#gaps, []);
  }
}

async function waitForNone(what, list) {
  await waitFor(what, () => list().length === 0, TIMEOUT_MS).catch(() => {
    assert.fail(`${list().length} ${what}: ${list().slice(0, 20).join(", ")}`);
  });
}

function assertOrder(receiver, bodies) {
  const last = new Map();
  for (const body of bodies) {
    const [sender, kind, key, number] = body.split(" ");
    // Java's producer does not reveal its keys, and its consumer reads lite messages from the parent's queues.
    if (!(kind === "keyed" && sender !== "java") && !(kind === "lite" && receiver !== "java")) continue;
    const sequence = `${sender} ${key}`;
    const previous = last.get(sequence) ?? -1;
    assert.ok(Number(number) > previous, `${receiver} received "${body}" after number ${previous}`);
    last.set(sequence, Number(number));
  }
}
