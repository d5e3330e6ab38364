// Gathers the map's data. Most of it comes from the monitor. The other requests run only while the map is open, and none of
// them is sent per group, topic or edge.

import { type Accessor, createMemo } from "solid-js";
import { useCluster } from "../../data/context.ts";
import type { NodeState } from "../../data/demo-nodes.ts";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { poll } from "../../data/poll.ts";
import { findQueueOwners, MAX_ASKED } from "../../data/queue-owners.ts";
import { route } from "../../data/route.ts";
import { demoNodeAt, withDemoNodes } from "./demo-sets.ts";
import type { Snapshot } from "./model.ts";
import { numberQueues } from "./queues.ts";

const REGISTRATIONS_POLL_MS = 1_000;
const CLIENTS_POLL_MS = 5_000;
const NAMESRVS_POLL_MS = 60_000;
/** Asking one consumer for its queues takes a request to every broker. This pause allows 50 of them per second. */
const PAUSE_PER_REQUEST_MS = 20;

export interface LiveSnapshot {
  readonly snapshot: Accessor<Snapshot>;
  /** The groups that read the chosen topic. */
  readonly readers: Accessor<readonly GroupSummary[]>;
  /** The number of consumers that did not report their queues. */
  readonly unanswered: Accessor<number>;
  readonly error: Accessor<string>;
}

export function createSnapshot(): LiveSnapshot {
  const { session, monitor } = useCluster();
  const demo = (): readonly NodeState[] => (session.choice() === "tab" ? session.tab.nodes() : []);
  const clientsInterval = (): number => (session.choice() === "tab" ? REGISTRATIONS_POLL_MS : CLIENTS_POLL_MS);
  poll(session, () => true, monitor.checkRegistrations, REGISTRATIONS_POLL_MS);
  const producers = poll(
    session,
    () => true,
    ({ operator }, _, signal) => operator.listProducers({ signal }),
    clientsInterval,
  );

  // NameServers do not know each other, but a broker's settings list them all.
  const anyBroker = (): string | undefined => monitor.nodes().find(({ state }) => state === "up")?.address;
  const namesrvs = poll(
    session,
    () => (anyBroker() ? true : null),
    async ({ operator }) => (await operator.getBrokerSettings(anyBroker() ?? "")).namesrvAddr?.match(/[^;\s]+/g),
    NAMESRVS_POLL_MS,
  );

  const topic = createMemo(() => route().topic ?? null);
  const routes = poll(
    session,
    topic,
    async (_, name, signal) => session.client()?.admin.route(name, { signal }),
    clientsInterval,
  );
  const readers = createMemo(() => monitor.groups()?.filter(({ topics }) => topics.includes(topic() ?? "")) ?? []);
  const group = createMemo<GroupSummary | undefined>(
    (last) =>
      readers().find(({ group }) => group === route().group) ??
      // The choice stays with a group only while it has consumers.
      readers().find(({ group, members }) => group === last?.group && members.length > 0) ??
      readers().toSorted((a, b) => b.members.length - a.members.length)[0],
  );
  const clientIds = (): readonly string[] => group()?.members.map(({ clientId }) => clientId) ?? [];
  const assignment = poll(
    session,
    () => (group()?.broadcasting ? null : (group()?.group ?? null)),
    (commands, name) => findQueueOwners(commands, name, clientIds()),
    () =>
      Math.max(
        clientsInterval(),
        PAUSE_PER_REQUEST_MS * Math.min(MAX_ASKED, clientIds().length) * monitor.replicaSets().length,
      ),
  );
  const chosen = createMemo((): Snapshot["topic"] => {
    const name = topic();
    if (name === null) return undefined;
    const owners = assignment.value()?.owners ?? new Map();
    return { name, group: group(), queues: numberQueues(name, routes.value()?.queues ?? [], group(), owners) };
  });

  const addresses = (): readonly string[] => {
    const known = demo().flatMap(({ role, address }) => (role === "namesrv" ? address : []));
    return known.length > 0 ? known : [...new Set(namesrvs.value() ?? [session.namesrv() ?? ""])];
  };

  return {
    snapshot: createMemo(() => ({
      namesrvs: addresses(),
      stoppedNamesrvs: addresses().filter((address) => demoNodeAt(demo(), address)?.running === false),
      sets: demo().length > 0 ? withDemoNodes(monitor.replicaSets(), demo()) : monitor.replicaSets(),
      producers: producers.value()?.producers ?? [],
      groups: monitor.groups() ?? [],
      edges: monitor.edges() ?? [],
      bridges: monitor.bridges(),
      issues: monitor.issues() ?? [],
      topic: chosen(),
      rate: monitor.rate,
    })),
    readers,
    unanswered: () => assignment.value()?.unanswered ?? 0,
    error: () => (session.client() && (routes.error() || producers.error() || monitor.edgesError())) ?? "",
  };
}
