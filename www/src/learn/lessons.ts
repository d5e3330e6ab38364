// The lessons: the simulated cluster of each, and its steps. The state of the cluster decides whether a step is
// complete and which control the user needs next. The text is in views/lessons.

import { CLUSTERS } from "../lab/clusters.ts";
import type { Kind, LabNode, LabState } from "../lab/engine.ts";
import type { Run, Settings } from "../lab/run.ts";
import { isUplinkCut } from "../lab/uplink.ts";
import type { BridgeFigure, Counter, FaultAction, Highlight } from "../views/lab/highlight.ts";

export type Replication = "async" | "sync";

/** A control of the stage, or an option of the lesson's own replication switch. */
export type Target = Highlight | { readonly replication: Replication };

export interface Step {
  /** Returns whether the cluster is in the state that the step asks for. */
  readonly isReached: (state: LabState, run: Run) => boolean;
  /** A value that must then increase by an amount, while the cluster stays in that state. */
  readonly increase?: readonly [value: (state: LabState) => number, amount: number];
  /** Returns the control that brings the cluster closer to that state, or null if the user only has to wait. */
  readonly nextAction?: (state: LabState, run: Run) => Target | null;
  /** The counter that shows the step's effect. */
  readonly watch?: Counter | BridgeFigure;
}

export interface Lesson {
  readonly settings: Settings;
  /** The initial send rate, in messages per second. */
  readonly rate: number;
  /** The same cluster with synchronous replication. A lesson that has it shows a switch. */
  readonly syncSettings?: Settings;
  readonly steps: readonly Step[];
}

const nodesOf = ({ nodes }: LabState, kind: Kind): readonly LabNode[] => nodes.filter((node) => node.kind === kind);
const running = (state: LabState, kind: Kind): readonly LabNode[] => nodesOf(state, kind).filter(({ runs }) => runs);
const stopped = (state: LabState, kind: Kind): readonly LabNode[] => nodesOf(state, kind).filter(({ runs }) => !runs);
const downCount = (state: LabState, kind: Kind): number => stopped(state, kind).length;
const queueCount = ({ runs, queues }: LabNode): number => (runs ? (queues?.length ?? 0) : 0);
const acked = (state: LabState): number => state.acked;
const failed = (state: LabState): number => state.failed;
const elapsed = (state: LabState): number => state.time;
const consumed = (state: LabState): number => state.done[0] ?? 0;
const lag = (state: LabState): number => state.acked - state.lost - consumed(state);
const isAllUp = (state: LabState): boolean => state.nodes.every(({ runs }) => runs);
const isLeader = (node: LabNode): boolean => (node.final ?? node).role === "LEADER";
const leaderOf = (state: LabState): LabNode | undefined => running(state, "broker").find(isLeader);
const isSlave = (node: LabNode): boolean => (node.final ?? node).role === "SLAVE";
const masterOf = (state: LabState): LabNode | undefined => nodesOf(state, "broker").find((node) => !isSlave(node));
const slaveOf = (state: LabState): LabNode | undefined => nodesOf(state, "broker").find(isSlave);

/** Returns whether every running NameServer has this number of registered brokers. */
const hasRegistered = (state: LabState, count: number): boolean =>
  running(state, "namesrv").every(({ brokers }) => brokers === count);

/** Returns whether a slave is running while its master is down. */
const hasOrphanedSlave = (state: LabState): boolean =>
  running(state, "broker").some(
    (slave) => isSlave(slave) && stopped(state, "broker").some(({ name }) => name === slave.name),
  );

function isReplicationCut(state: LabState): boolean {
  const pair = [masterOf(state)?.node, slaveOf(state)?.node];
  return state.broken.some(([a, b, fault]) => fault === "cut" && pair.includes(a) && pair.includes(b));
}

/** Returns the latest command that matches `pattern`. After a rewind, the run also has commands in the future. */
const lastCommand = ({ time }: LabState, { acts }: Run, pattern: RegExp): string =>
  acts.findLast(({ at, line }) => at <= time && pattern.test(line))?.line ?? "";

