// The clients of guide.mjs. Java, npm and HTTP clients each send every kind of message, and each receives all of them.
//
// A body is "SENDER KIND KEY NUMBER". A sender repeats a message until it is acknowledged, as an application would.

import assert from "node:assert/strict";
import { once, setMaxListeners } from "node:events";
import { appendFileSync, readFileSync } from "node:fs";
import { request } from "node:https";
import { createInterface } from "node:readline";
import { json, text } from "node:stream/consumers";
import { setTimeout as pause } from "node:timers/promises";
import { connect } from "../../target/npm/skylark-mq/index.js";
import { java, waitFor } from "./support.mjs";

const [USER, SECRET] = ["shop", "SHOP-SECRET"];
const CLIENTS = ["java", "npm", "http"];
const TOPICS = { plain: "shop-events", keyed: "shop-orders", delayed: "shop-events", lite: "shop-inbox" };
const KINDS = Object.keys(TOPICS);
const LITE = "ann";
const KEYS = 4;
const INTERVAL_MS = 200;
const DELAY_MS = 3000;
const TIMEOUT_MS = 120_000;

export class Clients {
  /** The acknowledged sends, as `{ body, broker }`. */
  acked = [];
  /** The bodies that each client received, in the order of their first delivery. */
  #received = Object.fromEntries(CLIENTS.map((client) => [client, new Set()]));
  #gaps = [];
  #stop = new AbortController();
  #requests = 0;
  #namesrvs;
  #ca;
  #logFile;
  #java;
  #npm;

  /** Starts all clients. They append their errors to `logFile`. */
  async start(namesrvs, caFile, logFile) {
    [this.#namesrvs, this.#ca, this.#logFile] = [namesrvs, readFileSync(caFile, "utf8"), logFile];
    setMaxListeners(0, this.#stop.signal);
    this.#startJava(caFile);
    await this.#startNpm();
    this.#startHttp();
  }

  async stop() {
    this.#stop.abort();
    await Promise.all([this.#java?.stop(), this.#npm?.close({ timeout: 0 })]);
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

  #log(source, error) {
    if (!this.#stop.signal.aborted) appendFileSync(this.#logFile, `${new Date().toISOString()} ${source}: ${error}\n`);
  }

  async #repeat(name, action) {
    while (!this.#stop.signal.aborted) {
      await action().catch((error) => this.#log(name, error));
      await pause(INTERVAL_MS);
    }
  }

  /** Starts a sender for each kind. `send` returns the name of the broker that acknowledged the message. */
  #startSenders(client, send) {
    for (const kind of KINDS) {
      let number = 0;
      void this.#repeat(`${client} ${kind}`, async () => {
        const key = kind === "lite" ? LITE : `key${number % KEYS}`;
        const body = `${client} ${kind} ${key} ${number}`;
        this.acked.push({ body, broker: await send(kind, key, body) });
        number++;
      });
    }
  }

  #startJava(caFile) {
    this.#java = java("soak", "grow", this.#namesrvs.join(";"), USER, SECRET, caFile);
    void this.#repeat("java", async () => {
      for (const { kind, body, broker, error } of this.#java.reports.splice(0)) {
        if (kind === "acked") this.acked.push({ body, broker });
        else if (kind === "received") this.#received.java.add(body);
        else this.#log(body, error);
      }
    });
  }

  async #startNpm() {
    const urls = this.#namesrvs.map((address) => `tcp://${address}`);
    this.#npm = await connect(urls, { tls: true, ca: this.#ca, accessKey: USER, secretKey: SECRET, wait: true });
    for (const [topic, options] of [
      [TOPICS.plain, { group: "shop-npm" }],
      [TOPICS.keyed, { group: "shop-npm-ordered", ordered: true }],
      [TOPICS.lite, { lite: LITE, broadcast: true }],
    ]) {
      const gap = (range) => this.#gaps.push({ client: "npm", topic, ...range });
      const consumer = this.#npm.consumer(topic, { ...options, from: "first", gap });
      void consumer.run((message) => this.#received.npm.add(message.text()));
    }
    const producer = this.#npm.producer();
    this.#startSenders("npm", async (kind, key, body) => {
      const fields = { delayed: { delay: DELAY_MS }, lite: { lite: key } }[kind];
      const sent = await producer.send({ topic: TOPICS[kind], body, ...fields }, kind === "keyed" ? { by: key } : {});
      assert.equal(sent.status, "SEND_OK");
      return sent.queue.broker;
    });
  }

  #startHttp() {
    for (const topic of [TOPICS.plain, TOPICS.keyed, `${TOPICS.lite}/${LITE}`]) {
      const headers = {};
      void this.#repeat(`http stream of ${topic}`, async () => {
        for await (const { event = "message", id, data } of events(await this.#http(`${topic}?from=first`, headers))) {
          if (event === "gap") this.#gaps.push({ client: "http", topic, data });
          else if (event !== "message") this.#log(`http stream of ${topic}`, `${event} ${data}`);
          else if (data) this.#received.http.add(JSON.parse(data).body);
          if (id) headers["last-event-id"] = id;
        }
      });
    }
    this.#startSenders("http", async (kind, key, body) => {
      const suffix = { plain: "", keyed: `?orderKey=${key}`, delayed: `?delayMs=${DELAY_MS}`, lite: `/${key}` }[kind];
      return (await json(await this.#http(TOPICS[kind] + suffix, {}, body))).broker;
    });
  }

  /** Makes a request to the next NameServer, and follows redirects with the credentials. */
  async #http(path, headers, body) {
    const method = body ? "POST" : "GET";
    const options = { method, headers, ca: this.#ca, auth: `${USER}:${SECRET}`, signal: this.#stop.signal };
    let url = `https://${this.#namesrvs[this.#requests++ % this.#namesrvs.length]}/topics/${path}`;
    for (let redirects = 0; ; redirects++) {
      // After the response has started, its stream reports the errors.
      const outgoing = request(url, options).on("error", () => {});
      const [response] = await once(outgoing.end(body), "response");
      if (response.statusCode === 200) return response;
      const reason = await text(response);
      if (response.statusCode !== 307 || redirects === 3) throw new Error(`${response.statusCode} ${reason.trim()}`);
      url = response.headers.location;
    }
  }
}

/** Parses a stream of server-sent events. */
async function* events(input) {
  let fields = {};
  for await (const line of createInterface({ input })) {
    const [, name, value] = line.match(/^(\w+): ?(.*)/) ?? [];
    if (name) fields[name] = value;
    if (line === "") {
      yield fields;
      fields = {};
    }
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
