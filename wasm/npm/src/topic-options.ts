// Completes the options of `admin.createTopic`. A request replaces all of a topic's settings on a broker, so an omitted
// option must repeat the value that the topic has there.

import type { SkylarkError } from "./errors.js";
import type { Admin, TopicConfig, TopicOptions } from "./types.js";

const DEFAULT_QUEUES = 8;
const READ_WRITE = 6;

type Settings = Pick<TopicConfig, "readQueues" | "writeQueues" | "perm" | "order" | "attributes">;

export interface TopicRequest extends Omit<Settings, "attributes"> {
  /** `undefined` selects every master. */
  readonly broker: string | undefined;
}

export async function topicRequests(admin: Admin, topic: string, options: TopicOptions): Promise<TopicRequest[]> {
  const ask = { signal: options.signal };
  const route = await admin.route(topic, ask).catch((error: SkylarkError) => {
    const { readQueues, writeQueues, perm } = options;
    // A user who may only create the topic cannot read its values, and so must pass all of them.
    const isComplete = ![readQueues, writeQueues, perm].includes(undefined);
    if (error.codeName === "TOPIC_NOT_EXIST" || (isComplete && error.codeName === "NO_PERMISSION")) return undefined;
    throw error;
  });
  if (route === undefined) return [complete(options, options.broker, undefined)];

  const masters = (await admin.clusters(ask)).brokers.filter(({ addresses }) => addresses.some(({ id }) => id === 0));
  const settingsOn = async (broker: string): Promise<Settings | undefined> => {
    const name = masters.find(({ addresses }) => addresses.some(({ address }) => address === broker))?.name ?? broker;
    try {
      return (await admin.topicConfigs(broker, ask)).find((config) => config.topic === topic);
    } catch (error) {
      if ((error as SkylarkError).codeName !== "NO_PERMISSION") throw error;
      const queues = route.queues.find((queues) => queues.broker === name);
      return queues && { readQueues: queues.read, writeQueues: queues.write, perm: queues.perm, order: false };
    }
  };
  const brokers = options.broker === undefined ? masters.map(({ name }) => name) : [options.broker];
  if (brokers.length === 0) return [complete(options, undefined, undefined)];
  const existing = await Promise.all(brokers.map(settingsOn));
  // A broker without the topic starts with the settings of another.
  const template = existing.find((settings) => settings !== undefined);
  const hasNoOptions = (options.readQueues ?? options.writeQueues ?? options.perm) === undefined;
  return brokers.flatMap((broker, index) => {
    const isDone = existing[index] === undefined ? template?.attributes?.["message.type"] === "LITE" : hasNoOptions;
    return isDone ? [] : [complete(options, broker, existing[index] ?? template)];
  });
}

function complete(options: TopicOptions, broker: string | undefined, existing: Settings | undefined): TopicRequest {
  // A broker keeps more read queues than requested until the removed ones are consumed.
  const read = Number(existing?.attributes?.["transfer.requestedQueues"] ?? existing?.readQueues ?? DEFAULT_QUEUES);
  // An omitted count never leaves a write queue that consumers do not read.
  const readQueues = options.readQueues ?? Math.max(read, options.writeQueues ?? 0);
  const writeQueues = options.writeQueues ?? existing?.writeQueues ?? Math.min(readQueues, DEFAULT_QUEUES);
  const perm = options.perm ?? existing?.perm ?? READ_WRITE;
  return { broker, readQueues, writeQueues, perm, order: existing?.order ?? false };
}
