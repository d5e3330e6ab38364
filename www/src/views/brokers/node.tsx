// A broker's role, state, lag and disk usage, for the list and for its own view.

import { type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { type BrokerNode, unresponsiveSince } from "../../data/monitor/brokers.ts";

import { f } from "../../i18n/index.ts";
import { Badge } from "../../ui/display.tsx";
import { s } from "./strings.ts";

/** The default of diskSpaceCleanForciblyRatio. */
const DISK_WARNING = 0.85;

export function RoleBadge(props: { readonly node: BrokerNode }): JSX.Element {
  // The group lists a dead leader as a follower, but the NameServer last had it under ID 0.
  const lastRole = (): string =>
    s().roles[props.node.nodeId !== null && props.node.id === 0 ? "leader" : props.node.role];
  return (
    <Show
      when={props.node.state !== "down"}
      fallback={<span class="muted">{props.node.id === null ? "–" : s().was(lastRole())}</span>}
    >
      <Badge tone={props.node.role === "leader" || props.node.role === "master" ? "info" : "neutral"}>
        {s().roles[props.node.role]}
      </Badge>
    </Show>
  );
}

export function StateBadge(props: { readonly node: BrokerNode }): JSX.Element {
  const { monitor } = useCluster();
  return (
    <span class="node-state">
      <Badge tone={({ up: "good", down: "bad", unreachable: "warn" } as const)[props.node.state]} dot>
        {s().states[props.node.state]}
      </Badge>{" "}
      <Show when={props.node.downSince}>
        {(at) => (
          <small>{(unresponsiveSince(props.node) ? s().stoppedAt : s().since)(f().moment(at(), monitor.now()))}</small>
        )}
      </Show>
    </span>
  );
}

export function DiskUsage(props: { readonly used: number | null }): JSX.Element {
  return (
    <Show when={props.used !== null} fallback="–">
      <span class="disk" classList={{ "text-bad": (props.used ?? 0) >= DISK_WARNING }}>
        <span class="disk-bar">
          <span style={{ width: `${Math.min(100, (props.used ?? 0) * 100)}%` }} />
        </span>
        {f().percent(props.used)}
      </span>
    </Show>
  );
}

export function describeLag({ lagBytes }: BrokerNode): string {
  return lagBytes === null ? "–" : lagBytes === 0 ? s().inSync : f().bytes(lagBytes);
}

/** Returns a broker's version. Apache's broker reports it as a constant's name, such as V5_5_0. */
export function describeVersion({ info }: BrokerNode): string {
  return info?.brokerVersionDesc?.replace(/^V(?=\d)/, "RocketMQ ").replaceAll("_", ".") ?? "–";
}
