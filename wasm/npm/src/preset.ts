// Clusters of several brokers in this page or process. Each broker and each NameServer has a worker of its own and an
// address, as on a machine; `kill` ends that machine at once, and what it had in memory is gone.
//
// This page is their network: who dials sends one end of a channel here, with an address, and it goes on to the worker that has the
// address. What travels over the channel does not pass here.

import { loadClient } from "./client-module.js";
import { ClientPorts } from "./client-ports.js";
import { ClusterId } from "./cluster-id.js";
import type { Hello } from "./connect-types.js";
import { type Crew, hire } from "./crew.js";
import { disposable } from "./dispose.js";
import { SkylarkError, UsageError } from "./errors.js";
import { bytes, compile } from "./load.js";
import { OwnClients, storeReplaced } from "./own-clients.js";
import { type Layout, layOutPreset, type NodeLayout } from "./preset-layout.js";
import { deleteDatabase, PresetLock } from "./preset-stores.js";
import type { BrokerEvent, PresetOptions, TabBroker, TabBrokers } from "./tab.js";
import type { Client, ConnectOptions, Port } from "./types.js";
import type { MemberEvent, MemberOptions } from "./wasm/broker.js";

/** A link to a member. */
export interface Link extends Hello {
  /** The host that wants it; a client has none. */
  readonly from: string | undefined;
}

/** What a member's worker is told. */
export type ToMember =
  | { readonly start: Omit<MemberOptions, "seed">; readonly module: WebAssembly.Module }
  | { readonly link: Link }
  /** The host that had this address is gone. */
  | { readonly ended: string }
  | { readonly stop: true };

/** What it says. */
export type FromMember =
  | { readonly dial: Hello }
  | { readonly event: MemberEvent }
  | { readonly stopped: true }
  | { readonly failed: string };

/** How long a cluster may take until it serves, ms. */
const PATIENCE = 30_000;
/** Time between looks whether it does, ms. */
const AGAIN = 50;

/** Starts one. See `startTabCluster`. */
export async function startPreset(options: PresetOptions): Promise<TabBrokers> {
  const layout = layOutPreset(options);
  const [module] = await Promise.all([bytes(() => new URL("./wasm/broker.wasm", import.meta.url)).then(compile), loadClient()]);
  const cluster = new Brokers(layout, module, options.on ?? (() => undefined));
  try {
    await cluster.startAll();
    return cluster;
  } catch (error) {
    await cluster.close();
    throw cluster.nodes.find((node) => node.broken !== undefined)?.broken ?? error;
  }
}

class Brokers implements TabBrokers {
  declare readonly [Symbol.asyncDispose]: () => Promise<void>;
  readonly brokers: Member[];
  readonly nameServers: Member[];
  readonly nodes: Member[];
  readonly on: (event: BrokerEvent) => void;
  readonly layout: Layout;
  readonly module: WebAssembly.Module;
  readonly lock: PresetLock | undefined;
  readonly #clients = new OwnClients();
  readonly #ports: ClientPorts;
  #closed = false;

