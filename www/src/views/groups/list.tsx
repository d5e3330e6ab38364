// The table of all consumer groups.

import Plus from "lucide-solid/icons/plus";
import Users from "lucide-solid/icons/users";
import { createMemo, For, type JSX, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { groupRoute, href, route, topicRoute, updateRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { ActionButton } from "../../ui/action.tsx";
import { CliEquivalent } from "../../ui/copy.tsx";
import { formatTotal } from "../../ui/diagnosis.ts";
import { Badge, EmptyState, ErrorNotice, Loading } from "../../ui/display.tsx";
import { FilterInput } from "../../ui/form.tsx";
import { Card, Page } from "../../ui/page.tsx";
import { Sparkline } from "../../ui/sparkline.tsx";
import { common } from "../../ui/strings.ts";
import { type Column, DataTable } from "../../ui/table.tsx";
import { CreateGroup } from "./lifecycle.tsx";
import { StatusBadge, statusOf, statusRank } from "./status.tsx";
import { s } from "./strings.ts";

const TOPICS_SHOWN = 2;

export function GroupList(): JSX.Element {
  const { monitor } = useCluster();
  const rows = createMemo(() => {
    const text = route().q?.trim().toLowerCase() ?? "";
    const matches = (group: GroupSummary): boolean =>
      [group.group, ...group.topics, s().statuses[statusOf(group)]].some((one) => one.toLowerCase().includes(text));
    return (monitor.groups() ?? []).filter(matches);
  });
  const create = (
    <ActionButton
      needs={NEEDS.saveGroup()}
      class="primary"
      data-testid="create"
      onClick={() => updateRoute({ action: "create" })}
    >
      <Plus size={16} />
      {s().create}
    </ActionButton>
  );
  const empty = (
    <EmptyState icon={<Users />} title={s().noGroups}>
      {s().noGroupsText}
    </EmptyState>
  );
  return (
    <Page title={s().title} actions={create}>
      <ErrorNotice error={monitor.groupsError()} />
      <Show when={monitor.groups()} fallback={monitor.groupsError() === "" && <Loading />}>
        {(groups) => (
          <Card flush testid="groups">
            <Show when={groups().length > 0} fallback={empty}>
              <div class="toolbar">
                <FilterInput label={s().filter} value={route().q ?? ""} onInput={(q) => updateRoute({ q })} />
                <span class="muted">{s().groupCount(rows().length)}</span>
              </div>
              <DataTable
                label={s().title}
                columns={COLUMNS}
                rows={rows()}
                id={({ group }) => group}
                sort={{ id: "status", desc: false }}
                to={({ group }) => groupRoute(group)}
              />
            </Show>
          </Card>
        )}
      </Show>
      <CliEquivalent commands={[["group", "list"]]} />
      <Show when={route().action === "create"}>
        <CreateGroup onClose={() => updateRoute({ action: undefined })} />
      </Show>
    </Page>
  );
}

const COLUMNS: readonly Column<GroupSummary>[] = [
  {
    id: "name",
    header: () => s().group,
    class: "name",
    sort: ({ group }) => group,
    cell: (row) => <a href={href(groupRoute(row().group))}>{row().group}</a>,
  },
  {
    id: "status",
    header: () => s().status,
    // Among groups with the same status, the one that lags most comes first.
    sort: (group) => statusRank(group) + 1 / (2 + (group.diagnosis.isLagging ? (group.lag ?? 0) : 0)),
    cell: (row) => <StatusBadge group={row()} />,
  },
  {
    id: "topics",
    header: () => s().topics,
    class: "name",
    optional: true,
    sort: ({ topics }) => topics[0],
    cell: (row) => (
      <span class="group-topics">
        <For each={row().topics.slice(0, TOPICS_SHOWN)} fallback="–">
          {(topic) => <a href={href(topicRoute(topic))}>{topic}</a>}
        </For>
        <Show when={row().topics.length > TOPICS_SHOWN}>
          <Badge>+{row().topics.length - TOPICS_SHOWN}</Badge>
        </Show>
      </span>
    ),
  },
  {
    id: "consumers",
    header: () => s().consumers,
    numeric: true,
    optional: true,
    sort: ({ members }) => members.length,
    cell: (row) => <>{f().count(row().members.length)}</>,
  },
  {
    id: "rate",
    header: () => s().rateColumn,
    numeric: true,
    optional: true,
    sort: ({ rate }) => rate,
    cell: (row) => <>{f().rate(row().rate)}</>,
  },
  {
    id: "lag",
    header: () => common().lag,
    numeric: true,
    sort: ({ lag }) => lag,
    cell: (row) => <Lag group={row()} />,
  },
  {
    id: "deadLetters",
    header: () => common().deadLetters,
    class: "group-dead-letters",
    numeric: true,
    sort: ({ deadLetters }) => deadLetters,
    cell: (row) => (
      <Show
        when={row().deadLetters}
        fallback={<span class="muted">{formatTotal(row().deadLetters, row().diagnosis.isPartial)}</span>}
      >
        <a class="text-warn" href={href(groupRoute(row().group, "dlq"))}>
          {formatTotal(row().deadLetters, row().diagnosis.isPartial)}
        </a>
      </Show>
    ),
  },
];

function Lag(props: { readonly group: GroupSummary }): JSX.Element {
  const { monitor } = useCluster();
  return (
    <Show when={props.group.lag !== null} fallback="–">
      <span class="with-sparkline group-lag">
        <Sparkline color="lag" values={monitor.recent(`lag:${props.group.group}`)} />
        <span classList={{ "is-lagging": props.group.diagnosis.isLagging }}>
          {formatTotal(props.group.lag, props.group.diagnosis.isPartial)}
        </span>
      </span>
    </Show>
  );
}
