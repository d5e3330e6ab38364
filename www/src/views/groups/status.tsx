// A consumer group's status in one word.

import type { JSX } from "solid-js";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { Badge, type Tone } from "../../ui/display.tsx";
import { s } from "./strings.ts";

/** The statuses, the most urgent first. */
const TONES = {
  failing: "bad",
  blocked: "bad",
  stalled: "bad",
  conflict: "warn",
  lagging: "warn",
  unknown: "warn",
  retrying: "info",
  disabled: "neutral",
  offline: "neutral",
  unused: "neutral",
  broadcasting: "info",
  active: "good",
} as const satisfies Record<string, Tone>;

type Status = keyof typeof TONES;

export const isDisabled = (group: GroupSummary): boolean =>
  group.brokers.some(({ settings }) => !settings.consumeEnable);

export function statusOf(group: GroupSummary): Status {
  const { cause, isLagging } = group.diagnosis;
  if (Object.hasOwn(TONES, cause) && cause !== "retrying") return cause as Status;
  if (group.members.length === 0 && !group.diagnosis.hasConsumers) return "offline";
  if (group.conflict !== null) return "conflict";
  if (isLagging) return "lagging";
  if (cause === "retrying") return cause;
  return group.broadcasting ? "broadcasting" : "active";
}

export const statusRank = (group: GroupSummary): number => Object.keys(TONES).indexOf(statusOf(group));

export function StatusBadge(props: { readonly group: GroupSummary }): JSX.Element {
  const tone = (): Tone => {
    const own = TONES[statusOf(props.group)];
    return own === "neutral" && props.group.diagnosis.isLagging ? "warn" : own;
  };
  return (
    <Badge tone={tone()} dot>
      {s().statuses[statusOf(props.group)]}
    </Badge>
  );
}
