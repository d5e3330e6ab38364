// Topics with a retention outlive the other traffic of a Raft group with `maxLogBytes`. The release tier sends 5 GB.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readdirSync, statSync, watch } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { connect } from "../../target/npm/skylark-mq/index.js";
import { NODES, RaftGroup, TIMEOUT_MS } from "./retention-group.mjs";
import { binary, java, RELEASE_TIER, waitFor } from "./support.mjs";

const [MAX_LOG_BYTES, TRAFFIC_BYTES, AUDIT_MESSAGES] = RELEASE_TIER ? [200e6, 5e9, 1000] : [4e6, 40e6, 100];
/** The allowance for the segments that follow the end of the log. */
const PREALLOCATED_BYTES = RELEASE_TIER ? 100e6 : 12e6;
const CLICK = new Uint8Array(50_000);
const CLICKS_PER_ROUND = TRAFFIC_BYTES / AUDIT_MESSAGES / CLICK.length;
const [ROOM, DEAD_LETTERS] = ["lobby", "%DLQ%billing"];
const KEPT_TOPICS = ["audit", "chat", DEAD_LETTERS];

const skylark = (...args) => promisify(execFile)(binary(), args);

test("kept messages outlive other traffic, a kill during a rewrite, a replaced node and a restore", async (t) => {
  const group = new RaftGroup();
  let client;
  t.after(() => Promise.all([client?.close({ timeout: 0 }), group.close()]));
  await group.prepare({
    maxLogBytes: MAX_LOG_BYTES,
    ...(!RELEASE_TIER && { maxMessageSize: 65_536, mappedFileSizeCommitLog: 512 << 10 }),
  });
  await Promise.all(NODES.map((id) => group.start(id)));
  client = await connect(`tcp://${group.namesrv}`, { timeout: TIMEOUT_MS, wait: true });
  await group.leader(client);
  const traffic = new Traffic(client);
  await traffic.createTopics(group.namesrv);
  await traffic.sendUntil(AUDIT_MESSAGES / 4);

  await killDuringRewrite(group, client, traffic);
  await traffic.sendUntil(AUDIT_MESSAGES / 2);
  const replaced = await replaceAndElect(group, client, traffic);
  await traffic.sendUntil(AUDIT_MESSAGES);
  const { position } = traffic.kept.at(-1);
  while (group.logStart(replaced) <= position) await traffic.sendClicks();
  await checkReaders(group, traffic.kept);
  await waitFor("every store to be within the limit", () =>
    NODES.every((id) => storedBytes(group.store(id)) < MAX_LOG_BYTES + PREALLOCATED_BYTES),
  );

  const archive = join(group.home.path, "backup.skylark");
  await skylark("store", "export", "--online", "--dir", group.store(replaced), archive);
  await Promise.all(NODES.map((id) => group.destroy(id)));
  await skylark("store", "import", "--dir", group.store(0), archive);
  await skylark("store", "verify", "--dir", group.store(0));
  await Promise.all(NODES.map((id) => group.start(id)));
  await traffic.sendRound();
  await group.waitForVoters();
  await checkReaders(group, traffic.kept);
  await group.close();
  group.home.remove();
});

class Traffic {
  /** The messages that must survive, as results of `describe`. */
  kept = [];
  #rounds = 0;
  #client;
  #producer;