  constructor(layout: Layout, module: WebAssembly.Module, on: (event: BrokerEvent) => void) {
    [this.layout, this.module, this.on] = [layout, module, on];
    this.brokers = layout.brokers.map((node) => new Member(this, node));
    this.nameServers = layout.nameServers.map((node) => new Member(this, node));
    this.nodes = [...this.nameServers, ...this.brokers];
    this.lock = layout.lock === undefined ? undefined : new PresetLock(layout.lock, () => {
      for (const node of this.nodes) node.fail("another tab has started this cluster");
    });
    this.#ports = new ClientPorts(new ClusterId(layout.lock ?? layout.name, layout.lock !== undefined), ({ address, port }) => {
      // Clients know one NameServer address. It leads to the one that has run longest, which has all routes.
      const [oldest] = this.nameServers.filter(({ running }) => running).sort((a, b) => a.startedAt - b.startedAt);
      const at = /^10\.0\.0\.\d+:9876$/.test(address) ? (oldest?.address ?? "") : address;
      this.link({ address: at, port, from: undefined });
      return hostOf(at);
    });
    disposable(this, () => this.close());
  }

  get owner(): boolean {
    return this.lock?.isHeld ?? true;
  }

  async startAll(): Promise<void> {
    await this.lock?.acquire();
    // A slave that finds no master looks again only seconds later.
    const [slaves, others] = [true, false].map((slave) => this.nodes.filter((node) => (node.role === "slave") === slave)) as [Member[], Member[]];
    await Promise.all(others.map((node) => node.hire(true)));
    await this.serves(this.brokers.map(({ name }) => name));
    await Promise.all(slaves.map((broker) => broker.hire(true)));
    await this.wait(() => slaves.every((slave) => slave.copies || slave.isFull), "a slave did not start replicating");
  }

  async erase(): Promise<void> {
    this.check();
    await this.lock?.acquire();
    this.#clients.abandon(storeReplaced());
    for (const node of this.nodes) node.kill();
    await Promise.all(this.layout.brokers.flatMap(({ store }) => store ?? []).map(deleteDatabase));
    await this.startAll();
  }

  /** Resolves when a NameServer knows a master of each name. */
  async serves(names: readonly string[]): Promise<void> {
    // The workers may still be loading, which can take much longer than a client's default timeout.
    const client = await this.connect({ timeout: PATIENCE });
    await this.wait(async () => {
      // A Raft group cannot elect a leader while its stores are full. The caller must still be able to erase them.
      if (this.brokers.some(({ isFull, role }) => isFull && role !== "master")) return true;
      const { brokers } = await client.admin.clusters();
      return names.every((name) => brokers.some((broker) => broker.name === name && broker.addresses.some(({ id }) => id === 0)));
    }, "no master registered");
    await client.close();
  }

  /**
   * Resolves when a member of a group that starts again has all that its leader has. Until then it has no vote.
   * Resolves at once while the other running members are no majority: they have no leader to copy from.
   */
  async catchesUp(member: Member): Promise<void> {
    const others = this.brokers.filter((broker) => broker !== member && broker.name === member.name && broker.running);
    if (member.role !== "follower" || others.length < 2 || !this.nameServers.some(({ running }) => running)) return;
    const client = await this.connect({ timeout: PATIENCE });
    const end = async ({ address }: Member): Promise<number> => {
      const facts = await client.admin.brokerInfo(address).catch(() => undefined);
      return Number(facts?.["commitLogMaxOffset"] ?? 0);
    };
    let upto = 0;
    try {
      await this.wait(async () => {
        const leader = others.find(({ running, role }) => running && role === "leader");
        if (upto === 0 && leader !== undefined) upto = await end(leader);
        return [member, ...others].some(({ running }) => !running) || (upto > 0 && (await end(member)) >= upto);
      }, `${member.name} at ${member.address} did not catch up`);
    } finally {
      await client.close();
    }
  }

  /** Asks again and again until it is so. */
  async wait(isSo: () => boolean | Promise<boolean>, failed: string): Promise<void> {
    for (const end = Date.now() + PATIENCE; !(await isSo()); await new Promise((resolve) => setTimeout(resolve, AGAIN))) {
      const broken = this.nodes.some((broker) => broker.broken !== undefined);
      if (broken || Date.now() > end) throw new SkylarkError(`${failed} within ${PATIENCE / 1000} s`, -1, "TAB_CLUSTER", true);
    }
  }

  connect(options?: ConnectOptions): Promise<Client> {
    return this.#clients.connect(() => this.port(), options);
  }

  /** Throws once it is closed. */
  check(): void {
    if (this.#closed) throw new UsageError("the tab cluster is closed; start a new one");
  }

  port(): Port {
    this.check();
    return this.#ports.open();
  }

  /** Brings a link to whom it is for. */
  link(link: Link): void {
    const host = hostOf(link.address);
    const broker = this.nodes.find((broker) => broker.host === host && broker.running);
    if (broker !== undefined) return broker.take(link);
    link.port.postMessage("no server is running at this address");
    link.port.close();
  }

  /** A slave copies its master. */
  copies(host: string): void {
    for (const broker of this.brokers) broker.copies ||= broker.host === host;
  }

  /** Tells all others that a host is gone: their browser may not. */
  ended(host: string): void {
    for (const broker of this.nodes) broker.hear(host);
    this.#ports.disconnect(host);
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    await this.#clients.close();
    this.#closed = true;
    // A master saves the last consumer offsets when it stops. A Raft node already has them in its log.
    if (this.lock !== undefined) await Promise.all(this.brokers.filter(({ role }) => role === "master").map((broker) => broker.stop()));
    for (const node of this.nodes) node.kill();
    this.#ports.close();
    await this.lock?.release();
  }
}