/** Returns whether `command` is the latest one that started or stopped a node. */
const wasLastGiven = (state: LabState, run: Run, { node }: LabNode, command: FaultAction): boolean =>
  lastCommand(state, run, new RegExp(`^(start|kill|stop|power) ${node}$`)) === `${command} ${node}`;

const isPoweredOff = (state: LabState, run: Run): boolean =>
  stopped(state, "broker").some((node) => wasLastGiven(state, run, node, "power"));

/** A graceful shutdown takes time, during which the consumer is still running. */
const isConsumerStopping = (state: LabState, run: Run): boolean =>
  running(state, "consumer").some((node) => wasLastGiven(state, run, node, "stop"));

const isWiped = (state: LabState, run: Run): boolean => lastCommand(state, run, /^wipe /) !== "";

export const replicationOf = ({ settings: { in_sync: inSync } }: Run): Replication => (inSync === 2 ? "sync" : "async");

const on = (node: LabNode | undefined, action: FaultAction): Target | null =>
  node === undefined ? null : { node: node.node, action };

const startAll = (state: LabState): Target | null =>
  on(
    state.nodes.find(({ runs }) => !runs),
    "start",
  );

const startSending = (state: LabState, run: Run): Target | null =>
  lastCommand(state, run, /^rate /) === "rate 0" ? { control: "rate" } : null;

/** Returns the action that brings the number of stopped nodes of a kind closer to `count`. */
function takeDown(state: LabState, kind: Kind, count: number, action: FaultAction = "kill"): Target | null {
  if (downCount(state, kind) > count) return on(stopped(state, kind)[0], "start");
  return downCount(state, kind) < count ? on(running(state, kind)[0], action) : null;
}

function cutPower(state: LabState, run: Run): Target | null {
  if (isPoweredOff(state, run)) return takeDown(state, "broker", 1);
  return startAll(state) ?? (hasRegistered(state, 2) ? on(running(state, "broker")[0], "power") : null);
}

const killMaster = (state: LabState): Target | null =>
  hasOrphanedSlave(state) ? null : (startAll(state) ?? on(masterOf(state), "kill"));

function cutReplication(state: LabState, run: Run, replication: Replication): Target | null {
  if (replicationOf(run) !== replication) return { replication };
  const [master, slave] = [masterOf(state), slaveOf(state)];
  if (isReplicationCut(state) || master === undefined || slave === undefined) return null;
  return { node: master.node, action: "cut", peer: slave.node };
}

/** A wiped master restarts by itself, so there is nothing to do while it is down. */
const wipeMaster = (state: LabState): Target | null => (isAllUp(state) ? on(masterOf(state), "wipe") : null);

/** Returns the action that brings a Raft group closer to `count` stopped nodes, by killing its leaders. */
const killLeaders = (state: LabState, count: number): Target | null =>
  downCount(state, "broker") < count ? on(leaderOf(state), "kill") : takeDown(state, "broker", count);

/** The number of messages that a master can have acknowledged but not yet replicated, at the lessons' send rate. */
const UNREPLICATED = 2;

const setUplink = (state: LabState, isCut: boolean): Target | null =>
  isUplinkCut(state) === isCut ? null : { control: "uplink" };

/** The number of messages that can be in flight to the center, at the lesson's send rate and latency. */
const IN_TRANSIT = 5;

