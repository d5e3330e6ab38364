// The live state of the connected cluster. All views read the same samples, so their figures agree.

import { ConnectionError, RefusedError } from "skylark-mq";
import type { DiagnosedGroup, PartialResult, Problem, ReportedBridge } from "skylark-mq/admin";
import { type Accessor, createEffect, createMemo, createSignal, on, onCleanup } from "solid-js";
import { isAuthenticationError } from "../connection/server.ts";
import { repeat } from "../poll.ts";
import { describe, describeFailures, reasonOf, type Session } from "../session.ts";
import { mergeBridges, worstTopic } from "./bridges.ts";
import { type BrokerNode, type ReplicaSet, replicaSets, unresponsiveSince } from "./brokers.ts";
import { type BrokerState, Collector, type GroupState } from "./collector.ts";
import { addRates, type EdgeSummary } from "./edges.ts";
import type { ClusterEvent } from "./events.ts";
import { type History, INTERVAL_MS, mean, type SeriesKey } from "./history.ts";

export interface TopicSummary {
  readonly name: string;
  readonly isSystem: boolean;
  /** Null until the brokers have reported them. They do not report them for system topics. */
  readonly queues: number | null;
  readonly messages: number | null;
  /** Messages per second. */
  readonly rate: number | null;
  /** The consumer groups that read the topic, each with its lag in the topic. */
  readonly groups: readonly { readonly group: string; readonly lag: number }[];
}

export interface GroupSummary extends DiagnosedGroup {
  /** Committed messages per second. */
  readonly rate: number | null;
  /** The number of pending dead letters, or null if it is unknown. */
  readonly deadLetters: number | null;
  /** The store time of the oldest waiting message in Unix ms, or null. */
  readonly waitingSince: number | null;
}

export interface Monitor {
  /** Whether brokers and topics have been read. */
  readonly ready: Accessor<boolean>;
  /** The NameServer's reason for refusing to list brokers or topics, such as a missing permission, or "". */
  readonly refusal: Accessor<string>;
  /** While a poll is overdue, the time at which it began, in Unix ms. Otherwise null. */
  readonly staleSince: Accessor<number | null>;
  readonly replicaSets: Accessor<readonly ReplicaSet[]>;
  readonly nodes: Accessor<readonly BrokerNode[]>;
  readonly bridges: Accessor<readonly ReportedBridge[]>;
  /** The edges that report to this cluster, sorted by name. Null until they have been read. */
  readonly edges: Accessor<readonly EdgeSummary[] | null>;
  /** Why some or all edges are missing, or "". */
  readonly edgesError: Accessor<string>;
  /** All topics, system topics included, sorted by name. */
  readonly topics: Accessor<readonly TopicSummary[]>;
  /** The consumer groups, sorted by name. Null until they have been read. */
  readonly groups: Accessor<readonly GroupSummary[] | null>;
  /** Why some or all groups are missing, or "". */
  readonly groupsError: Accessor<string>;
  /** The brokers that the figures of the groups omit. */
  readonly partial: Accessor<PartialResult | null>;
  /** The problems and warnings of `skylark status`, worst first. Null until the cluster has been checked. */
  readonly issues: Accessor<readonly Problem[] | null>;
  /** Newest first. */
  readonly events: Accessor<readonly ClusterEvent[]>;
  /** The samples. Reading them through this accessor tracks new ones. */
  readonly history: Accessor<History>;
  /** Returns the last five minutes of a series, for a sparkline. */
  recent(key: SeriesKey, broker?: string): readonly (number | null)[];
  /** Returns the current messages per second of a series. */
  rate(key: SeriesKey, broker?: string): number | null;
  /** Returns the time on the brokers' clock at the latest poll, in Unix ms. */
  now(): number;
  /** Polls now. Call it after a change. */
  refresh(): void;
  /** Sends one request to the NameServer, and polls the brokers now if one has joined, left or changed its role. */
  checkRegistrations(): Promise<void>;
  /** Restarts a group's rate. Call it after resetting the group's offsets. */
  noteReset(group: string, topic: string): void;
  /** Stops listing a broker that is down, in this browser, until it registers again. */
  dismiss(node: BrokerNode): void;
}

