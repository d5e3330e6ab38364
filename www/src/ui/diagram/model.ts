// The model of a diagram. The simulator, the demo cluster, a server and the static pictures all use it. It has no
// positions, and its text is already in the page's language.

export type Health = "up" | "faulty" | "down";

export interface LogCell {
  /** The entry's term, or 0 if the node has no such entry or no longer holds it in memory. */
  readonly term: number;
  readonly state: "committed" | "uncommitted" | "missing";
}

export interface DiagramNode {
  readonly id: string;
  readonly kind: "namesrv" | "broker" | "producer" | "consumer" | "bridge" | "queue";
  readonly name: string;
  /** The line below the name, such as a broker's role. */
  readonly note: string;
  readonly health: Health;
  /** The last line. A node that can have figures has this property even while it has none, so that it keeps its size. */
  readonly figures?: readonly string[] | undefined;
  /** Whether the last figure is a warning. */
  readonly isLagging?: boolean;
  readonly role?: string | undefined;
  readonly fault?: string;
  /** Additional lines for the tooltip. */
  readonly details?: readonly string[];
  /** The Raft term, and the remaining percentage of the election timer. */
  readonly raft?: { readonly term: number; readonly timer: number } | undefined;
  /** The newest entries of a Raft log. */
  readonly entries?: readonly LogCell[];
  /** The written and the flushed part of a CommitLog, from 0 to 1. */
  readonly bytes?: readonly [written: number, flushed: number];
  /** The number of a consumer, which gives it and its queues one color. */
  readonly owner?: number | undefined;
  /** Whether the node stands for several others. */
  readonly isStack?: boolean;
  readonly isHighlighted?: boolean;
  readonly href?: string;
  /** The action of the node's button. */
  readonly power?: "kill" | "start" | undefined;
}

/** A frame around nodes. A link that ends at the frame applies to all of them. */
export interface Zone {
  readonly id: string;
  readonly title?: string | undefined;
  readonly note?: string | undefined;
  readonly noteTestid?: string | undefined;
  readonly health?: Health | undefined;
  /** The text of a zone without nodes. */
  readonly empty?: string;
  readonly nodes: readonly DiagramNode[];
}

/** The brokers that share a name: a master with its slaves, or a Raft group. */
export interface BrokerSet extends Zone {
  readonly queues?: readonly DiagramNode[];
  /** The number of queues to reserve space for. */
  readonly queueSlots?: number;
}

/** One cluster. Messages flow from its sources, through its brokers, to its sinks. */
export interface Site {
  readonly id: string;
  readonly title?: string | undefined;
  readonly namesrvs: Zone;
  readonly sources: readonly Zone[];
  readonly brokers: Omit<Zone, "nodes">;
  readonly sets: readonly BrokerSet[];
  readonly sinks: readonly Zone[];
}

export type LinkKind = "route" | "register" | "send" | "deliver" | "copy" | "fetch" | "bridge";

/** A link between two nodes or zones, in the direction of its messages. */
export interface Link {
  readonly from: string;
  readonly to: string;
  readonly kind: LinkKind;
  /** Messages per second, if known. */
  readonly rate?: number | null | undefined;
  /** "closed" means that there is no connection, and "cut" that the network is partitioned. */
  readonly fault?: "closed" | "slow" | "cut" | undefined;
}

export interface DiagramModel {
  readonly sites: readonly Site[];
  readonly links: readonly Link[];
}

/** Returns the name of a broker process, such as broker-a, or broker-a-1 for one of several replicas. */
export function brokerName(name: string, replica: number | string, replicas: number): string {
  return replicas > 1 ? `${name}-${replica}` : name;
}

/** Returns the name of a NameServer or a client, such as Consumer-1. */
export function numberedName(kind: "namesrv" | "producer" | "consumer", number: number): string {
  return `${{ namesrv: "NameServer", producer: "Producer", consumer: "Consumer" }[kind]}-${number}`;
}

/** Returns the links on which a site's clients query routes and its brokers register. */
export function namesrvLinks({ namesrvs, sources, brokers, sinks }: Site): readonly Link[] {
  const fault = namesrvs.nodes.every(({ health }) => health === "down") ? "closed" : undefined;
  const clients = [sources[0], sinks[0]].flatMap((zone) => zone?.id ?? []);
  return [
    ...clients.map((from): Link => ({ from, to: namesrvs.id, kind: "route", fault })),
    { from: brokers.id, to: namesrvs.id, kind: "register", fault },
  ];
}