export const LESSONS = {
  roles: {
    settings: { topics: 1, brokers: 1, consumers: 1 },
    rate: 0,
    steps: [
      { isReached: () => true, increase: [acked, 20], nextAction: startSending, watch: "acked" },
      {
        isReached: (state) => downCount(state, "consumer") === 1,
        increase: [acked, 20],
        nextAction: (state, run) => takeDown(state, "consumer", 1) ?? startSending(state, run),
        watch: "waiting",
      },
      { isReached: (state) => isAllUp(state) && lag(state) <= 0, nextAction: startAll, watch: "waiting" },
    ],
  },
  routes: {
    settings: { topics: 1, namesrvs: 3, brokers: 2, consumers: 1 },
    rate: 5,
    steps: [
      {
        isReached: (state) => downCount(state, "broker") === 1 && hasRegistered(state, 1),
        nextAction: (state) => takeDown(state, "broker", 1),
      },
      { isReached: (state) => isAllUp(state) && hasRegistered(state, 2), nextAction: startAll },
      { isReached: (state, run) => isPoweredOff(state, run) && hasRegistered(state, 2), nextAction: cutPower },
      {
        isReached: (state, run) => isPoweredOff(state, run) && hasRegistered(state, 1),
        nextAction: (state, run) => (isPoweredOff(state, run) ? { control: "speed" } : cutPower(state, run)),
      },
    ],
  },
  namesrvs: {
    settings: { topics: 1, namesrvs: 3, brokers: 2, consumers: 1 },
    rate: 20,
    steps: [
      {
        isReached: (state) => downCount(state, "namesrv") === 2,
        increase: [acked, 40],
        nextAction: (state) => takeDown(state, "namesrv", 2),
        watch: "acked",
      },
      {
        isReached: (state) => downCount(state, "namesrv") === 3,
        increase: [acked, 40],
        nextAction: (state) => takeDown(state, "namesrv", 3),
        watch: "acked",
      },
      {
        isReached: (state) =>
          downCount(state, "namesrv") === 3 && running(state, "consumer").some((node) => queueCount(node) === 0),
        increase: [elapsed, 2_000],
        nextAction: (state) =>
          takeDown(state, "namesrv", 3) ??
          takeDown(state, "consumer", 0) ??
          on(nodesOf(state, "consumer").find(queueCount), "kill"),
        watch: "waiting",
      },
    ],
  },
  choice: {
    settings: { topics: 1, brokers: 2, queues: 2, consumers: 1 },
    rate: 20,
    steps: [
      {
        isReached: (state) => downCount(state, "broker") === 1,
        increase: [acked, 40],
        nextAction: (state) => takeDown(state, "broker", 1),
        watch: "failed",
      },
      {
        isReached: isAllUp,
        increase: [(state) => Math.min(...nodesOf(state, "broker").map(({ end }) => end ?? 0)), 1],
        nextAction: startAll,
      },
    ],
  },
  keys: {
    settings: { topics: 1, brokers: 3, queues: 2, consumers: 2, ordered: 1 },
    rate: 20,
    steps: [
      {
        isReached: (state) =>
          downCount(state, "consumer") === 1 && nodesOf(state, "consumer").some((node) => queueCount(node) === 6),
        increase: [consumed, 20],
        nextAction: (state, run) => (isConsumerStopping(state, run) ? null : takeDown(state, "consumer", 1, "stop")),
        watch: "done",
      },
      {
        isReached: (state) => isAllUp(state) && nodesOf(state, "consumer").every((node) => queueCount(node) === 3),
        nextAction: startAll,
      },
    ],
  },
  slaves: {
    settings: { topics: 1, brokers: 2, slaves: 1, consumers: 1 },
    rate: 20,
    steps: [
      { isReached: hasOrphanedSlave, increase: [acked, 40], nextAction: killMaster, watch: "acked" },
      {
        isReached: (state) => hasOrphanedSlave(state) && lag(state) <= UNREPLICATED,
        nextAction: killMaster,
        watch: "waiting",
      },
      { isReached: isAllUp, nextAction: startAll },
    ],
  },
  copies: {
    settings: { topics: 1, brokers: 1, slaves: 1, consumers: 1 },
    syncSettings: { topics: 1, brokers: 1, slaves: 1, in_sync: 2, sync: 1, consumers: 1 },
    rate: 20,
    steps: [
      {
        isReached: isReplicationCut,
        increase: [acked, 20],
        nextAction: (state, run) => cutReplication(state, run, "async"),
        watch: "acked",
      },
      {
        isReached: ({ lost }) => lost > 0,
        nextAction: (state, run) => cutReplication(state, run, "async") ?? wipeMaster(state),
        watch: "lost",
      },
      {
        isReached: (state, run) => replicationOf(run) === "sync" && isReplicationCut(state),
        increase: [failed, 20],
        nextAction: (state, run) => cutReplication(state, run, "sync"),
        watch: "failed",
      },
      {
        isReached: (state, run) =>
          replicationOf(run) === "sync" && isWiped(state, run) && isAllUp(state) && state.lost === 0,
        increase: [elapsed, 1_000],
        nextAction: (state, run) =>
          replicationOf(run) === "sync" && isWiped(state, run)
            ? null
            : (cutReplication(state, run, "sync") ?? wipeMaster(state)),
        watch: "lost",
      },
    ],
  },
  raft: {
    settings: { topics: 1, brokers: 1, members: 3, consumers: 1 },
    rate: 20,
    steps: [
      {
        isReached: (state) => stopped(state, "broker").some(isLeader) && leaderOf(state) !== undefined,
        increase: [acked, 40],
        nextAction: (state) => {
          const follower = stopped(state, "broker").find((node) => !isLeader(node));
          return on(follower, "start") ?? killLeaders(state, 1);
        },
        watch: "lost",
      },
      {
        isReached: (state) => downCount(state, "broker") === 2 && leaderOf(state) === undefined,
        increase: [failed, 10],
        nextAction: (state) => killLeaders(state, 2),
        watch: "failed",
      },
      {
        isReached: (state) => downCount(state, "broker") < 2 && leaderOf(state) !== undefined,
        increase: [acked, 20],
        nextAction: (state) => (downCount(state, "broker") < 2 ? null : takeDown(state, "broker", 1)),
        watch: "acked",
      },
    ],
  },
  shares: {
    settings: { topics: 1, brokers: 1, queues: 4, consumers: 6 },
    rate: 20,
    steps: [
      {
        isReached: (state) =>
          downCount(state, "consumer") === 1 && running(state, "consumer").filter(queueCount).length === 4,
        nextAction: (state) =>
          downCount(state, "consumer") === 0
            ? on(running(state, "consumer").find(queueCount), "kill")
            : takeDown(state, "consumer", 1),
      },
      {
        isReached: (state) =>
          downCount(state, "consumer") >= 3 && running(state, "consumer").some((node) => queueCount(node) > 1),
        nextAction: (state) => takeDown(state, "consumer", 3),
      },
    ],
  },
  retries: {
    settings: { topics: 1, brokers: 1, consumers: 1, poison: 20 },
    rate: 0,
    steps: [
      {
        isReached: (state) => state.acked >= 100,
        nextAction: (state, run) => (lastCommand(state, run, /^send 0 100 /) === "" ? { control: "burst" } : null),
        watch: "acked",
      },
      { isReached: ({ aside }) => aside > 0, watch: "aside" },
      { isReached: (state) => state.aside >= 5 && lag(state) <= 0, watch: "waiting" },
    ],
  },
  edge: {
    settings: CLUSTERS.edge,
    rate: 20,
    steps: [
      {
        isReached: isUplinkCut,
        increase: [acked, 100],
        nextAction: (state, run) => setUplink(state, true) ?? startSending(state, run),
        watch: "lag",
      },
      {
        isReached: (state) => downCount(state, "bridge") === 1,
        increase: [acked, 40],
        nextAction: (state, run) => takeDown(state, "bridge", 1) ?? startSending(state, run),
        watch: "acked",
      },
      {
        isReached: (state) =>
          isAllUp(state) && !isUplinkCut(state) && state.acked - state.lost - (state.bridge?.stored ?? 0) <= IN_TRANSIT,
        nextAction: (state) => startAll(state) ?? setUplink(state, false),
        watch: "repeated",
      },
    ],
  },
} as const satisfies Readonly<Record<string, Lesson>>;

export type LessonName = keyof typeof LESSONS;
export const LESSON_NAMES = Object.keys(LESSONS) as readonly LessonName[];

/** The storage lesson uses the demo cluster instead of the simulator, and so has no entry in `LESSONS`. */
export type AnyLessonName = LessonName | "storage";
export const ALL_LESSON_NAMES: readonly AnyLessonName[] = [...LESSON_NAMES, "storage"];
