// Admin requests to the cluster. The WebAssembly module returns each response as a string and an array of numbers, from which this file
// creates the objects that `types.ts` declares.

import { maybe, text, time, whole } from "./check.js";
import type { Read, WasmClient } from "./client.js";
import { UsageError } from "./errors.js";
import { loggable } from "./message.js";
import { ADMIN_OPTIONS, QUERY_OPTIONS, TOPIC_OPTIONS } from "./option-names.js";
import type { Parcel } from "./parcel.js";
import { topicRequests } from "./topic-options.js";
import type { AdminRequest } from "./wasm/client.js";
import type {
  Admin, AskOptions, BrokerRef, ClusterInfo, GroupMembers, Message, QueryOptions, QueueProgress, QueueRef, QueueStats, TopicConfig, TopicOptions, TopicRoute,
} from "./types.js";
import { warnUnknown } from "./unknown-options.js";

export class WasmAdmin implements Admin {
  readonly #client: WasmClient;

  constructor(client: WasmClient) {
    this.#client = client;
  }

  clusters(options?: AskOptions): Promise<ClusterInfo> {
    return this.#ask(options, { op: "clusters" }, (parcel) => ({ brokers: parcel.each(broker) }));
  }

  topics(options?: AskOptions): Promise<readonly string[]> {
    return this.#ask(options, { op: "topics" }, (parcel) => parcel.each(name));
  }

  route(topic: string, options?: AskOptions): Promise<TopicRoute> {
    return this.#ask(options, { op: "route", topic }, (parcel) => ({
      queues: parcel.each(() => ({ broker: parcel.text(), read: parcel.number(), write: parcel.number(), perm: parcel.number() })),
      brokers: parcel.each(broker),
    }));
  }

  topicConfigs(broker: string, options?: AskOptions): Promise<readonly TopicConfig[]> {
    return this.#ask(options, { op: "topicConfigs", broker }, (parcel) =>
      parcel.each(() => {
        const config = {
          topic: parcel.text(), readQueues: parcel.number(), writeQueues: parcel.number(), perm: parcel.number(), order: parcel.number() === 1,
        };
        const attributes = parcel.each(pair);
        return attributes.length > 0 ? { ...config, attributes: Object.fromEntries(attributes) } : config;
      }));
  }

  topicStats(topic: string, options?: AskOptions): Promise<readonly QueueStats[]> {
    return this.#ask(options, { op: "topicStats", topic }, (parcel) =>
      parcel.each(() => {
        const [place, min, max, lastUpdate] = [queue(parcel), offset(parcel), offset(parcel), parcel.number()];
        return loggable({ queue: place, min, max, lastUpdate: lastUpdate > 0 ? new Date(lastUpdate) : null });
      }));
  }

  async createTopic(topic: string, options: TopicOptions = {}): Promise<void> {
    warnUnknown("admin.createTopic", options, TOPIC_OPTIONS);
    const requests = await topicRequests(this, topic, options);
    await Promise.all(requests.map((request) => this.#ask({ signal: options.signal }, { op: "createTopic", topic, ...request }, () => undefined)));
  }

  consumeStats(group: string, topic?: string, options?: AskOptions): Promise<readonly QueueProgress[]> {
    return this.#ask(options, { op: "consumeStats", group, topic }, (parcel) =>
      parcel.each(() => loggable({ queue: queue(parcel), broker: offset(parcel), consumer: offset(parcel) })));
  }

  topicGroups(topic: string, options?: AskOptions): Promise<readonly string[]> {
    return this.#ask(options, { op: "topicGroups", topic }, (parcel) => parcel.each(name));
  }

  groupMembers(group: string, options?: AskOptions): Promise<GroupMembers> {
    return this.#ask(options, { op: "groupMembers", group }, (parcel) => {
      const members = { clients: parcel.each(name), broadcast: parcel.number() === 1 };
      const disagreement = parcel.each(name);
      return disagreement.length > 0 ? { ...members, disagreement } : members;
    });
  }

  brokerInfo(broker: string, options?: AskOptions): Promise<Readonly<Record<string, string>>> {
    return this.#ask(options, { op: "brokerInfo", broker }, (parcel) => Object.fromEntries(parcel.each(pair)));
  }

  async queryMessages(topic: string, key: string, options: QueryOptions = {}): Promise<readonly Message[]> {
    const { unique = false, from = 0, to = Number.MAX_SAFE_INTEGER, max = 32 } = options;
    return this.#ask(options, { op: "queryMessages", topic, key: text(key, "key"), unique: Boolean(unique), from: moment(from), to: moment(to), max }, (_, found) => found);
  }

  async #ask<T>(options: AskOptions | undefined, request: AdminRequest, read: Read<T>): Promise<T> {
    const known = request.op === "queryMessages" ? QUERY_OPTIONS : ADMIN_OPTIONS;
    warnUnknown(`admin.${request.op}`, options, known);
    return this.#client.ask(checked(request), options?.signal, read);
  }
}

// These functions read parts of responses. They read the fields in the order in which wasm/src/admin.rs writes them.

const name = (parcel: Parcel): string => parcel.text();
const pair = (parcel: Parcel): [string, string] => [parcel.text(), parcel.text()];
const offset = (parcel: Parcel): bigint => BigInt(parcel.number());
const queue = (parcel: Parcel): QueueRef => ({ topic: parcel.text(), broker: parcel.text(), id: parcel.number() });
const broker = (parcel: Parcel): BrokerRef => ({
  name: parcel.text(),
  cluster: parcel.text(),
  addresses: parcel.each(() => ({ id: parcel.number(), address: parcel.text() })),
});

/** What a caller may have given, by the names of the fields. Whether a name may be missing is the core's to say. */
const TEXTS = ["topic", "broker", "group"];
const NUMBERS = ["readQueues", "writeQueues", "perm", "max"];

function checked(request: AdminRequest): AdminRequest {
  const fields = Object.entries(request).map(([field, value]: [string, unknown]) => {
    const check = TEXTS.includes(field) ? text : NUMBERS.includes(field) ? whole : undefined;
    return [field, check === undefined ? value : maybe<string | number>(check, value, field)];
  });
  return Object.fromEntries(fields) as AdminRequest;
}

function moment(given: Date | number): number {
  const ms = Number(time(given));
  if (Number.isNaN(ms)) throw new UsageError("invalid from or to: expected a valid Date or Unix time in ms");
  return ms;
}
