// The npm and HTTP clients of the guides' tests and of the random operations test. GrowLoad.java has the Java clients.
// Each client sends every kind of message, and receives all of them.
//
// A body is "SENDER KIND KEY NUMBER". A sender repeats a message until it is acknowledged, as an application would.

import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once, setMaxListeners } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { createInterface } from "node:readline";
import { json, text } from "node:stream/consumers";
import { setTimeout as pause } from "node:timers/promises";
import { connect } from "../../target/npm/skylark-mq/index.js";

export const [USER, SECRET] = ["shop", "SHOP-SECRET"];
export const KEYS = 4;
const TOPICS = {
  plain: "shop-events",
  keyed: "shop-orders",
  delayed: "shop-events",
  lite: "shop-inbox",
  job: "shop-jobs",
};
const LITE = "ann";
const DELAY_MS = 3000;
const BACKOFF_MS = 1000;

export class ShopLoad {
  #stop = new AbortController();
  #requests = 0;
  #namesrvs;
  #ca;
  #auth;
  #kinds;
  #intervalMs;
  #report;
  #npm;
  #worker;
  #isMixed;
  #member;
  #replay;
  #tails = 0;

  /** An empty `caFile` disables TLS. `report` gets events whose `kind` is `acked`, `failed`, `received`, `gap` or `error`. */
  constructor(namesrvs, caFile, kinds, intervalMs, report) {
    [this.#namesrvs, this.#ca, this.#kinds] = [namesrvs, caFile ? readFileSync(caFile, "utf8") : undefined, kinds];
    this.#intervalMs = intervalMs;
    this.#report = (event) => this.#stop.signal.aborted || report(event);
    setMaxListeners(0, this.#stop.signal);
  }

  async start({ timeout, hasUsers = true, isMixed = false } = {}) {
    this.#isMixed = isMixed;
    this.#auth = hasUsers ? `${USER}:${SECRET}` : undefined;
    await this.#startNpm({ timeout });
    this.#startHttp();
    if (this.#kinds.includes("job")) {
      this.startWorker();
      this.#startHttpWorker();
    }
  }

  async stop() {
    this.#stop.abort();
    await this.#npm?.close({ timeout: 0 });
  }

  /** Starts the npm worker, which fails the first attempt of the jobs of `key0`. */
  startWorker() {
    const handler = (job) => {
      if (job.reconsumeTimes === 0 && job.text().includes("key0")) throw new Error("the first attempt fails");
      this.#received("npm", job.text());
    };
    const options = { group: this.#isMixed ? undefined : "shop-npm-jobs", concurrency: 4, backoff: () => BACKOFF_MS };
    this.#worker = this.#npm.worker(TOPICS.job, handler, options);
    this.startMember();
  }

  stopWorker() {
    this.stopMember();
    return this.#worker.close();
  }

  /** Keeps a second member of the worker's group running. Each of its processes has the next mode. */
  startMember(turn = 0) {
    if (!this.#isMixed) return;
    const options = { urls: this.#urls(), connect: this.#connectOptions(), topic: TOPICS.job, turn };
    const member = fork(new URL("shop-member.mjs", import.meta.url), [JSON.stringify(options)], { stdio: "ignore" });
    member.on("message", (body) => this.#received("npm", body));
    member.on("exit", () => this.#member === member && this.startMember(turn + 1));
    this.#member = member;
  }

  stopMember() {
    this.#member?.kill();
    this.#member = undefined;
  }

  /** Reads the keyed topic from its start with an ordered group, and reports each message as `replayed`. */
  startReplay() {
    this.#replay = this.#npm.consumer(TOPICS.keyed, { group: "shop-replay", ordered: true, from: "first", gap() {} });
    void this.#replay.run((message) => this.#report({ kind: "replayed", body: message.text() }));
  }

  async stopReplay() {
    await this.#replay.close();
    this.#report({ kind: "replay ended" });
  }

  /** Follows a topic from its end, and reports each message as `tail` with the number of this stream. */
  openTail() {
    const tail = this.#tails++;
    const headers = {};
    void this.#repeat(`tail ${tail}`, async () => {
      for await (const { event = "message", id, data } of events(await this.#http(TOPICS.plain, headers))) {
        if (event === "message" && data) this.#report({ kind: "tail", tail, body: JSON.parse(data).body });
        if (id) headers["last-event-id"] = id;
      }
    });
  }

  #urls() {
    return this.#namesrvs.map((address) => `tcp://${address}`);
  }

  #connectOptions() {
    return { tls: !!this.#ca, ca: this.#ca, accessKey: USER, secretKey: SECRET, wait: true };
  }

  #received(client, body) {
    this.#report({ kind: "received", client, body, at: Date.now() });
  }

  async #repeat(source, action) {
    while (!this.#stop.signal.aborted) {
      await action().catch((error) => this.#report({ kind: "error", source, error: `${error}` }));
      await pause(this.#intervalMs);
    }
  }

  /** Starts a sender for each kind. `send` returns the name of the broker that acknowledged the message. */
  #startSenders(client, send) {
    for (const kind of this.#kinds) {
      let [number, since] = [0, 0];
      void this.#repeat(`${client} ${kind}`, async () => {
        const key = kind === "lite" ? LITE : `key${number % KEYS}`;
        const [body, start] = [`${client} ${kind} ${key} ${number}`, Date.now()];
        since ||= start;
        try {
          this.#report({ kind: "acked", body, since, broker: await send(kind, key, body) });
          [number, since] = [number + 1, 0];
        } catch (error) {
          this.#report({ kind: "failed", body, error: `${error}`, elapsedMs: Date.now() - start });
        }
      });
    }
  }

  async #startNpm(producerOptions) {
    this.#npm = await connect(this.#urls(), this.#connectOptions());
    for (const [topic, options] of [
      [TOPICS.plain, { group: "shop-npm" }],
      [TOPICS.keyed, { group: "shop-npm-ordered", ordered: true }],
      [TOPICS.lite, { lite: LITE, broadcast: true }],
    ]) {
      const gap = (range) => this.#report({ kind: "gap", client: "npm", topic, range });
      const consumer = this.#npm.consumer(topic, { ...options, from: "first", gap });
      void consumer.run((message) => this.#received("npm", message.text()));
    }
    const producer = this.#npm.producer(producerOptions);
    this.#startSenders("npm", async (kind, key, body) => {
      const fields = { delayed: { delay: DELAY_MS }, lite: { lite: key }, job: { tag: key } }[kind];
      const sent = await producer.send({ topic: TOPICS[kind], body, ...fields }, kind === "keyed" ? { by: key } : {});
      assert.equal(sent.status, "SEND_OK");
      return sent.queue.broker;
    });
  }

