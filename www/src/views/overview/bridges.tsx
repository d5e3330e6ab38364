// The state of each topic that a bridge copies.

import type { BridgedTopic, ReportedBridge } from "skylark-mq/admin";
import { Index, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { causeOf, isUp, localTopic } from "../../data/monitor/bridges.ts";
import { href, topicRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { Badge, escapeControls, UserText } from "../../ui/display.tsx";
import { Card } from "../../ui/page.tsx";
import { type Column, DataTable } from "../../ui/table.tsx";
import { s } from "./strings.ts";

const words = (): ReturnType<typeof s>["bridge"] => s().bridge;

function countColumn(id: "copied" | "deadLettered" | "lost"): Column<BridgedTopic> {
  return { id, header: () => words()[id], cell: (row) => <>{f().count(row()[id])}</>, numeric: true, optional: true };
}

const columns = (topicOf: (topic: BridgedTopic) => string): readonly Column<BridgedTopic>[] => [
  {
    id: "topic",
    header: () => words().topic,
    cell: (row) => (
      <>
        <a href={href(topicRoute(topicOf(row())))}>
          <UserText
            text={row().source === row().destination ? row().source : `${row().source} → ${row().destination}`}
          />
        </a>
        <Show when={row().error}>
          {(error) => (
            <p class="muted bridge-error" title={escapeControls(error())}>
              {words().lastError} <UserText text={causeOf(error())} />
            </p>
          )}
        </Show>
      </>
    ),
  },
  { id: "direction", header: () => words().direction, cell: (row) => <>{words().directions[row().direction]}</> },
  {
    id: "state",
    header: () => words().state,
    cell: (row) => (
      <Badge tone={isUp(row()) ? "good" : row().state === "connecting" ? "neutral" : "warn"} dot>
        {words().states[row().state] ?? row().state}
      </Badge>
    ),
  },
  {
    id: "lag",
    header: () => words().lag,
    cell: (row) => <>{row().lag === undefined ? "–" : f().count(row().lag ?? 0)}</>,
    numeric: true,
  },
  {
    id: "age",
    header: () => words().age,
    cell: (row) => <>{row().ageMs === undefined ? "–" : f().span(row().ageMs ?? 0)}</>,
    numeric: true,
    optional: true,
  },
  countColumn("copied"),
  countColumn("deadLettered"),
  countColumn("lost"),
];

export default function Bridges(): JSX.Element {
  const { monitor } = useCluster();
  return (
    <Index each={monitor.bridges()}>
      {(bridge) => (
        <Card title={words().title(bridge().name)} actions={<span class="muted">{bridge().remote}</span>} flush>
          <BridgedTopics bridge={bridge()} topicOf={localTopic} />
        </Card>
      )}
    </Index>
  );
}

export function BridgedTopics(props: {
  readonly bridge: Pick<ReportedBridge, "name" | "topics">;
  /** Returns the topic that a row links to. */
  readonly topicOf: (topic: BridgedTopic) => string;
}): JSX.Element {
  return (
    <DataTable
      label={words().topicsOf(props.bridge.name)}
      columns={columns(props.topicOf)}
      rows={props.bridge.topics}
      id={({ direction, source, destination }) => `${direction} ${source}:${destination}`}
      pageSize={10}
      testid="bridge"
    />
  );
}
