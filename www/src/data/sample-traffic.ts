// Sample traffic: a shop with healthy consumer groups, one that is too slow, and one that produces dead letters.

import type { Client, Message, OutgoingMessage } from "skylark-mq";
import type { Operator } from "skylark-mq/admin";

const ORDERS = "demo-orders";
const PAYMENTS = "demo-payments";
const EMAILS = "demo-emails";
/** The traffic stops after this time, so that a forgotten tab does not fill the disk. */
const DURATION_MS = 30 * 60_000;
const TICK_MS = 250;
/** The orders that are sent at the start, so that there is lag to look at. */
const BACKLOG = 80;
const PRODUCTS = ["Desk lamp", "Notebook", "Headphones", "Water bottle", "Backpack", "Keyboard", "Plant pot"];
const REGIONS = ["eu-west", "us-east", "ap-east"];

const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

/** Returns an order's messages. */
function messages(order: number): readonly OutgoingMessage[] {
  const keys = `order-${order}`;
  const amount = (((order * 7919) % 18_000) + 499) / 100;
  const body = {
    order,
    product: PRODUCTS[order % PRODUCTS.length],
    quantity: 1 + (order % 3),
    amount,
    currency: "EUR",
  };
  const properties = { region: REGIONS[order % REGIONS.length] ?? "" };
  const tag = order % 11 === 0 ? "canceled" : "created";
  const all: OutgoingMessage[] = [{ topic: ORDERS, tag, keys, properties, body: JSON.stringify(body) }];
  if (order % 2 === 0) all.push({ topic: PAYMENTS, tag: "card", keys, body: JSON.stringify({ order, amount }) });
  if (order % 5 === 0) all.push({ topic: EMAILS, tag: "receipt", keys, body: `Thank you for order ${order}.` });
  return all;
}

/** Creates the sample topics if they are missing, then sends and consumes until `signal` aborts or the time is up. */
export async function runSampleTraffic(client: Client, operator: Operator, signal: AbortSignal): Promise<void> {
  const existing = await client.admin.topics({ signal });
  for (const topic of [ORDERS, PAYMENTS, EMAILS].filter((topic) => !existing.includes(topic))) {
    await client.admin.createTopic(topic, { readQueues: 4, writeQueues: 4, signal });
    // The sample's backlog must not stay owed. Apache's older brokers refuse the attribute.
    await operator
      .planTopic(topic, { attributes: { "reserve.time": "24" } })
      .then((plan) => operator.applyTopic(plan))
      .catch(() => undefined);
  }
  const producer = client.producer({ group: "demo-shop" });
  const stats = await client.admin.topicStats(ORDERS, { signal }).catch(() => []);
  const first = 10_000 + stats.reduce((sum, { max }) => sum + Number(max), 0);
  let sequence = 0;
  const send = async (orders: number): Promise<void> => {
    const batch = Array.from({ length: orders }, () => messages(first + sequence++)).flat();
    const results = await Promise.allSettled(batch.map((message) => producer.send(message)));
    // Only a failure at the start ends the traffic. Later, it continues through a broker's outage.
    const failure = results.find((result) => result.status === "rejected");
    if (failure && sequence === orders) throw failure.reason;
  };
  await send(first === 10_000 ? BACKLOG : 1);

  const consumers = (
    [
      [ORDERS, "demo-shipping", () => undefined],
      [PAYMENTS, "demo-ledger", () => undefined],
      [EMAILS, "demo-mailer", () => undefined],
      [ORDERS, "demo-analytics", () => pause(300)],
      [ORDERS, "demo-billing", bill],
    ] as const
  ).map(([topic, group, handle]) => {
    const consumer = client.consumer(topic, { group, from: "first", retries: 0, prefetch: 32 });
    consumer.run(handle, { failed: () => undefined }).catch(() => undefined);
    return consumer;
  });
  try {
    for (const end = Date.now() + DURATION_MS; Date.now() < end && !signal.aborted;) {
      const wave = Math.sin(Date.now() / 14_000) + Math.sin(Date.now() / 5_300) / 2;
      await Promise.all([send(Math.round(3.5 + wave)), pause(TICK_MS)]);
    }
  } finally {
    await Promise.allSettled(consumers.map((consumer) => consumer.close()));
  }
}

/** Fails for every 97th order, but only at its first delivery, so that resending its dead letter succeeds. */
function bill({ keys, properties }: Message): void {
  const order = Number(keys[0]?.slice("order-".length));
  if (order % 97 === 16 && !("RETRY_TOPIC" in properties)) throw new Error("the payment provider timed out");
}
