// The Queues, Groups and Settings tabs of a topic.

import Users from "lucide-solid/icons/users";
import type { TopicDescription, TopicQueue } from "skylark-mq/admin";
import { createMemo, Index, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { groupRoute, href, type Route, topicRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { topicArgument } from "../../ui/cli-words.ts";
import { CliEquivalent } from "../../ui/copy.tsx";
import { Badge, EmptyState, Fact, Notice, UserText } from "../../ui/display.tsx";
import { Card } from "../../ui/page.tsx";
import { common } from "../../ui/strings.ts";
import { type Column, DataTable } from "../../ui/table.tsx";
import { describeSettings } from "./edit.tsx";
import { countMessages } from "./form.tsx";
import { s } from "./strings.ts";

interface TabProps {
  readonly topic: string;
  readonly description: TopicDescription;
}

export function QueuesTab(props: TabProps): JSX.Element {
  const { monitor } = useCluster();
  const size = (queue: TopicQueue): number => countMessages([queue]);
  const largest = createMemo(() => props.description.queues.reduce((max, queue) => Math.max(max, size(queue)), 1));
  const isBeyond = ({ queue }: TopicQueue, key: "readQueues" | "writeQueues"): boolean =>
    props.description.brokers.some(({ broker, settings }) => broker === queue.broker && queue.id >= settings[key]);
  const id = ({ queue }: TopicQueue): string => `${queue.broker} / ${queue.id}`;
  const to = ({ queue }: TopicQueue): Route => ({
    ...topicRoute(queue.topic),
    broker: queue.broker,
    queue: `${queue.id}`,
  });
  const offsetColumn = (key: "minOffset" | "maxOffset"): Column<TopicQueue> => ({
    id: key,
    header: () => s()[key],
    numeric: true,
    optional: key === "minOffset",
    sort: (queue) => queue[key],
    cell: (row) => <>{f().count(row()[key])}</>,
  });
  const columns: Column<TopicQueue>[] = [
    {
      id: "queue",
      header: () => s().queue,
      class: "name",
      sort: id,
      cell: (row) => (
        <>
          <a href={href(to(row()))}>{id(row())}</a>{" "}
          {/* A listed queue beyond both counts is removed, and stays readable until it is consumed. */}
          {isBeyond(row(), "readQueues") && !isBeyond(row(), "writeQueues") && <Badge tone="bad">{s().notRead}</Badge>}
          {isBeyond(row(), "writeQueues") && <Badge tone="warn">{s().notWritten}</Badge>}
        </>
      ),
    },
    {
      id: "messages",
      header: () => s().messages,
      numeric: true,
      sort: size,
      cell: (row) => (
        <span class="with-sparkline">
          <span class="queue-bar">
            <span style={{ width: `${(100 * size(row())) / largest()}%` }} />
          </span>
          <span class="topic-rate">{f().count(size(row()))}</span>
        </span>
      ),
    },
    offsetColumn("minOffset"),
    offsetColumn("maxOffset"),
    {
      id: "last",
      header: () => s().lastStored,
      numeric: true,
      optional: true,
      sort: ({ lastStoredAt }) => lastStoredAt?.getTime(),
      cell: (row) => (
        <Show when={row().lastStoredAt} fallback="–">
          {(at) => <>{f().moment(at().getTime(), monitor.now())}</>}
        </Show>
      ),
    },
  ];
  return (
    <>
      <Card flush>
        <DataTable
          label={s().tabs.queues}
          columns={columns}
          rows={props.description.queues}
          id={id}
          sort={{ id: "queue", desc: false }}
          to={to}
          testid="queue-list"
        />
      </Card>
      <CliEquivalent commands={[["topic", "stats", topicArgument(props.topic)]]} />
    </>
  );
}

export function GroupsTab(props: TabProps): JSX.Element {
  const { monitor } = useCluster();
  type Row = TopicDescription["groups"][number] & { readonly summary: GroupSummary | undefined };
  const rows = createMemo((): Row[] => {
    const summaries = new Map(monitor.groups()?.map((summary) => [summary.group, summary]));
    return props.description.groups.map((group) => ({ ...group, summary: summaries.get(group.group) }));
  });
  const subscription = ({ summary }: Row): string =>
    Object.entries(summary?.subscriptions ?? {}).find(([topic]) => topic === props.topic)?.[1] ?? "–";
  const lag = ({ lag, summary }: Row): number | null => (summary?.broadcasting ? null : lag);
  const columns: Column<Row>[] = [
    {
      id: "group",
      header: () => common().group,
      class: "name",
      sort: ({ group }) => group,
      cell: (row) => (
        <>
          <a href={href(groupRoute(row().group))}>{row().group}</a>{" "}
          {row().summary?.broadcasting && <Badge>{s().broadcast}</Badge>}
        </>
      ),
    },
    {
      id: "subscription",
      header: () => s().subscription,
      class: "name mono",
      optional: true,
      cell: (row) => <UserText text={subscription(row())} />,
    },
    {
      id: "consumers",
      header: () => s().consumers,
      numeric: true,
      sort: ({ summary }) => summary?.members.length,
      cell: (row) => <>{row().summary?.members.length ?? "–"}</>,
    },
    {
      id: "lag",
      header: () => common().lag,
      numeric: true,
      sort: lag,
      cell: (row) => (
        <span classList={{ "text-warn": row().lag > 0 && row().summary?.diagnosis.isLagging }}>
          {lag(row()) === null ? "–" : f().count(row().lag)}
        </span>
      ),
    },
  ];
  const empty = (
    <EmptyState icon={<Users />} title={s().noGroups}>
      {s().noGroupsText}
    </EmptyState>
  );
  return (
    <>
      <Card flush>
        <DataTable
          label={s().tabs.groups}
          columns={columns}
          rows={rows()}
          id={({ group }) => group}
          sort={{ id: "group", desc: false }}
          to={({ group }) => groupRoute(group)}
          empty={empty}
          testid="topic-groups"
        />
      </Card>
      <CliEquivalent commands={[["topic", "describe", topicArgument(props.topic)]]} />
    </>
  );
}

export function SettingsTab(props: TabProps): JSX.Element {
  const variants = (): number =>
    new Set(props.description.brokers.map((at) => `${describeSettings(at.settings)}`)).size;
  return (
    <>
      <Show when={variants() > 1}>
        <Notice tone="info">{s().differ}</Notice>
      </Show>
      <Index each={props.description.brokers}>
        {(at) => (
          <Card title={at().broker} badges={<span class="mono muted">{at().address}</span>} testid="topic-settings">
            <dl class="facts">
              <Index each={describeSettings(at().settings)}>
                {(setting) => (
                  <Fact label={setting()[0]}>
                    <UserText text={setting()[1] || "–"} />
                  </Fact>
                )}
              </Index>
            </dl>
          </Card>
        )}
      </Index>
      <CliEquivalent commands={[["topic", "describe", topicArgument(props.topic)]]} />
    </>
  );
}