  #startHttp() {
    for (const topic of [TOPICS.plain, TOPICS.keyed, `${TOPICS.lite}/${LITE}`]) {
      const [headers, source] = [{}, `http stream of ${topic}`];
      void this.#repeat(source, async () => {
        for await (const { event = "message", id, data } of events(await this.#http(`${topic}?from=first`, headers))) {
          if (event === "gap") this.#report({ kind: "gap", client: "http", topic, range: data });
          else if (event !== "message") this.#report({ kind: "error", source, error: `${event} ${data}` });
          else if (data) this.#received("http", JSON.parse(data).body);
          if (id) headers["last-event-id"] = id;
        }
      });
    }
    this.#startSenders("http", async (kind, key, body) => {
      const suffix = { keyed: `?orderKey=${key}`, delayed: `?delayMs=${DELAY_MS}`, lite: `/${key}` }[kind] ?? "";
      return (await json(await this.#http(TOPICS[kind] + suffix, {}, body))).broker;
    });
  }

  #startHttpWorker() {
    const call = async (action) => json(await this.#http(`${TOPICS.job}/groups/shop-http-jobs/${action}`, {}, ""));
    void this.#repeat("http worker", async () => {
      for (;;) {
        const { messages } = await call("receive?max=32&leaseMs=30000");
        for (const { body } of messages) this.#received("http", body);
        await Promise.all(messages.map(({ receipt }) => call(`ack?receipt=${receipt}`)));
      }
    });
  }

  /** Makes a request to the next NameServer, and follows redirects with the credentials. */
  async #http(path, headers, body) {
    const method = body === undefined ? "GET" : "POST";
    const options = { method, headers, ca: this.#ca, auth: this.#auth, signal: this.#stop.signal };
    const [scheme, { request }] = this.#ca ? ["https", https] : ["http", http];
    let url = `${scheme}://${this.#namesrvs[this.#requests++ % this.#namesrvs.length]}/topics/${path}`;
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
