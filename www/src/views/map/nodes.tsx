// The map's nodes. Each is a link to its page, and its tooltip has the text that does not fit in it.

import Crown from "lucide-solid/icons/crown";
import X from "lucide-solid/icons/x";
import { createMemo, type JSX, Show } from "solid-js";
import { Dynamic } from "solid-js/web";
import type { BrokerNode } from "../../data/monitor/brokers.ts";
import { brokerRoute, href, type Route, topicRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { Dial, ICONS, NodeText } from "../../ui/diagram/parts.tsx";
import { escapeControls } from "../../ui/display.tsx";
import { describeLag } from "../brokers/node.tsx";
import { s as brokerText } from "../brokers/strings.ts";
import { describeCard, formatLag, formatRate } from "./describe.ts";
import type { Card, MapSet, Model, Zone } from "./model.ts";
import type { QueueRange } from "./queues.ts";
import { s } from "./strings.ts";

export interface NodeAttributes {
  readonly "data-node": string;
  readonly style: JSX.CSSProperties;
  readonly tabindex: number;
}

const KINDS = {
  namesrvs: "namesrv",
  producers: "producer",
  edges: "bridge",
  consumers: "consumer",
  groups: "consumer",
} as const;
/** The number of colors that map.css defines for consumers. */
const OWNER_COLORS = 6;

const tooltip = (...lines: readonly (string | false | undefined)[]): string =>
  escapeControls(lines.filter(Boolean).join("\n"));
const colorOf = (owner: QueueRange["owner"]): number | undefined =>
  typeof owner === "number" ? owner % OWNER_COLORS : undefined;

export function ClientCard(props: {
  readonly card: Card;
  readonly zone: Zone;
  readonly attributes: NodeAttributes;
}): JSX.Element {
  const text = createMemo(() => describeCard(props.card));
  return (
    <a
      {...props.attributes}
      class="diagram-node"
      href={href(props.card.to)}
      title={tooltip(...text(), formatRate(props.card.rate), formatLag(props.card.lag))}
      data-kind={KINDS[props.zone]}
      data-card={props.card.kind}
      data-health={props.card.health}
      data-owner={props.card.kind === "consumer" ? colorOf(props.card.number) : undefined}
    >
      <NodeText icon={ICONS[KINDS[props.zone]]} name={escapeControls(text()[0])} note={escapeControls(text()[1])} />
    </a>
  );
}

export function BrokerCard(props: {
  readonly node: BrokerNode;
  readonly set: MapSet;
  readonly isCompact: boolean;
  readonly attributes: NodeAttributes;
}): JSX.Element {
  const isDown = (): boolean => props.node.state === "down";
  const isMaster = (): boolean => props.node === props.set.master;
  const role = (): string => (isDown() ? brokerText().states.down : brokerText().roles[props.node.role]);
  const fault = createMemo(() => {
    const has = (prefix: string): boolean =>
      props.set.issues.some(({ kind, subject }) => subject === props.node.address && kind.startsWith(prefix));
    if (has("disk-")) return `${brokerText().disk} ${f().percent(props.node.diskUsed)}`;
    return has("log-full") ? s().logFull : props.node.state === "unreachable" ? brokerText().states.unreachable : "";
  });
  const title = (): string => {
    const { name, nodeId, address, lagBytes } = props.node;
    const lag = lagBytes !== null && `${brokerText().replicaLag}: ${describeLag(props.node)}`;
    return tooltip(name, nodeId ?? "", role(), address, fault(), isMaster() ? formatRate(props.set.rate) : lag);
  };
  const brief = (): JSX.Element => (
    <>
      <Dynamic component={isDown() ? X : isMaster() ? Crown : ICONS.broker} size={12} aria-hidden="true" />
      <span class="map-role">{fault() || role()}</span>
    </>
  );
  return (
    <a
      {...props.attributes}
      class="diagram-node"
      href={href(brokerRoute(props.node.address))}
      title={title()}
      aria-label={props.isCompact ? title() : undefined}
      data-kind="broker"
      data-detail={props.isCompact ? "dot" : "full"}
      data-role={isDown() ? undefined : props.node.role}
      data-health={isDown() ? "down" : fault() ? "faulty" : "up"}
    >
      <Show when={!props.isCompact} fallback={brief()}>
        <span class="diagram-node-head">
          <Show
            when={!isDown() && props.set.term}
            fallback={<ICONS.broker class="diagram-node-icon" size={22} aria-hidden="true" />}
          >
            {(term) => <Dial label={s().term} term={term()} filled={isMaster() ? 100 : 0} />}
          </Show>
          <span class="diagram-node-text">
            <b>{escapeControls(props.node.nodeId ?? props.node.name)}</b> <span class="diagram-role">{role()}</span>
          </span>
        </span>
        <span class="diagram-node-figures">{escapeControls(props.node.address)}</span>
        <Show when={fault()}>
          <span class="diagram-node-fault">{fault()}</span>
        </Show>
      </Show>
    </a>
  );
}

export function QueueCard(props: {
  readonly range: QueueRange;
  readonly model: Model;
  readonly attributes: NodeAttributes;
}): JSX.Element {
  const count = (): number => props.range.last - props.range.first + 1;
  const span = (first: number): string => (count() === 1 ? `${first}` : `${first}–${first + count() - 1}`);
  const owner = (): string => {
    const { owner } = props.range;
    if (owner === "several") return props.model.topic?.group?.broadcasting ? s().allConsumers : s().several;
    return owner === null ? "–" : `Consumer-${owner}`;
  };
  const to = (): Route => {
    const [topic, { broker, id }] = [props.model.topic?.name ?? "", props.range];
    return count() === 1 ? { ...topicRoute(topic), broker, queue: `${id}` } : topicRoute(topic, "queues");
  };
  return (
    <a
      {...props.attributes}
      class="diagram-node map-queue"
      href={href(to())}
      title={tooltip(
        s().queueId(props.range.broker, span(props.range.id)),
        props.model.topic?.group && `${owner()}\n${formatLag(props.range.lag)}`,
      )}
      data-kind="queue"
      data-owner={colorOf(props.range.owner)}
    >
      <b>
        {props.model.isCompact ? "Q" : "Queue-"}
        {span(props.range.first)}
      </b>{" "}
      <span>{props.model.isCompact ? owner().replace("Consumer-", "C") : owner()}</span>
    </a>
  );
}
