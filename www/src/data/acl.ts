// Predicts which actions the brokers will refuse a user. The brokers decide, so a doubt always counts as allowed.

import type { Action, Permission, User } from "skylark-mq/admin";

/** Any one of `actions` on a resource. Without a name, any resource of the kind will do. */
export interface Requirement {
  readonly kind: "Topic" | "Group" | "Cluster";
  readonly name?: string | undefined;
  readonly actions: readonly Action[];
}

/** The permissions for an action of the console, as core/src/auth/rules.rs defines them. */
export type Needs = "super" | readonly Requirement[];

const topic = (name: string | undefined, ...actions: Action[]): Requirement => ({ kind: "Topic", name, actions });
const group = (name: string | undefined, ...actions: Action[]): Requirement => ({ kind: "Group", name, actions });
const MARK_DEAD_LETTERS = topic("SKYLARK_DLQ_RESENT", "Pub");

export const NEEDS = {
  // `Sub` on a group allows any action on its retry and dead-letter topics, so only the brokers can judge those.
  send: (name?: string): Needs => (name?.startsWith("%") ? [] : [topic(name, "Pub")]),
  saveTopic: (name?: string): Needs => (name?.startsWith("%") ? [] : [topic(name, "Create")]),
  deleteTopic: (name: string): Needs => (name.startsWith("%") ? [] : [topic(name, "Delete")]),
  saveGroup: (name?: string): Needs => [group(name, "Create", "Update")],
  deleteGroup: (name: string): Needs => [group(name, "Delete")],
  moveOffsets: (name: string): Needs => [group(name, "Update")],
  resend: (name: string): Needs => [group(name, "Sub"), MARK_DEAD_LETTERS],
  dismiss: [MARK_DEAD_LETTERS],
  updateCluster: [{ kind: "Cluster", actions: ["Update"] }],
} as const;

/** Returns the first thing that `user` lacks for an action, or null. */
export function findMissing({ type, permissions }: User, needs: Needs): Requirement | "super" | null {
  if (type === "super") return null;
  return needs === "super" ? needs : (needs.find((one) => !mayAllow(permissions, one)) ?? null);
}

function mayAllow(permissions: readonly Permission[], { kind, name, actions }: Requirement): boolean {
  const applies = ({ resource, allow, actions: listed, sourceIps }: Permission): boolean => {
    if (!listed.some((action) => action === "All" || actions.includes(action))) return false;
    // The page does not know its own address.
    if (!allow && (sourceIps.length > 0 || name === undefined)) return false;
    if (name === undefined) return resource === "*" || resource.startsWith(`${kind}:`);
    // An entry for lite topics can allow a send to their parent.
    const [pattern = ""] = allow ? resource.split("/") : [resource];
    return pattern.endsWith("*") ? `${kind}:${name}`.startsWith(pattern.slice(0, -1)) : pattern === `${kind}:${name}`;
  };
  const isPrefix = ({ resource }: Permission): number => Number(resource.endsWith("*") && !resource.includes("/"));
  // The order is that of core/src/auth/policy.rs.
  const [decisive] = permissions
    .filter(applies)
    .sort(
      (a, b) =>
        Number(a.fallback) - Number(b.fallback) || isPrefix(a) - isPrefix(b) || b.resource.length - a.resource.length,
    );
  return decisive?.allow ?? false;
}
