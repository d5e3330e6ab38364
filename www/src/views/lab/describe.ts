// Describes nodes, commands and events in the current language.

import { f } from "../../i18n/index.ts";
import { promised } from "../../lab/clusters.ts";
import type { LabEvent, LabNode, LabState } from "../../lab/engine.ts";
import type { Fault } from "../../lab/player.ts";
import type { Run } from "../../lab/run.ts";
import { brokerName, numberedName } from "../../ui/diagram/model.ts";
import { text } from "./strings.ts";

/** Returns the name that the demo cluster would give to a simulated broker name, such as broker-a for broker-1. */
export function setName(nodes: readonly LabNode[], name: string | undefined): string {
  const index = [...new Set(nodes.flatMap((node) => node.name ?? []))].indexOf(name ?? "");
  return `broker-${String.fromCharCode("a".charCodeAt(0) + index)}`;
}

/** Returns the name of each node, by id. */
export function nodeNames({ nodes }: Pick<LabState, "nodes">): readonly string[] {
  return nodes.map((node) => {
    if (node.kind === "bridge") return "Bridge";
    const peers = nodes.filter(({ kind, name }) => kind === node.kind && name === node.name);
    if (node.kind !== "broker") return numberedName(node.kind, peers.indexOf(node) + 1);
    return brokerName(setName(nodes, node.name), peers.indexOf(node), peers.length);
  });
}

/** Formats a simulated time as minutes and seconds, such as 1:05.20. */
export function formatClock(ms: number): string {
  return `${Math.floor(ms / 60_000)}:${(Math.floor((ms % 60_000) / 10) / 100).toFixed(2).padStart(5, "0")}`;
}

export function describeFaults(node: LabNode, isIsolated: boolean): readonly string[] {
  const words = text().node;
  return [
    !node.runs && words.down,
    node.paused && words.paused,
    isIsolated && words.isolated,
    node.slow && words.slowDisk,
    node.full && words.fullDisk,
    node.clock !== undefined && words.clock(`${node.clock > 0 ? "+" : "−"}${Math.abs(node.clock / 1000)}`),
  ].filter((word) => typeof word === "string");
}

/** Returns the most important figure of a running node. */
export function describeLoad(node: LabNode): string {
  const words = text().node;
  if (!node.runs) return "";
  switch (node.kind) {
    case "namesrv":
      return words.brokers(node.brokers ?? 0);
    case "broker":
      return words.log(f().bytes(node.end ?? 0));
    case "producer":
      return words.acked(f().count(node.count ?? 0));
    case "consumer":
      return words.queues(node.queues?.length ?? 0);
    case "bridge":
      return words.bridged;
  }
}

/** Describes a command that injects or heals a fault. Returns null for any other command. */
export function describeCommand(names: readonly string[], line: string): string | null {
  const [command = "", ...args] = line.split(" ");
  const [node = 0, value = 0] = args.map(Number);
  const [words, name] = [text().commands, names[node] ?? `${node}`];
  const peer = args.length === 2 ? names[value] : undefined;
  switch (command) {
    case "cut":
      return peer === undefined ? words.isolate(name) : words.cut(name, peer);
    case "join":
      return peer === undefined ? words.reconnect(name) : words.join(name, peer);
    case "lag":
      return Number(args.at(-1)) > 0 ? words.lag(name, Number(args.at(-1))) : words.unlag(name);
    case "clock":
      return (value > 0 ? words.clockForward : words.clockBack)(name, Math.abs(value / 1000));
    case "offline":
    case "online":
      return words[command];
    case "kill":
    case "stop":
    case "power":
    case "start":
    case "pause":
    case "resume":
    case "slow":
    case "full":
    case "heal":
    case "rot":
    case "wipe":
      return words[command](name);
    default:
      return null;
  }
}

/** Returns whether a command ends a fault. */
export function isRepair(line: string): boolean {
  return /^(start|resume|join|heal) |^lag .* 0$|^online$/.test(line);
}

export interface EventContext {
  readonly names: readonly string[];
  readonly run: Run;
  readonly events: readonly LabEvent[];
}

export function describeEvent(event: LabEvent, context: EventContext): string {
  const [, kind, node, value] = event;
  const [words, name, other] = [text().events, context.names[node] ?? `${node}`, context.names[value] ?? "Broker"];
  switch (kind) {
    case "up":
      if (!isRestoredWithoutLoss(event, context)) return words.started(name);
      return promised(context.run.settings) === "copied" ? words.restoredByLuck(name) : words.restored(name);
    case "down":
      return value === 1 ? words.poweredOff(name) : words.down(name);
    case "campaigns":
      return words.campaigns(name, value);
    case "votes":
      return words.votes(name, other);
    case "leads":
      return words.leads(name, value);
    case "follows":
      return words.stepsDown(name);
    case "forgot":
      return words.unregistered(other, name);
    case "lost":
      return words.lost(name, value);
  }
}

/** Returns whether an `up` event is a wiped master that restarts from its slave's disk with every acknowledged message. */
function isRestoredWithoutLoss([at, , node]: LabEvent, { run, events }: EventContext): boolean {
  const { slaves = 0, namesrvs = 1, brokers = 3 } = run.settings;
  const wipedAt = run.acts.findLast((act) => act.line === `wipe ${node}` && act.at <= at)?.at;
  // The masters' ids follow those of the NameServers.
  if (slaves === 0 || node >= namesrvs + brokers || wipedAt === undefined) return false;
  const since = events.filter(([time, , id]) => id === node && time >= wipedAt && time <= at).map(([, kind]) => kind);
  return since.filter((kind) => kind === "up").length === 1 && !since.includes("lost");
}

export function describeError(fault: Fault): string {
  const words = text().errors;
  if (fault.kind !== "refused") return words[fault.kind];
  if (fault.why.startsWith("cannot corrupt")) return words.cannotCorrupt;
  return fault.why.startsWith("cannot wipe") ? words.cannotWipe : words.refused(fault.why);
}
