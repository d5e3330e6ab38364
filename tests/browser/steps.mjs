// The steps of tests/scenarios.txt by the npm package, in Node and in pages. Nothing is imported, so that a page can load this file.

/** Reads the file: the topics to create, and the steps. */
export function parse(text) {
  const lines = text.split("\n").filter((line) => line !== "" && !line.startsWith("#"));
  const steps = lines.map((line) => {
    const [step, gives] = line.split("=>").map((part) => part.trim());
    const [verb, topic, ...rest] = step.split(/\s+/);
    const options = Object.fromEntries(rest.filter((word) => /^[a-z]+=/.test(word)).map((word) => word.split(/=(.*)/)));
    return { line, verb, topic, word: rest.find((word) => !/^[a-z]+=/.test(word)), options, gives };
  });
  return { topics: steps.filter(({ verb }) => verb === "topic"), steps: steps.filter(({ verb }) => verb !== "topic") };
}

export async function create(client, { topics }, prefix) {
  for (const { topic, word, options } of topics) {
    const queues = Number(word);
    await client.admin.createTopic(prefix + topic, { readQueues: queues, writeQueues: queues, perm: Number(options.perm ?? 6) });
  }
}

/** Takes all steps, and returns what came of each. */
export async function take(client, { steps }, prefix) {
  const results = [];
  for (const step of steps) {
    results.push(await ACTIONS[step.verb](client, { ...step, topic: prefix + step.topic, group: prefix + step.options.group }).catch((error) => `error ${error.code}`));
  }
  return results;
}

const text = (message) => [message.text(), message.tag, ...message.keys].filter(Boolean).join(":");

async function read(client, { topic, word, group, options }, more = {}) {
  const [found, count] = [[], Number(word)];
  for await (const message of client.consumer(topic, { group, from: "first", tags: options.tags, ...more })) {
    found.push(text(message));
    message.ack();
    if (found.length === count) break;
  }
  return found;
}

const ACTIONS = {
  async send(client, { topic, word, options: { tag, keys, by, large } }) {
    const { status, queue } = await client.producer().send({ topic, body: word ?? new Uint8Array(Number(large)), tag, keys }, { by });
    return by === undefined ? status : `${status} ${queue.id}`;
  },
  async choose(client, { topic, word, options: { queue } }) {
    const sent = await client.producer().send({ topic, body: word }, { queue: (queues) => queues[Number(queue)] });
    return `${sent.status} ${sent.queue.id}`;
  },
  async oneway(client, { topic, word }) {
    await client.producer().send({ topic, body: word }, { oneway: true });
    return "sent";
  },
  async batch(client, { topic, word }) {
    return (await client.producer().sendBatch(word.split(",").map((body) => ({ topic, body })))).map(({ status }) => status).join(" ");
  },
  consume: async (client, step) => (await read(client, step)).sort().join(" "),
  inorder: async (client, step) => (await read(client, step, { ordered: true })).join(" "),
  async fail(client, { topic, group }) {
    const times = [];
    for await (const message of client.consumer(topic, { group, from: "first" })) {
      times.push(message.reconsumeTimes);
      if (times.length === 2) {
        message.ack();
        break;
      }
      message.nack({ delay: 1_000 });
    }
    return times.join(" ");
  },
  async bury(client, { topic, group }) {
    const consumer = client.consumer(topic, { group, from: "first", retries: 0 });
    (await consumer.next()).value.nack();
    const [buried] = await read(client, { topic: `%DLQ%${group}`, word: "1", group: `${group}-dead`, options: {} });
    await consumer.close();
    return buried;
  },
  async transact(client, { topic, word, options: { commit } }) {
    let status;
    const work = (sent) => {
      status = sent.status;
      if (commit !== "true") throw new Error("no");
    };
    await client.producer({ group: "transactions" }).transaction({ topic, body: word }, work).catch(() => undefined);
    return status;
  },
  async request(client, { topic, word, group }) {
    const consumer = client.consumer(topic, { group, from: "last" });
    await consumer.ready;
    const working = consumer.run((message) => message.reply(`re:${message.text()}`));
    const answer = await client.producer().request({ topic, body: word }, { timeout: 20_000 });
    await consumer.close();
    await working;
    return answer.text();
  },
  async delay(client, { topic, word, group, options: { level } }) {
    await client.producer().send({ topic, body: word, delayLevel: Number(level) });
    const { value } = await client.consumer(topic, { group, from: "first" }).next();
    return value.storedAt - value.bornAt >= 1_000 ? "after 1 s" : "early";
  },
};
