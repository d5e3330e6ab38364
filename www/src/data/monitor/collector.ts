// Reads a cluster's state. One collector serves one cluster, across reconnections. Collecting changes nothing in it.

import { type BrokerRef, type Client, RefusedError } from "skylark-mq";
import type {
  BrokerHistory,
  Commands,
  DeadLetterCounts,
  DepartedBroker,
  DiagnosedGroup,
  PartialResult,
} from "skylark-mq/admin";
import { describe, describeFailures, reasonOf, type Session } from "../session.ts";
import { isSystemTopic } from "../system-topics.ts";
import { infoNumber, type Reading } from "./brokers.ts";
import { type ClusterEvent, mergeEvents } from "./events.ts";
import { History } from "./history.ts";

/** The number of topics whose offsets one round reads from brokers that do not report them all at once. */
const TOPICS_PER_ROUND = 20;
/** Each request for a broker's history repeats this much of the previous one, so that no sample is missed. */
const HISTORY_OVERLAP_MS = 10_000;
const STARTUP_MS = 10_000;

export interface TopicSize {
  readonly queues: number;
  readonly messages: number;
}

export interface BrokerState {
  readonly readings: readonly Reading[];
  readonly departed: readonly DepartedBroker[];
  readonly topics: readonly { readonly name: string; readonly isSystem: boolean }[];
}

export interface GroupState extends PartialResult {
  /** The time of the reading, on the brokers' clock. */
  readonly at: number;
  readonly groups: readonly DiagnosedGroup[];
  /** Null if they cannot be read. */
  readonly deadLetters: DeadLetterCounts["groups"] | null;
  /** Why some or all groups are missing, or "". */
  readonly error: string;
}

const isUnsupported = (error: unknown): boolean =>
  (error as { codeName?: string }).codeName === "REQUEST_CODE_NOT_SUPPORTED";

const registrationsOf = (brokers: readonly BrokerRef[]): string =>
  brokers
    .flatMap(({ addresses }) => addresses.map(({ id, address }) => `${id} ${address}`))
    .sort()
    .join();

export class Collector {
  readonly history = new History();
  events: readonly ClusterEvent[] = [];
  /** The topic sizes on each broker name. */
  readonly #sizes = new Map<string, Map<string, TopicSize>>();
  /** The time of each broker's last report, by address. Null if the broker does not support the request. */
  readonly #reportedAt = new Map<string, number | null>();
  /** The brokers that the page saw leave, by address. Apache's NameServer does not report them. */
  readonly #left = new Map<string, DepartedBroker>();
  /** The functions that end the current round's wait for a broker, by address. */
  readonly #waits = new Map<string, () => void>();
  /** The registered brokers that have answered, by address, each with the time of its first unanswered request since. */
  readonly #answered = new Map<string, number | undefined>();
  #registrations = "";
  #namesrvReports = true;
  #readings: readonly Reading[] = [];
  #nextTopic = 0;
  #clockOffset = 0;
  readonly #session: Pick<Session, "missingFlag">;

  constructor(session: Pick<Session, "missingFlag">) {
    this.#session = session;
  }

  /** Returns the time on the brokers' clock, which samples and events use. */
  now(): number {
    return Date.now() + this.#clockOffset;
  }

  /** Returns whether every broker has refused Skylark's own requests, as Apache's brokers do. */
  isApache(): boolean {
    return this.#readings.length > 0 && this.#readings.every(({ address }) => this.#reportedAt.get(address) === null);
  }

