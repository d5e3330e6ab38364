// The simulator, a wasm module beside the page: lines go in, and how the cluster stands comes out.

import { loadModule } from "./download.ts";

export type Kind = "namesrv" | "broker" | "producer" | "consumer" | "bridge";

export type Site = "edge" | "center";

/** What goes from one node to another. */
export type Move = "send" | "deliver" | "copy" | "route" | "register" | "vote" | "grant" | "heartbeat" | "back" | "fetch" | "bridge";

export type Moves = readonly (readonly [from: number, to: number, what: Move, count: number, last: number])[];

/** The state of a Raft node, as `Broker::raft_status` reports it. */
export interface RaftState {
  readonly role: "leader" | "follower" | "candidate" | "precandidate" | "recovering" | "joining" | "copying" | "halted";
  readonly term: number;
  /** Time since the election timer was last reset, and the randomized election timeout, in ms. */
  readonly elapsed: number;
  readonly timeout: number;
  /** The indexes of the last entry and of the last committed entry. */
  readonly last: number;
  readonly commit: number;
  /** The first index and the term of each run of entries that share a term. Covers only the entries in memory. */
  readonly terms: readonly (readonly [index: number, term: number])[];
}

/** The cumulative message counts at a simulated time, in ms. */
export type Sample = readonly [at: number, acked: number, failed: number, lost: number];

export interface LabNode {
  readonly node: number;
  readonly kind: Kind;
  /** Of a broker: its name, which its copies share. */
  readonly name?: string;
  /** Set in a cluster with an edge. */
  readonly site?: Site;
  readonly runs: boolean;
  readonly paused?: true;
  /** Its disk is slow, or has no room. */
  readonly slow?: true;
  readonly full?: true;
  /** By how much its clock was turned, ms. */
  readonly clock?: number;
  /** Of a broker: what it is to others that have its name. */
  readonly role?: string;
  /** Of a broker: where its log ends, and below which it survives a loss of power. */
  readonly end?: number;
  readonly flushed?: number;
  readonly raft?: RaftState;
  /** The state of a stopped broker at the moment that it stopped. */
  readonly final?: Pick<LabNode, "role" | "end" | "flushed" | "raft">;
  /** Of a NameServer: how many brokers it knows. */
  readonly brokers?: number;
  /** Of a client: messages that were acknowledged to it, or that it received. */
  readonly count?: number;
  readonly queues?: readonly string[];
}

/** What happened to a node: when, ms; what; to which; and a number: a term, a count of messages, or another node. */
export type LabEvent = readonly [at: number, what: "up" | "down" | "campaigns" | "votes" | "leads" | "follows" | "forgot" | "lost", node: number, number: number];

export interface LabBridge {
  readonly state: "synced" | "copying" | "connecting" | "offline" | "paused" | "conflict" | "stopped";
  /** The number of unsent messages, and the age of the oldest in ms. Absent while the bridge does not know them. */
  readonly lag?: number;
  readonly age?: number;
  /** The number of distinct messages in the center's log, and the number of additional copies of them. */
  readonly stored: number;
  readonly repeated: number;
}

export interface LabState {
  /** ms since the cluster began. */
  readonly time: number;
  readonly nodes: readonly LabNode[];
  readonly sent: number;
  readonly acked: number;
  /** Sends that ended with an error, or with a status other than SEND_OK. */
  readonly failed: number;
  readonly delivered: number;
  readonly lost: number;
  /** Messages that could not be consumed and were put aside. */
  readonly aside: number;
  /** Set in a cluster with an edge. */
  readonly bridge?: LabBridge;
  /** With how many messages each group is done. */
  readonly done: readonly number[];
  /** Nodes that have a connection. */
  readonly links: readonly (readonly [number, number])[];
  readonly broken: readonly (readonly [number, number, "cut" | "slow"])[];
  /** What moved since the last line, how often, and when it last did, ms. */
  readonly moves: Moves;
  readonly events: readonly LabEvent[];
  /** The samples since the previous command, one per 250 ms. */
  readonly samples: readonly Sample[];
  readonly version: string;
  /** Stands for all that has happened: two runs with the same hash are the same. */
  readonly hash: string;
  /** A broken promise: a fault of Skylark, or of its judge. */
  readonly violation?: string;
}

interface Exports {
  readonly memory: WebAssembly.Memory;
  resize_buffer(length: number): number;
  command(): number;
}

/** One cluster. */
export class Engine {
  readonly #exports: Exports;

  private constructor(exports: Exports) {
    this.#exports = exports;
  }

  static async start(): Promise<Engine> {
    const instance = await WebAssembly.instantiate(await loadModule(), {});
    return new Engine(instance.exports as unknown as Exports);
  }

  /** Does what a line says. Throws a sentence if the line makes no sense. */
  say(line: string): LabState {
    const { memory, resize_buffer, command } = this.#exports;
    const bytes = new TextEncoder().encode(line);
    const at = resize_buffer(bytes.length);
    new Uint8Array(memory.buffer, at, bytes.length).set(bytes);
    const length = command();
    const answer = new TextDecoder().decode(new Uint8Array(memory.buffer, resize_buffer(Math.abs(length)), Math.abs(length)));
    if (length < 0) throw new Error(answer);
    return JSON.parse(answer) as LabState;
  }
}
