// The list of topics.

import Layers from "lucide-solid/icons/layers";
import Pencil from "lucide-solid/icons/pencil";
import Plus from "lucide-solid/icons/plus";
import Send from "lucide-solid/icons/send";
import { createMemo, type JSX, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import type { TopicSummary } from "../../data/monitor/index.ts";
import { href, route, topicRoute, updateRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { ActionButton } from "../../ui/action.tsx";
import { CliEquivalent } from "../../ui/copy.tsx";
import { formatTotal } from "../../ui/diagnosis.ts";
import { Badge, EmptyState } from "../../ui/display.tsx";
import { Checkbox, FilterInput } from "../../ui/form.tsx";
import { Card, Page } from "../../ui/page.tsx";
import { PartialNotice } from "../../ui/partial.tsx";
import { Sparkline } from "../../ui/sparkline.tsx";
import { common } from "../../ui/strings.ts";
import { type Column, DataTable } from "../../ui/table.tsx";
import { s } from "./strings.ts";

const totalLag = ({ groups }: TopicSummary): number | null =>
  groups.length === 0 ? null : groups.reduce((sum, { lag }) => sum + lag, 0);
const count = (value: number | null): string => (value === null ? "–" : f().count(value));

export function TopicList(): JSX.Element {
  const { monitor, demo } = useCluster();
  const showsSystem = createMemo(() => route().system === "on");
  const filter = createMemo(() => route().q?.trim().toLowerCase() ?? "");
  const topics = createMemo(() => monitor.topics().filter(({ isSystem }) => showsSystem() || !isSystem));
  const rows = createMemo(() => topics().filter(({ name }) => name.toLowerCase().includes(filter())));
  const lagging = createMemo(
    () => new Set(monitor.groups()?.flatMap((at) => (at.diagnosis.isLagging ? at.group : []))),
  );
  const numberColumn = (id: string, header: () => string, value: (topic: TopicSummary) => number | null) =>
    ({
      id,
      header,
      numeric: true,
      sort: value,
      cell: (row) => <>{count(value(row()))}</>,
    }) satisfies Column<TopicSummary>;
  const columns: Column<TopicSummary>[] = [
    {
      id: "name",
      header: () => s().name,
      class: "name",
      sort: ({ name }) => name,
      cell: (row) => (
        <>
          <a href={href(topicRoute(row().name))}>{row().name}</a> {row().isSystem && <Badge>{s().system}</Badge>}
        </>
      ),
    },
    {
      ...numberColumn(
        "queues",
        () => s().queues,
        ({ queues }) => queues,
      ),
      optional: true,
    },
    numberColumn(
      "messages",
      () => s().messages,
      ({ messages }) => messages,
    ),
    {
      id: "rate",
      header: () => s().rate,
      numeric: true,
      sort: ({ rate }) => rate,
      cell: (row) => (
        <span class="with-sparkline">
          <Show when={!row().isSystem}>
            <Sparkline color="in" values={monitor.recent(`in:${row().name}`)} />
          </Show>
          <span class="topic-rate">{f().rate(row().rate)}</span>
        </span>
      ),
    },
    {
      ...numberColumn(
        "groups",
        () => s().groups,
        ({ groups }) => groups.length,
      ),
      optional: true,
    },
    {
      ...numberColumn("lag", () => common().lag, totalLag),
      cell: (row) => (
        <span classList={{ "text-warn": row().groups.some(({ group, lag }) => lag > 0 && lagging().has(group)) }}>
          {formatTotal(totalLag(row()), Boolean(monitor.partial()?.failures.length))}
        </span>
      ),
    },
    {
      id: "actions",
      header: () => s().actions,
      numeric: true,
      optional: true,
      cell: (row) => (
        <a
          class="button quiet icon"
          href={href({ ...topicRoute(row().name, "settings"), action: "edit" })}
          aria-label={s().editTopic(row().name)}
          title={s().edit}
        >
          <Pencil size={15} />
        </a>
      ),
    },
  ];
  const sendButton = (): JSX.Element => (
    <ActionButton needs={NEEDS.send()} data-testid="send" onClick={() => updateRoute({ action: "send" })}>
      <Send size={15} /> {s().send}
    </ActionButton>
  );
  const actions = (
    <>
      {sendButton()}
      <ActionButton
        needs={NEEDS.saveTopic()}
        class="primary"
        data-testid="create"
        onClick={() => updateRoute({ action: "create" })}
      >
        <Plus size={15} /> {s().create}
      </ActionButton>
    </>
  );
  const start = (
    <>
      <ActionButton needs={NEEDS.send()} class="primary" onClick={() => updateRoute({ action: "send" })}>
        {s().send}
      </ActionButton>
      <ActionButton needs={NEEDS.send()} onClick={demo.start}>
        {s().loadSample}
      </ActionButton>
    </>
  );
  const empty = (
    <Show when={topics().length === 0} fallback={<p class="loading">{common().noMatches}</p>}>
      <EmptyState icon={<Layers />} title={s().empty} actions={start}>
        {s().emptyText}
      </EmptyState>
    </Show>
  );
  const [, descending, sorted = "name"] = /^(-?)(\w+)$/.exec(route().sort ?? "") ?? [];
  return (
    <Page title={s().title} actions={actions}>
      <PartialNotice result={monitor.partial()} />
      <Card flush>
        <div class="toolbar topic-toolbar">
          <FilterInput label={s().filter} value={route().q ?? ""} onInput={(q) => updateRoute({ q })} />
          <Checkbox
            label={s().showSystem}
            checked={showsSystem()}
            onChange={(isChecked) => updateRoute({ system: isChecked ? "on" : "" })}
            testid="show-system"
          />
          <span class="muted" data-testid="topic-count">
            {s().count(rows().length, topics().length)}
          </span>
        </div>
        <DataTable
          label={s().title}
          columns={columns}
          rows={rows()}
          id={({ name }) => name}
          sort={
            columns.some(({ id }) => id === sorted)
              ? { id: sorted, desc: descending === "-" }
              : { id: "name", desc: false }
          }
          onSort={({ id, desc }) => updateRoute({ sort: desc ? `-${id}` : id })}
          to={({ name }) => topicRoute(name)}
          empty={empty}
          testid="topic-list"
        />
      </Card>
      <CliEquivalent commands={[["topic", "list"]]} />
    </Page>
  );
}
