// Describes the map's nodes and figures in the current language.

import { worstTopic } from "../../data/monitor/bridges.ts";
import { f } from "../../i18n/index.ts";
import { s as brokerText, describeAvailability } from "../brokers/strings.ts";
import { s as edgeText } from "../edges/strings.ts";
import { statusOf } from "../groups/status.tsx";
import { s as groupText } from "../groups/strings.ts";
import { s as overviewText } from "../overview/strings.ts";
import type { Card, MapSet } from "./model.ts";
import { listQueues } from "./queues.ts";
import { s } from "./strings.ts";

const EDGES_NAMED = 10;

export function describeCard(card: Card): readonly [name: string, note: string, detail?: string] {
  switch (card.kind) {
    case "namesrv":
      return card.health === "down"
        ? ["NameServer", brokerText().states.down, card.address]
        : ["NameServer", card.address];
    case "producer":
      return [card.name, s().producers(card.count)];
    case "unlisted":
      return [s().unlisted, s().unlistedNote, s().unlistedDetail];
    case "group": {
      const { group, members, deadLetters } = card.group;
      const status = statusOf(card.group);
      const consumers = s().consumers(members.length);
      if (status !== "active") return [group, groupText().statuses[status], consumers];
      return [group, deadLetters ? s().deadLetters(deadLetters) : consumers];
    }
    case "consumer":
      return [`Consumer-${card.number}`, listQueues(card.queues) || s().noQueues, card.clientId];
    case "edge":
      return [card.edge.name, edgeText().healths[card.edge.health]];
    case "fleet": {
      const names = card.edges.slice(0, EDGES_NAMED).map(({ name }) => name);
      if (card.edges.length > EDGES_NAMED) names.push("…");
      return [edgeText().count(card.edges.length), edgeText().healths[card.status], names.join(", ")];
    }
    case "bridge": {
      const fault = worstTopic(card.bridge);
      return [card.bridge.name, fault ? overviewText().bridge.states[fault.state] : card.bridge.remote];
    }
    case "more":
      return [
        s().more(f().count(card.count)),
        card.troubled > 0 ? s().troubled(card.troubled) : overviewText().viewAll,
      ];
  }
}

export function describeSet(set: MapSet): string {
  const words = brokerText();
  if (set.health === "down") return set.mode === "raft" ? words.noLeader : words.noMaster;
  if (set.issues.some(({ kind }) => kind === "messages-lost")) return s().loss;
  return set.mode === "none" ? "" : `${words.modes[set.mode]} · ${describeAvailability(set)}`;
}

export function formatRate(rate: number | null | undefined): string {
  return typeof rate === "number" ? `${rate < 1_000 ? f().rate(rate) : f().compact(rate)}/s` : "";
}

export function formatLag(lag: number | null | undefined): string {
  return typeof lag === "number" ? s().lag(f().compact(lag)) : "";
}
