// Controls for the actions that need a permission.

import { createMemo, type JSX, splitProps } from "solid-js";
import { findMissing, type Needs } from "../data/acl.ts";
import { useCluster } from "../data/context.ts";
import { defineStrings } from "../i18n/strings.ts";
import { toast } from "./toast.tsx";

const s = defineStrings({
  en: {
    lacks: (user: string, actions: readonly string[], resource: string): string =>
      `${user} lacks the ${actions.join(" or ")} permission on ${resource}. A super user can grant it.`,
    any: { Topic: "any topic", Group: "any consumer group", Cluster: "the cluster" },
    notSuper: (user: string): string => `${user} is not a super user, and so cannot change users or permissions.`,
  },
  zh: {
    lacks: (user, actions, resource) => `${user} 没有 ${resource} 的 ${actions.join(" 或 ")} 权限，可请超级用户授予。`,
    any: { Topic: "任何 Topic", Group: "任何消费者组", Cluster: "集群" },
    notSuper: (user) => `${user} 不是超级用户，无法修改用户或权限。`,
  },
});

/** Returns the reason why every broker would refuse the signed-in user an action, or "". */
export function createRefusal(needs: () => Needs | undefined): () => string {
  const { ownUser } = useCluster();
  return createMemo(() => {
    const [first] = ownUser();
    const missing = ownUser().map((variant) => findMissing(variant, needs() ?? []));
    const [lack] = missing;
    if (!first || !lack || missing.includes(null)) return "";
    if (lack === "super") return s().notSuper(first.user);
    return s().lacks(first.user, lack.actions, lack.name ? `${lack.kind}:${lack.name}` : s().any[lack.kind]);
  });
}

/** A button that is disabled without a permission. It still takes a click, to give the reason on a touch screen too. */
export function ActionButton(
  props: JSX.ButtonHTMLAttributes<HTMLButtonElement> & { readonly needs: Needs; readonly onClick: () => void },
): JSX.Element {
  const [own, attributes] = splitProps(props, ["needs", "onClick"]);
  const refusal = createRefusal(() => own.needs);
  return (
    <button
      type="button"
      {...attributes}
      aria-disabled={refusal() ? true : undefined}
      title={refusal() || undefined}
      onClick={() => (refusal() ? toast(refusal(), "warn") : own.onClick())}
    />
  );
}