  size(topic: string): TopicSize | null {
    const sizes = [...this.#sizes.values()].flatMap((topics) => topics.get(topic) ?? []);
    if (sizes.length === 0) return null;
    return sizes.reduce((a, b) => ({ queues: a.queues + b.queues, messages: a.messages + b.messages }));
  }

  /** Forgets which brokers have answered. Call it when the page may take another route to them. */
  forgetAnswers(): void {
    this.#answered.clear();
  }

  addEvent(event: ClusterEvent): void {
    this.events = mergeEvents(this.events, [event]);
  }

  /**
   * Returns whether the registered brokers have changed since the last round began. That round stops waiting for those
   * that left, because a frozen leader would hide its successor until the request timed out.
   */
  async checkRegistrations(client: Client): Promise<boolean> {
    const { brokers } = await client.admin.clusters();
    const registered = new Set(brokers.flatMap(({ addresses }) => addresses.map(({ address }) => address)));
    for (const [address, endWait] of this.#waits) if (!registered.has(address)) endWait();
    return registrationsOf(brokers) !== this.#registrations;
  }

  /** Reads the brokers and topics. Rejects only if the NameServer fails. */
  async collectBrokers(client: Client, commands: Promise<Commands>): Promise<BrokerState> {
    // Without the admin module, the page still shows what the client alone can read.
    const loaded = commands.catch(() => null);
    const [{ brokers }, names, reported] = await Promise.all([
      client.admin.clusters(),
      client.admin.topics(),
      loaded.then((commands) => commands && this.#departed(commands)),
    ]);
    this.#registrations = registrationsOf(brokers);
    this.#waits.clear();
    const reserved = new Set(brokers.flatMap(({ name, cluster }) => [name, cluster]));
    for (const { name } of [...this.#readings, ...this.#left.values(), ...(reported ?? [])]) reserved.add(name);
    const topics = names.map((name) => ({ name, isSystem: isSystemTopic(name, reserved) }));
    const unreported = new Set<string>();
    const perName = brokers.map(async ({ name, cluster, addresses }) => {
      const results = await Promise.all(
        addresses.map(async ({ id, address }) => this.#read(client, await loaded, { cluster, name, id, address })),
      );
      // The master's report comes first, so that its samples win.
      const reports = results.toSorted((a, b) => a.reading.id - b.reading.id).flatMap(({ report }) => report ?? []);
      const master = results.find(({ reading }) => reading.id === 0)?.reading;
      if (reports[0]) this.#addReports(name, reports[0], reports.slice(1));
      else if (master?.info) {
        unreported.add(name);
        this.#addCounters(master);
      }
      return results.map(({ reading }) => reading);
    });
    const readings = (await Promise.all(perName)).flat();
    if (unreported.size > 0) {
      const userTopics = topics.filter(({ isSystem }) => !isSystem).map(({ name }) => name);
      await this.#readOffsets(client, userTopics, unreported);
      // The groups are read separately, so the current interval stays open a little longer.
      for (const name of unreported) this.history.advance(name, this.now() - 2_500, Date.now());
    }
    this.#noteChanges(readings, unreported);
    const departed = reported ?? [...this.#left.values()];
    for (const { name, address, at } of departed) {
      this.addEvent({ at, kind: "brokerDown", broker: name, subject: address, detail: "" });
    }
    return { readings, departed, topics };
  }

  async collectGroups({ operator }: Commands, signal: AbortSignal): Promise<GroupState> {
    const [{ groups, failures }, deadLetters] = await Promise.all([
      operator.diagnoseGroups({ signal }),
      operator.countDeadLetters({ signal }).catch(describe),
    ]);
    const now = this.now();
    const answered = this.#readings.filter(
      ({ id, name }) => id === 0 && failures.every(({ server }) => server !== name),
    );
    for (const { name: broker } of answered) {
      const lags = new Map<string, number>();
      for (const { group, queues, broadcasting } of groups) {
        const own = queues.filter(({ queue }) => queue.broker === broker);
        if (broadcasting || own.length === 0) continue;
        const sum = (key: "lag" | "offset"): number => own.reduce((total, queue) => total + queue[key], 0);
        lags.set(group, sum("lag"));
        // The sum of the offsets jumps when the group gains a queue, so the number of queues is part of the source.
        this.history.addCounter(broker, `group:${group} ${own.length}`, ["out", `out:${group}`], now, sum("offset"));
      }
      this.history.setLag(broker, now, lags);
    }
    const read = { groups, at: now, failures, error: describeFailures({ failures }) };
    if (typeof deadLetters === "string") return { ...read, deadLetters: null, error: read.error || deadLetters };
    const partial = { failures: failures.length > 0 ? failures : deadLetters.failures };
    return { ...read, ...partial, deadLetters: deadLetters.groups, error: describeFailures(partial) };
  }

  async #departed(commands: Commands): Promise<readonly DepartedBroker[] | null> {
    if (!this.#namesrvReports) return null;
    try {
      return await commands.operator.listDepartedBrokers();
    } catch (error) {
      this.#namesrvReports = !isUnsupported(error);
      return null;
    }
  }

  async #read(
    client: Client,
    commands: Commands | null,
    broker: Pick<Reading, "cluster" | "name" | "id" | "address">,
  ): Promise<{ reading: Reading; report: BrokerHistory | null }> {
    const { name, address } = broker;
    const unregistered = new Promise<never>((_, reject) =>
      this.#waits.set(address, () => reject(new Error(`${address} unregistered from the NameServer`))),
    );
    const sentAt = this.now();
    let info: Reading["info"];
    try {
      info = await Promise.race([client.admin.brokerInfo(address), unregistered]);
      this.#answered.set(address, undefined);
    } catch (failure) {
      const problem = { error: describe(failure), reason: reasonOf(failure) };
      // A refusal by the broker or by the relay does not mean that the broker has stopped.
      const isRefused = failure instanceof RefusedError || this.#session.missingFlag(address) !== null;
      const hasStopped = this.#answered.has(address) && !isRefused;
      const silentSince = hasStopped ? (this.#answered.get(address) ?? sentAt) : undefined;
      if (hasStopped) this.#answered.set(address, silentSince);
      return { reading: { ...broker, ...problem, info: null, silentSince, replication: null }, report: null };
    }
    let report: BrokerHistory | null = null;
    const reportedAt = this.#reportedAt.get(address);
    if (commands !== null && reportedAt !== null) {
      try {
        const since = new Date(reportedAt ? reportedAt - HISTORY_OVERLAP_MS : 0);
        report = await Promise.race([commands.operator.getBrokerHistory(address, { since }), unregistered]);
        this.#reportedAt.set(address, report.now);
        const events = report.events.map((event) => ({
          ...event,
          broker: name,
          subject: event.kind === "started" || event.kind.startsWith("disk") ? address : event.subject,
        }));
        this.events = mergeEvents(this.events, events);
      } catch (error) {
        if (isUnsupported(error)) this.#reportedAt.set(address, null);
      }
    }
    const { replication = null, bridges = [] } = report ?? {};
    return { reading: { ...broker, info, error: "", replication, bridges }, report };
  }

  #addReports(
    name: string,
    { now, startedAt, samples, topics }: BrokerHistory,
    replicas: readonly BrokerHistory[],
  ): void {
    this.#clockOffset = now - Date.now();
    // The replicas cover the time before the master started, and while it caught up.
    const longestFirst = replicas
      .filter((one) => one.startedAt < startedAt - STARTUP_MS)
      .sort((a, b) => a.startedAt - b.startedAt);
    for (const replica of longestFirst) {
      this.history.addReported(
        name,
        replica.samples.filter(({ at }) => at <= startedAt + STARTUP_MS),
      );
    }
    this.history.addReported(name, samples);
    const sizes = new Map<string, TopicSize>();
    for (const [topic, [queues, messages, end]] of Object.entries(topics)) {
      sizes.set(topic, { queues, messages });
      if (end > 0) this.history.addCounter(name, `topic:${topic} ${queues}`, [`in:${topic}`], now, end);
    }
    this.#sizes.set(name, sizes);
    this.history.advance(name, samples.at(-1)?.at ?? now - HISTORY_OVERLAP_MS, Date.now());
  }

  #addCounters({ name, address, info }: Reading): void {
    const stored = infoNumber(info, "msgPutTotalTodayNow") ?? 0;
    this.history.addCounter(name, `${address} ${info?.bootTimestamp}`, ["in"], this.now(), stored);
  }

  /** Reads the offsets of the next few topics, so that a round costs the same in a cluster of any size. */
  async #readOffsets(client: Client, topics: readonly string[], brokers: ReadonlySet<string>): Promise<void> {
    const first = this.#nextTopic < topics.length ? this.#nextTopic : 0;
    this.#nextTopic = first + TOPICS_PER_ROUND;
    const read = async (topic: string): Promise<void> => {
      const stats = await client.admin.topicStats(topic).catch(() => []);
      for (const broker of brokers) {
        const own = stats.filter(({ queue }) => queue.broker === broker);
        if (own.length === 0) continue;
        const [start, end] = (["min", "max"] as const).map((key) =>
          own.reduce((sum, one) => sum + Number(one[key]), 0),
        );
        const size = { queues: own.length, messages: (end ?? 0) - (start ?? 0) };
        this.#sizes.set(broker, (this.#sizes.get(broker) ?? new Map()).set(topic, size));
        this.history.addCounter(broker, `topic:${topic} ${own.length}`, [`in:${topic}`], this.now(), end ?? 0);
      }
    };
    await Promise.all(topics.slice(first, this.#nextTopic).map(read));
  }

  /** Compares the readings with the previous ones, to find brokers that left and masters that changed. */
  #noteChanges(readings: readonly Reading[], unreported: ReadonlySet<string>): void {
    const at = this.now();
    for (const { cluster, name, id, address } of this.#readings)
      this.#left.set(address, { cluster, name, id, address, at });
    for (const { name, id, address } of readings) {
      const isNewMaster = id === 0 && this.#left.get(address)?.id !== 0;
      const hadMaster = [...this.#left.values()].some((broker) => broker.name === name && broker.id === 0);
      if (isNewMaster && hadMaster && unreported.has(name)) {
        this.addEvent({ at, kind: "master", broker: name, subject: address, detail: "" });
      }
    }
    for (const { address } of readings) this.#left.delete(address);
    // A broker can return with settings that refuse this page.
    for (const address of this.#left.keys()) this.#answered.delete(address);
    this.#readings = readings;
  }
}
