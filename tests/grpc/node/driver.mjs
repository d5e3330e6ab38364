// Drives the official Node.js client. tests/tests/grpc_clients/driver.rs describes the protocol.

import { createInterface } from "node:readline";
import rocketmq from "rocketmq-client-nodejs";
import definitions from "rocketmq-client-nodejs/proto/apache/rocketmq/v2/definition_pb.js";

const { ConsumeResult, FilterExpression, LitePushConsumerBuilder, Producer, PushConsumer, SimpleConsumer } = rocketmq;
const { FilterType, TransactionResolution } = definitions;
const POLL_MS = 5000;

/** Clients, transactions, received messages and pending callbacks. The index is the handle. */
const objects = [];
const register = (object) => objects.push(object) - 1;
const emit = (line) => process.stdout.write(`${JSON.stringify(line)}\n`);

function describe(view, handle) {
  return {
    handle,
    id: view.messageId,
    topic: view.topic,
    body: view.body.toString(),
    tag: view.tag,
    keys: view.keys,
    properties: Object.fromEntries(view.properties),
    group: view.messageGroup,
    lite: view.liteTopic,
    deliverAt: view.deliveryTimestamp?.getTime(),
    priority: view.priority,
    bornAt: view.bornTimestamp?.getTime(),
    attempt: view.deliveryAttempt,
  };
}

async function open({ kind, endpoint, user, secret, tls, topics, group, tags, sql, callbacks }) {
  // Reports a listener or checker call, and waits until the test resolves it.
  const callback = (view) =>
    new Promise((resolve) => emit({ to: callbacks, result: describe(view, register(resolve)) }));
  const checker = {
    check: async (view) => ((await callback(view)) ? TransactionResolution.COMMIT : TransactionResolution.ROLLBACK),
  };
  const messageListener = {
    consume: async (view) => ((await callback(view)) ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE),
  };
  const sessionCredentials = user && { accessKey: user, accessSecret: secret };
  const config = { endpoints: endpoint, namespace: "", sessionCredentials, sslEnabled: tls };
  if (kind === "litePush") {
    const builder = new LitePushConsumerBuilder().setClientConfiguration(config).setConsumerGroup(group);
    return builder.bindTopic(topics[0]).setMessageListener(messageListener).build();
  }
  const filter = sql ? new FilterExpression(sql, FilterType.SQL) : new FilterExpression(tags);
  const consumer = { ...config, consumerGroup: group, subscriptions: new Map(topics.map((topic) => [topic, filter])) };
  const constructors = {
    producer: () => new Producer({ ...config, topic: topics, checker }),
    simple: () => new SimpleConsumer({ ...consumer, awaitDuration: POLL_MS }),
    push: () => new PushConsumer({ ...consumer, messageListener }),
  };
  const client = constructors[kind]();
  await client.startup();
  return client;
}

async function send(producer, { message, transaction }) {
  const options = {
    topic: message.topic,
    body: Buffer.from(message.body),
    tag: message.tag,
    keys: message.keys,
    properties: new Map(Object.entries(message.properties ?? {})),
    messageGroup: message.group,
    liteTopic: message.lite,
    deliveryTimestamp: message.deliverAt && new Date(message.deliverAt),
    priority: message.priority,
  };
  const receipt = await producer.send(options, objects[transaction]);
  return { id: receipt.messageId, recallHandle: receipt.recallHandle };
}

const operations = {
  open: async (_, request) => register(await open(request)),
  begin: (producer) => register(producer.beginTransaction()),
  send,
  recall: async (producer, { topic, recallHandle }) => (await producer.recallMessage(topic, recallHandle)).messageId,
  receive: async (consumer, { max, invisibleSeconds }) =>
    (await consumer.receive(max, invisibleSeconds * 1000)).map((view) => describe(view, register(view))),
  ack: (consumer, { message }) => consumer.ack(objects[message]),
  changeInvisible: (consumer, { message, invisibleSeconds }) =>
    consumer.changeInvisibleDuration(objects[message], invisibleSeconds * 1000),
  subscribeLite: (consumer, { lite }) => consumer.subscribeLite(lite),
  commit: (transaction) => transaction.commit(),
  rollback: (transaction) => transaction.rollback(),
  resolve: (resolve, { success }) => resolve(success),
  close: (client) => client.shutdown(),
};

async function serve(request) {
  try {
    emit({ to: request.id, result: (await operations[request.op](objects[request.target], request)) ?? true });
  } catch (error) {
    emit({ to: request.id, error: `${error.code}: ${error}` });
  }
}

createInterface({ input: process.stdin })
  .on("line", (line) => serve(JSON.parse(line)))
  .on("close", () => process.exit(0));