class Member implements TabBroker {
  readonly name: string;
  readonly id: number;
  readonly host: string;
  readonly address: string;
  /** Why it ended, when nobody ended it. */
  broken: SkylarkError | undefined;
  /** It is a slave and copies its master's log. */
  copies = false;
  isFull = false;
  startedAt = 0;
  readonly #cluster: Brokers;
  readonly #layout: NodeLayout;
  #role: TabBroker["role"];
  #crew: Crew<ToMember, FromMember> | undefined;
  #stopped: (() => void) | undefined;

  constructor(cluster: Brokers, layout: NodeLayout) {
    const { name, id, host, role, settings } = layout;
    [this.name, this.id, this.host, this.address] = [name, id, host, `${host}:${settings === undefined ? 9876 : 10911}`];
    [this.#cluster, this.#layout, this.#role] = [cluster, layout, role];
  }

  get role(): TabBroker["role"] {
    return this.#role;
  }

  get running(): boolean {
    return this.#crew !== undefined;
  }

  /** Starts its worker. */
  async hire(isFirstStart: boolean): Promise<void> {
    const crew = await hire<ToMember, FromMember>(
      () => new Worker(new URL("./member-worker.js", import.meta.url), { type: "module" }),
      () => new URL("./member-worker.js", import.meta.url),
    );
    if (this.running) return crew.terminate();
    const { role, settings, store } = this.#layout;
    [this.#crew, this.#role, this.broken, this.copies] = [crew, role, undefined, false];
    [this.isFull, this.startedAt] = [false, performance.now()];
    crew.listen((message) => {
      if (this.#crew !== crew) return;
      if ("dial" in message) this.#cluster.link({ ...message.dial, from: this.host });
      else if ("event" in message) this.#heard(message.event);
      else if ("stopped" in message) this.kill();
      else this.fail(message.failed);
    }, (why) => this.fail(why));
    crew.post({ start: { settings, store, strict: this.#cluster.layout.strict, isFirstStart }, module: this.#cluster.module });
    this.#changed();
  }

  async start(): Promise<void> {
    this.#cluster.check();
    if (this.running) throw new UsageError(`${this.name} at ${this.address} is already running`);
    if (!this.#cluster.owner) await this.#cluster.lock?.acquire();
    await this.hire(false);
    await this.#cluster.catchesUp(this);
  }

  take(link: Link): void {
    this.#crew?.post({ link }, [link.port]);
  }

  hear(ended: string): void {
    this.#crew?.post({ ended });
  }

  kill(): void {
    if (this.#crew === undefined) return;
    this.#crew.terminate();
    this.#crew = undefined;
    this.#stopped?.();
    this.#cluster.ended(this.host);
    this.#changed();
  }

  async stop(): Promise<void> {
    if (this.#crew === undefined) return;
    const stopped = new Promise<void>((resolve) => {
      this.#stopped = resolve;
    });
    this.#crew.post({ stop: true });
    await stopped;
  }

  #heard(event: MemberEvent): void {
    if (event.kind === "failed") return this.fail(event.message);
    if ("message" in event) return this.#report(event.message);
    if (event.kind === "full") this.isFull = event.full;
    if (event.kind === "full" && event.full) return this.#report(`${this.name} at ${this.address} refuses messages, because its storage is full; free space or erase the cluster`);
    if (event.kind === "copied") return this.#cluster.copies(event.by);
    if (event.kind !== "role") return;
    this.#role = event.leads ? "leader" : "follower";
    this.#changed();
  }

  fail(why: string): void {
    this.broken = new SkylarkError(`${this.name} at ${this.address} stopped: ${why}`, -1, "TAB_CLUSTER", false);
    this.#report(this.broken.message);
    this.kill();
  }

  #report(message: string): void {
    if (this.#layout.settings !== undefined) this.#cluster.on({ kind: "trouble", broker: this, message });
  }

  #changed(): void {
    if (this.#layout.settings !== undefined) this.#cluster.on({ kind: "changed", broker: this });
  }
}

function hostOf(address: string): string {
  return address.slice(0, address.lastIndexOf(":"));
}