const POLL_MS = 2_000;
/** A diagnosis is the costliest poll, and the demo's brokers share the page's CPU. A change of state still starts one at once. */
const HEALTHY_DEMO_DIAGNOSIS_MS = 10_000;
const EDGES_POLL_MS = 5_000;
/** Each broker sends about 600 bytes per edge, so this pause per report limits the traffic to about 150 kB/s. */
const PAUSE_PER_REPORT_MS = 4;
/** A diagnosis reads the settings of every topic. */
const PAUSE_PER_TOPIC_MS = 5;
/** The number of failed polls in a row after which the session reconnects. */
const MAX_FAILURES = 3;
const OVERDUE_MS = 10_000;
const RECENT_MS = 300_000;
/** Rates are averaged over three intervals, which evens out the periodic commits of consumers. */
const RATE_MS = 3 * INTERVAL_MS;
const DISMISSED_KEY = "skylark.dismissedBrokers";
const MAX_DISMISSED = 100;

/** Returns the issue for something that this page cannot read. */
function unreadable(kind: string, message: string, reason?: string): Problem {
  return { status: "unknown", severity: "warning", kind, subject: "", message, remedy: "", ...(reason && { reason }) };
}

export function createMonitor(session: Session): Monitor {
  const collector = createMemo(on(session.choice, () => new Collector(session)));
  const [brokerState, setBrokerState] = createSignal<BrokerState | null>(null);
  const [groupState, setGroupState] = createSignal<GroupState | null>(null);
  const [groupsError, setGroupsError] = createSignal("");
  const [edges, setEdges] = createSignal<readonly EdgeSummary[] | null>(null);
  const [edgesError, setEdgesError] = createSignal("");
  const [dismissed, setDismissed] = createSignal(localStorage.getItem(DISMISSED_KEY)?.split(" ") ?? []);
  const [findings, setFindings] = createSignal<readonly Problem[] | null>(null);
  const [refusal, setRefusal] = createSignal("");
  const [overdue, setOverdue] = createSignal<readonly { readonly at: number }[]>([]);
  let runningDiagnosis: AbortController | undefined;
  let triggers: Partial<Record<"brokers" | "groups" | "edges" | "diagnosis", () => void>> = {};

  createEffect(
    on(collector, () => {
      setBrokerState(null);
      setGroupState(null);
      setGroupsError("");
      setEdges(null);
      setFindings(null);
      setEdgesError("");
      setRefusal("");
    }),
  );
  // A new token or user can change the route to the brokers.
  createEffect(() => session.status().kind === "connecting" && collector().forgetAnswers());
  createEffect(
    on([session.client, collector], ([client, current]) => {
      if (client === null) return;
      const stop = new AbortController();
      onCleanup(() => stop.abort());
      const { signal } = stop;
      let failures = 0;
      const pollBrokers = async (): Promise<void> => {
        try {
          const state = await current.collectBrokers(client, session.commands("monitor"));
          if (signal.aborted) return;
          setBrokerState(state);
          setRefusal("");
          failures = 0;
        } catch (error) {
          if (signal.aborted) return;
          // Reconnecting does not help against a missing permission, and would hide its message.
          if (error instanceof RefusedError && !isAuthenticationError(error)) setRefusal(error.message);
          else if (error instanceof ConnectionError || ++failures >= MAX_FAILURES) session.failed(client, error);
        }
      };
      const pollGroups = async (): Promise<void> => {
        try {
          const state = await current.collectGroups(await session.commands("monitor"), signal);
          if (signal.aborted) return;
          setGroupState(state);
          setGroupsError(state.error);
        } catch (error) {
          if (signal.aborted) return;
          setGroupsError(describe(error));
          // The groups stay listed, but their last verdicts no longer hold.
          const outdated = (group: DiagnosedGroup): DiagnosedGroup => ({
            ...group,
            diagnosis: { ...group.diagnosis, cause: "unknown", isPartial: true },
          });
          setGroupState((last) => last && { ...last, groups: last.groups.map(outdated) });
        }
      };
      const pollEdges = async (): Promise<void> => {
        try {
          const { operator } = await session.commands("monitor");
          const list = current.isApache() ? { edges: [], failures: [] } : await operator.listEdges({ signal });
          if (signal.aborted) return;
          setEdges((previous) => addRates(list.edges, previous ?? []));
          setEdgesError(describeFailures(list));
        } catch (error) {
          if (!signal.aborted) setEdgesError(describe(error));
        }
      };
      const pollDiagnosis = async (): Promise<void> => {
        runningDiagnosis = new AbortController();
        const ended = AbortSignal.any([signal, runningDiagnosis.signal]);
        try {
          const { operator } = await session.commands("monitor");
          // Apache's NameServer forgets a broker that this page has seen leave.
          const { problems, notes } = await operator.diagnose({ signal: ended, expect: departed() });
          if (!ended.aborted) setFindings([...problems, ...notes]);
        } catch (error) {
          if (!ended.aborted) setFindings([unreadable("unchecked", describe(error), reasonOf(error))]);
        }
      };
      const diagnosisInterval = (): number => {
        const isHealthyDemo = session.choice() === "tab" && findings()?.every(({ severity }) => severity === "info");
        const minimum = isHealthyDemo ? HEALTHY_DEMO_DIAGNOSIS_MS : POLL_MS;
        return Math.max(minimum, PAUSE_PER_TOPIC_MS * (brokerState()?.topics.length ?? 0));
      };
      const edgesInterval = (): number =>
        Math.max(EDGES_POLL_MS, PAUSE_PER_REPORT_MS * (edges() ?? []).flatMap(({ brokers }) => brokers).length);
      const watched = (task: () => Promise<void>) => async (): Promise<void> => {
        const run = { at: current.now() };
        const timer = setTimeout(() => signal.aborted || setOverdue((all) => [...all, run]), OVERDUE_MS);
        await task();
        clearTimeout(timer);
        setOverdue((all) => (all.includes(run) ? all.filter((other) => other !== run) : all));
      };
      triggers = {
        brokers: repeat(watched(pollBrokers), POLL_MS, signal),
        groups: repeat(watched(pollGroups), POLL_MS, signal),
        diagnosis: repeat(watched(pollDiagnosis), diagnosisInterval, signal),
        edges: repeat(pollEdges, edgesInterval, signal),
      };
    }),
  );

  const polled = (): Collector => {
    brokerState();
    return collector();
  };
  const history = (): History => polled().history;
  const events = createMemo(() => polled().events);
  const rateTimes = createMemo(() => history().times(RATE_MS));
  const recentTimes = createMemo(() => history().times(RECENT_MS));
  const rate = (key: SeriesKey, broker?: string): number | null =>
    mean(history().values(key, broker ? history().times(RATE_MS, broker) : rateTimes(), broker));

  const bridges = createMemo(() => mergeBridges(brokerState()?.readings.flatMap(({ bridges = [] }) => bridges) ?? []));
  const departed = (): BrokerState["departed"] =>
    brokerState()?.departed.filter(({ address, at }) => !dismissed().includes(`${address}@${at}`)) ?? [];
  const sets = createMemo(() => replicaSets(brokerState()?.readings ?? [], departed()));
  const nodes = createMemo(() => sets().flatMap((set) => set.nodes));
  // The issues must not trail the states of brokers, bridges and groups, which the same views show.
  const states = createMemo(() =>
    [
      ...nodes().map(({ role, state }) => role + state),
      ...bridges().map((one) => worstTopic(one)?.state),
      ...(session.choice() === "tab" ? (groupState()?.groups.map(({ diagnosis }) => diagnosis.cause) ?? []) : []),
    ].join(),
  );
  createEffect(on(states, (_, previous) => void (previous && triggers.diagnosis?.())));
  // A diagnosis that began before a broker froze waits for it at each remaining step, and then reports it as up.
  const unresponsive = createMemo(() => nodes().filter((node) => unresponsiveSince(node) !== null).length);
  createEffect(
    on(unresponsive, (count, previous = 0) => {
      if (count <= previous) return;
      runningDiagnosis?.abort();
      triggers.diagnosis?.();
    }),
  );

  const issues = createMemo(() => {
    const isDismissed = ({ kind, subject }: Problem): boolean =>
      kind === "slave-down" && departed().every(({ address }) => address !== subject);
    const isOutage = ({ kind, subject }: Problem): boolean =>
      kind === "broker-unreachable" && nodes().some((node) => node.address === subject && unresponsiveSince(node));
    const reported = findings()
      ?.filter((one) => one.severity !== "info" && !isDismissed(one))
      .map((one): Problem => (isOutage(one) ? { ...one, severity: "error" } : one))
      .sort((a, b) => Number(b.severity === "error") - Number(a.severity === "error"));
    // A client of the demo cluster knows only one NameServer.
    const stopped = session.tab
      .nodes()
      .filter(({ role, running }) => role === "namesrv" && !running && session.choice() === "tab");
    const own = stopped.map(
      ({ address }): Problem => ({ ...unreadable("namesrv-unreachable", "It was killed"), subject: address }),
    );
    if (session.status().kind === "waiting") return [unreadable("unchecked", "The console is disconnected"), ...own];
    const found = reported ? [...reported, ...own] : null;
    // An unavailable broker also makes the requests for the groups fail.
    const isExplained = found?.some(({ broker, kind }) => broker || kind.endsWith("unchecked"));
    return found && groupsError() && !isExplained ? [...found, unreadable("groups-unchecked", groupsError())] : found;
  });

  const groups = createMemo(() => {
    const state = groupState();
    if (state === null) return null;
    const deadLetters = new Map(state.deadLetters?.map(({ group, pending }) => [group, pending]));
    return state.groups.map(
      (group): GroupSummary => ({
        ...group,
        rate: group.broadcasting ? null : rate(`out:${group.group}`),
        deadLetters: state.deadLetters && (deadLetters.get(group.group) ?? 0),
        waitingSince: group.diagnosis.waitingMs ? state.at - group.diagnosis.waitingMs : null,
      }),
    );
  });

  const topics = createMemo(() => {
    const readers = new Map<string, { group: string; lag: number }[]>();
    for (const { group, topics, queues, broadcasting } of groupState()?.groups ?? []) {
      for (const topic of topics) {
        const lag = broadcasting
          ? 0
          : queues.reduce((total, one) => total + (one.queue.topic === topic ? one.lag : 0), 0);
        readers.set(topic, [...(readers.get(topic) ?? []), { group, lag }]);
      }
    }
    return (brokerState()?.topics ?? []).map(({ name, isSystem }): TopicSummary => {
      const { queues = null, messages = null } = collector().size(name) ?? {};
      const current = queues === null ? null : rate(`in:${name}`);
      return { name, isSystem, queues, messages, rate: current, groups: readers.get(name) ?? [] };
    });
  });

  const refresh = (): void => {
    for (const trigger of Object.values(triggers)) trigger();
  };
  return {
    ready: createMemo(() => brokerState() !== null),
    refusal,
    staleSince: () => overdue()[0]?.at ?? null,
    replicaSets: sets,
    bridges,
    edges,
    edgesError,
    nodes,
    topics,
    groups,
    groupsError,
    partial: groupState,
    issues,
    events,
    history,
    recent: (key, broker) => history().values(key, recentTimes(), broker),
    rate,
    now: () => polled().now(),
    refresh,
    async checkRegistrations() {
      const client = session.client();
      if (client !== null && (await collector().checkRegistrations(client))) triggers.brokers?.();
    },
    noteReset(group, topic) {
      collector().history.restartCounters(`group:${group} `);
      collector().addEvent({ at: collector().now(), kind: "offsetReset", broker: "", subject: group, detail: topic });
      refresh();
    },
    dismiss({ address, downSince }) {
      const next = [...dismissed(), `${address}@${downSince}`].slice(-MAX_DISMISSED);
      localStorage.setItem(DISMISSED_KEY, next.join(" "));
      setDismissed(next);
    },
  };
}
