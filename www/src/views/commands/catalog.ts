// Search terms, descriptions and risks of the admin commands.

import type { Command, Commands } from "skylark-mq/admin";
import { groupRoute, type Route } from "../../data/route.ts";
import { language } from "../../i18n/index.ts";
import { zhCommands, zhFlags } from "./descriptions.zh.ts";

export type Flag = Command["flags"][number];
export type Values = Readonly<Record<string, string>>;

/** Terms that find a command although its descriptions lack them. A dead-letter queue is the topic %DLQ%GROUP. */
const SEARCH_TERMS: readonly (readonly [terms: string, commands: RegExp])[] = [
  [
    "lag backlog 堆积 积压",
    /^(consumerProgress|brokerConsumeStats|statsAll|skipAccumulatedMessage|resetOffsetByTime)$/,
  ],
  [
    "dlq dead letters dead-letter 死信队列",
    /^(topicList|topicStatus|queryMsgByOffset|updateSubGroup|getConsumerConfig)$/,
  ],
  ["users acl permissions 用户 权限", /(User|Acl)$/],
];

/** Commands that lose data or availability although they declare no `destroys`, with the flag that names their target. */
const DISRUPTIVE: Readonly<Record<string, string>> = {
  removeMember: "member",
  wipeWritePerm: "brokerName",
  cloneGroupOffset: "destGroup",
  deleteExpiredCommitLog: "",
};

/** A command that replaces a consumer group's whole configuration. */
export interface Replacement {
  /** The flag that names the object. */
  readonly flag: string;
  readonly route: (name: string) => Route;
  /** Returns whether the object exists, or might exist on a broker that did not respond. */
  mayExist(commands: Commands, name: string): Promise<boolean>;
}

export const REPLACEMENTS: Readonly<Record<string, Replacement>> = {
  updateSubGroup: {
    flag: "groupName",
    route: (name) => (name ? groupRoute(name, "settings") : { place: "groups" }),
    async mayExist({ operator }, name) {
      const { exists, failures } = await operator.describeGroup(name);
      return exists || failures.length > 0;
    },
  },
};

/** Returns the flag that names what a destructive command affects, "" if it has no such flag, or null for other commands. */
export function destructiveFlag({ name, destroys }: Command): string | null {
  return destroys ?? DISRUPTIVE[name] ?? null;
}

export function describeCommand({ name, about }: Command): string {
  // The form labels each flag with its long name.
  const english = about.replace("-b or -c", "--brokerAddr or --clusterName");
  return language() === "zh" ? (zhCommands[name] ?? english) : english;
}

export function describeFlag({ name, about }: Flag): string {
  return language() === "zh" ? (zhFlags[name] ?? about) : about;
}

/** Returns whether each word of `query` occurs in the command's name, search terms or description in either language. */
export function matches({ name, about }: Command, query: string): boolean {
  const terms = SEARCH_TERMS.flatMap(([words, commands]) => (commands.test(name) ? words : []));
  // "flags" would otherwise match a search for "lag".
  const text = [name, about.replace(/\bflags?\b/g, ""), zhCommands[name], ...terms].join(" ").toLowerCase();
  return query
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.includes(word));
}
