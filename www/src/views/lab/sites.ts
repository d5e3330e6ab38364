// Describes the nodes of a simulated cluster for the diagram, in the current language.

import { f } from "../../i18n/index.ts";
import type { Kind, LabNode, LabState } from "../../lab/engine.ts";
import type { DiagramNode, Site, Zone } from "../../ui/diagram/model.ts";
import { diagramText } from "../../ui/diagram/strings.ts";
import { describeFaults, describeLoad } from "./describe.ts";
import { zoneId } from "./links.ts";
import { text } from "./strings.ts";
import {
  groupStatus,
  isolatedNodes,
  logCells,
  newestIndex,
  raftOf,
  replicaGroups,
  replicasOf,
  roleOf,
} from "./topology.ts";

const LOG_CELLS = 10;
/** A healthy slave is often one message behind, and a figure for less than this would flicker. */
const MIN_LAG_BYTES = 2048;

export function describeSites(state: LabState, names: readonly string[], highlighted?: number): readonly Site[] {
  const isolated = isolatedNodes(state);
  const describe = (node: LabNode): DiagramNode => {
    const faults = describeFaults(node, isolated.has(node.node)).join(", ");
    return {
      id: `${node.node}`,
      kind: node.kind,
      name: names[node.node] ?? "",
      note: faults || describeLoad(node),
      health: node.runs ? (faults === "" ? "up" : "faulty") : "down",
      isHighlighted: node.node === highlighted,
      power: node.runs ? "kill" : "start",
      ...(node.kind === "broker" && describeBroker(state, node, faults)),
    };
  };
  const hasEdge = state.bridge !== undefined;
  return (hasEdge ? (["edge", "center"] as const) : (["center"] as const)).map((site): Site => {
    const nodes = state.nodes.filter((node) => (node.site ?? "center") === site);
    // Two sites have no space for titled zones.
    const titles = hasEdge ? undefined : diagramText().zones;
    const zone = (kind: Kind, title?: string): Zone => ({
      id: zoneId(kind, site),
      title,
      nodes: nodes.filter((node) => node.kind === kind).map(describe),
    });
    const isUsed = ({ nodes }: Zone): boolean => nodes.length > 0;
    const groups = replicaGroups(nodes);
    const [only] = groups.length === 1 ? groups : [];
    return {
      id: site,
      title: hasEdge ? text().bridge.sites[site] : undefined,
      namesrvs: zone("namesrv"),
      sources: [zone("producer", titles?.producers)].filter(isUsed),
      brokers: { id: zoneId("broker", site), title: titles?.brokers, ...(only && describeQuorum(state, only)) },
      sets: groups.map((group) => ({
        id: `set:${group[0]?.name}`,
        nodes: group.map(describe),
        ...(!only && describeQuorum(state, group)),
      })),
      sinks: [zone("consumer", titles?.consumers), zone("bridge")].filter(isUsed),
    };
  });
}

/** Describes whether a Raft group can commit. */
function describeQuorum(state: LabState, group: readonly LabNode[]): Partial<Zone> {
  if (!group.some(raftOf)) return {};
  const { kind, reachable, size } = groupStatus(state, group);
  const health = kind === "noQuorum" ? "down" : kind === "electing" || reachable < size ? "faulty" : "up";
  return { note: text().quorum[kind](reachable, size), noteTestid: "lab-quorum", health };
}

/** A broker shows its role and its log, and a Raft node also its term and its election timer. */
function describeBroker(state: LabState, node: LabNode, faults: string): Partial<DiagramNode> {
  const [words, role, raft, replicas] = [text().node, roleOf(node), raftOf(node), replicasOf(state, node)];
  const common = node.runs
    ? { note: role === null ? "" : text().roles[role], role: role ?? undefined, fault: faults }
    : { note: words.down };
  if (raft === undefined) {
    const endOf = (one: LabNode): number => (one.final ?? one).end ?? 0;
    const [scale, lag] = [Math.max(1, ...state.nodes.map(endOf)), Math.max(...replicas.map(endOf)) - endOf(node)];
    return {
      ...common,
      bytes: [endOf(node) / scale, ((node.final ?? node).flushed ?? 0) / scale],
      figures: [words.log(f().bytes(endOf(node))), lag > MIN_LAG_BYTES ? `−${f().bytes(lag)}` : ""],
      isLagging: lag > MIN_LAG_BYTES,
    };
  }
  // The cells end where the group's newest log ends, so that the bars of a group line up.
  const end = newestIndex(replicas);
  const [behind, pending] = [end - raft.last, raft.last - raft.commit];
  const warning =
    (behind >= LOG_CELLS && words.behind(f().count(behind))) ||
    (pending >= LOG_CELLS && words.uncommitted(f().count(pending)));
  const remaining = raft.role === "leader" ? 100 : Math.max(0, Math.round(100 - (100 * raft.elapsed) / raft.timeout));
  return {
    ...common,
    raft: { term: raft.term, timer: node.runs ? remaining : 0 },
    entries: logCells(raft, end, LOG_CELLS),
    figures: [words.index(f().count(raft.last)), warning || words.commit(f().count(raft.commit))],
    isLagging: warning !== false,
  };
}
