// Suggests a replacement for an unknown option. Only a program that passes one loads this file.

/** Maps an option to the names that kafkajs, nats.js, mqtt.js and Apache's clients use for it. */
const ALIASES: Readonly<Record<string, string>> = {
  accessKey: "user username",
  allocate: "partitionAssigners",
  body: "value data payload content",
  by: "key partitionKey shardingKey messageGroup",
  clientId: "name instanceName",
  compress: "compression",
  concurrency: "partitionsConsumedConcurrently",
  dedupKey: "msgID idempotencyKey jobId",
  delayLevel: "delayTimeLevel",
  deliverAt: "deliveryTimestamp",
  from: "fromBeginning deliver_policy consumeFromWhere",
  group: "groupId queue durable durable_name consumerGroup producerGroup",
  lite: "liteTopic liteTopics",
  oneway: "acks qos",
  ordered: "orderly",
  prefetch: "max_messages max_ack_pending",
  properties: "headers userProperties",
  queue: "partition",
  readQueues: "numPartitions partitions queues",
  retries: "retry max_deliver maxReconsumeTimes attempts",
  secretKey: "pass password",
  signal: "abortSignal",
  tags: "filter filter_subject",
  timeout: "connectTimeout connectionTimeout requestTimeout",
  tls: "ssl useTLS",
  token: "jwt getToken accessToken",
  topic: "subject",
};

/** Maps a call to the options that programs often pass to another call by mistake. */
const OWNERS: Readonly<Record<string, string>> = {
  "the message": "body lite tag keys properties delay deliverAt delayLevel",
  "the options of send()": "by queue oneway until dedupKey",
  "the options of producer()": "compress check timeout retries",
  "the options of consumer()": "group tags sql from prefetch prefetchBytes broadcast ordered allocate retries lite gap",
  "the options of worker()": "backoff lease",
  "the options of run()": "concurrency failed timeout",
  "the options of connect()": "clientId accessKey secretKey token outbox trace hooks",
  "the tls option of connect()": "cert passphrase servername",
};

export function suggest(name: string, known: readonly string[]): string {
  // Kafka's `key` selects the partition. The similar `keys` does not, so suggesting only that would break the order.
  if (name === "key" && known.includes("keys")) {
    return 'use "by" in the options of send() to keep messages in order, or "keys" to look messages up';
  }
  const [alias] = keysListing(ALIASES, name);
  const match = known.find((option) => option === alias) ?? closest(name, known);
  if (match !== undefined) return `did you mean "${match}"?`;
  for (const option of [name, alias ?? name]) {
    const owners = keysListing(OWNERS, option);
    if (owners.length > 0) return `set "${option}" in ${owners.join(" or ")}`;
  }
  return `expected one of: ${known.join(", ")}`;
}

function keysListing(table: Readonly<Record<string, string>>, name: string): string[] {
  return Object.keys(table).filter((key) => table[key]?.split(" ").includes(name));
}

/** Returns the known name with the most similar spelling, if it is similar enough to be a typo. */
function closest(name: string, known: readonly string[]): string | undefined {
  let best: string | undefined;
  let limit = name.length < 3 ? 0 : name.length < 5 ? 1 : 2;
  for (const option of known) {
    if (Math.abs(option.length - name.length) > limit) continue;
    const distance = editDistance(name.toLowerCase(), option.toLowerCase());
    if (distance <= limit) [best, limit] = [option, distance - 1];
  }
  return best;
}

/** Returns the Levenshtein distance. */
function editDistance(from: string, to: string): number {
  let row = Array.from({ length: to.length + 1 }, (_, column) => column);
  for (let line = 0; line < from.length; line++) {
    const next = [line + 1];
    for (let column = 0; column < to.length; column++) {
      const replaced = (row[column] ?? 0) + (from[line] === to[column] ? 0 : 1);
      next.push(Math.min(replaced, (row[column + 1] ?? 0) + 1, (next[column] ?? 0) + 1));
    }
    row = next;
  }
  return row[to.length] ?? 0;
}