  constructor(client) {
    [this.#client, this.#producer] = [client, client.producer({ retries: 20 })];
  }

  /** Creates the topics, and ten dead letters. */
  async createTopics(namesrv) {
    const topic = (...args) => skylark("topic", ...args, "--namesrv", namesrv);
    for (const name of ["audit", "chat", "clicks", "orders"]) await topic("create", name, "--queues", "2");
    for (let n = 0; n < 10; n++) await this.#producer.send({ topic: "orders", body: `order-${n}`, keys: `order-${n}` });
    const billing = this.#client.consumer("orders", { group: "billing", from: "first", retries: 0 });
    const running = billing.run(() => Promise.reject(new Error("declined")), { failed: () => {} });
    await waitFor("the dead-letter topic", () => this.#client.admin.route(DEAD_LETTERS).catch(() => false), TIMEOUT_MS);
    this.kept.push(...(await read(this.#client, DEAD_LETTERS, 10)));
    await Promise.all([billing.close(), running]);
    for (const name of KEPT_TOPICS) await topic("update", name, "--attribute", "reserve.time=720");
  }

  async sendUntil(rounds) {
    while (this.#rounds < rounds) await this.sendRound();
  }

  /** Sends an audit message, a chat message, and their share of the other traffic. */
  async sendRound() {
    for (const [topic, lite] of [["audit"], ["chat", ROOM]]) {
      const body = `${topic}-${this.#rounds}`;
      const sent = await this.#producer.send({ topic, lite, body, keys: body }, { dedupKey: body });
      this.kept.push(describe(topic, sent, body));
    }
    this.#rounds++;
    await this.sendClicks();
  }

  async sendClicks() {
    const send = () => this.#producer.send({ topic: "clicks", body: CLICK });
    await Promise.all(Array.from({ length: CLICKS_PER_ROUND }, send));
  }
}

/** Kills the leader after it has begun to write a part, and before it has deleted that part's segment. */
async function killDuringRewrite(group, client, traffic) {
  for (let attempt = 0; attempt < 20; attempt++) {
    const leader = await group.leader(client);
    const dir = join(group.store(leader), "kept");
    let killed;
    const watcher = watch(dir, (_, name) => {
      if (name.endsWith(".tmp")) killed ??= group.kill(leader);
    }).unref();
    for (let round = 0; !killed && round < AUDIT_MESSAGES / 10; round++) await traffic.sendRound();
    watcher.close();
    if (!killed) continue;
    await killed;
    // The third field of a part's name is the end of its records in the log.
    const wasRewriting = readdirSync(dir).some(
      (name) => Number.parseInt(name.split("-")[2], 16) > group.logStart(leader),
    );
    await group.start(leader);
    if (!wasRewriting) continue;
    await elect(group, client, traffic, leader);
    return;
  }
  assert.fail("no kill interrupted a rewrite");
}

/** Replaces a follower with an empty node, makes that node the leader, and returns it. */
async function replaceAndElect(group, client, traffic) {
  const id = ((await group.leader(client)) + 1) % NODES.length;
  await group.destroy(id);
  await group.start(id);
  await elect(group, client, traffic, id);
  return id;
}

/** Makes a node the leader, by leaving it as the only running node with the latest entries. */
async function elect(group, client, traffic, id) {
  await group.waitForVoters();
  for (let leader = await group.leader(client); leader !== id; leader = await group.leader(client)) {
    const other = NODES.find((node) => node !== id && node !== leader);
    await group.kill(other);
    await traffic.sendClicks();
    await group.kill(leader);
    await group.start(other);
    await traffic.sendClicks();
    await group.start(leader);
  }
}

async function checkReaders(group, kept) {
  const run = java("soak", "history", group.namesrv, ...KEPT_TOPICS);
  const client = await connect(`tcp://${group.namesrv}`, { timeout: TIMEOUT_MS });
  await checkNpm(client, kept).finally(() => client.close());
  assert.equal(await run.ended, 0, "the Java client failed");
  const found = (by) => sorted(run.reports.filter(({ kind }) => kind === by).map(({ kind, ...message }) => message));
  assert.deepEqual(found("pull"), sorted(kept));
  const oldest = sorted(kept.filter(({ offset }) => offset === 0));
  for (const by of ["key", "id", "offsetId"]) assert.deepEqual(found(by), oldest, `Java's lookup by ${by}`);
}

async function checkNpm(client, kept) {
  for (const topic of KEPT_TOPICS) {
    const expected = kept.filter((message) => message.topic === topic);
    for (const { min } of await client.admin.topicStats(topic)) assert.equal(min, 0n, `${topic} lost messages`);
    assert.deepEqual(sorted(await read(client, topic, expected.length)), sorted(expected));
    for (const message of expected.filter((_, index) => index % 9 === 0)) {
      const found = await client.admin.queryMessages(topic, message.body);
      assert.deepEqual(
        found.map((it) => describe(topic, it)),
        [message],
      );
    }
  }
  const history = kept.filter(({ topic }) => topic === "chat").map(({ id }, offset) => [offset, id]);
  const room = await read(client, "chat", history.length, { lite: ROOM, broadcast: true });
  assert.deepEqual(
    room.map(({ offset, id }) => [offset, id]),
    history,
  );
}

async function read(client, topic, count, options = { group: `g${crypto.randomUUID()}` }) {
  const [messages, signal] = [[], AbortSignal.timeout(TIMEOUT_MS)];
  for await (const message of client.consumer(topic, { ...options, from: "first", signal })) {
    if (messages.push(describe(topic, message)) === count) break;
  }
  return messages;
}

/** Returns the fields of a message or a send result that must never change. */
function describe(topic, message, body = message.text()) {
  const position = Number.parseInt(message.offsetMessageId.slice(-16), 16);
  return { topic, queue: message.queue.id, offset: Number(message.offset), position, id: message.messageId, body };
}

function sorted(messages) {
  return messages.toSorted((a, b) => a.position - b.position);
}

/** Returns the size of a store's segments and parts, including preallocated segments. */
function storedBytes(store) {
  const files = ["commitlog", "kept"].flatMap((dir) =>
    readdirSync(join(store, dir)).map((name) => join(store, dir, name)),
  );
  return files.reduce((sum, file) => sum + (statSync(file, { throwIfNoEntry: false })?.size ?? 0), 0);
}
