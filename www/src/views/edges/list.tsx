// The table of all edges, with the fleet's events.

import ArrowLeftRight from "lucide-solid/icons/arrow-left-right";
import type { Edge } from "skylark-mq/admin";
import { createMemo, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { EDGE_HEALTHS, edgeId, edgeRoute } from "../../data/monitor/edges.ts";
import { isEdgeEvent } from "../../data/monitor/events.ts";
import { href, route, updateRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { CliEquivalent } from "../../ui/copy.tsx";
import { EmptyState, ErrorNotice, Loading, UserText } from "../../ui/display.tsx";
import { FilterInput, type Option, Segmented } from "../../ui/form.tsx";
import { Card, Page } from "../../ui/page.tsx";
import { common } from "../../ui/strings.ts";
import { type Column, DataTable } from "../../ui/table.tsx";
import { Events } from "../overview/events.tsx";
import { describeAge, describeLag, HealthBadge, LastContact } from "./status.tsx";
import { s } from "./strings.ts";

export function EdgeList(): JSX.Element {
  const { monitor } = useCluster();
  const found = createMemo(() => {
    const text = route().q?.trim().toLowerCase() ?? "";
    const matches = ({ name, user, subject, version, error = "" }: Edge): boolean =>
      [name, user, subject, version, error].some((one) => one.toLowerCase().includes(text));
    return (monitor.edges() ?? []).filter(matches);
  });
  const health = (): string => EDGE_HEALTHS.find((one) => one === route().health) ?? "";
  const having = (wanted: string): readonly Edge[] => found().filter((edge) => wanted === "" || edge.health === wanted);
  const options = (): readonly Option<string>[] =>
    (["", ...EDGE_HEALTHS] as const).map((value) => ({
      value,
      label: `${value === "" ? s().all : s().healths[value]} ${f().count(having(value).length)}`,
      testid: `health-${value || "all"}`,
    }));
  const empty = (
    <EmptyState icon={<ArrowLeftRight />} title={s().none}>
      {s().noneText}
    </EmptyState>
  );
  return (
    <Page title={s().title} description={s().description}>
      <ErrorNotice error={monitor.edgesError()} />
      <Show when={monitor.edges()} fallback={monitor.edgesError() === "" && <Loading />}>
        {(edges) => (
          <Card flush testid="edges">
            <Show when={edges().length > 0} fallback={empty}>
              <div class="toolbar">
                <FilterInput label={s().filter} value={route().q ?? ""} onInput={(q) => updateRoute({ q })} />
                <Segmented
                  label={s().health}
                  options={options()}
                  value={health()}
                  onChange={(health) => updateRoute({ health })}
                />
              </div>
              <DataTable
                label={s().title}
                columns={COLUMNS}
                rows={having(health())}
                id={edgeId}
                sort={{ id: "health", desc: false }}
                to={edgeRoute}
                pageSize={25}
              />
            </Show>
          </Card>
        )}
      </Show>
      <Card title={s().events} flush testid="events">
        <Events events={monitor.events().filter(isEdgeEvent)} />
      </Card>
      <CliEquivalent commands={[["edge", "list"]]} />
    </Page>
  );
}

const COLUMNS: readonly Column<Edge>[] = [
  {
    id: "name",
    header: () => s().edge,
    class: "name",
    sort: ({ name }) => name,
    cell: (row) => (
      <>
        <a href={href(edgeRoute(row()))}>
          <UserText text={row().name} />
        </a>{" "}
        <small>
          <UserText text={[row().user, row().subject].filter(Boolean).join(" / ")} />
        </small>
        <small class="edge-note">
          <UserText text={row().error ?? ""} />
        </small>
      </>
    ),
  },
  {
    id: "health",
    header: () => s().health,
    sort: ({ health }) => EDGE_HEALTHS.indexOf(health),
    cell: (row) => <HealthBadge edge={row()} />,
  },
  {
    id: "contact",
    header: () => s().lastContact,
    numeric: true,
    optional: true,
    sort: ({ lastContactAt }) => -lastContactAt.getTime(),
    cell: (row) => <LastContact edge={row()} />,
  },
  {
    id: "lag",
    header: () => common().lag,
    numeric: true,
    sort: ({ lag }) => lag,
    cell: (row) => <>{describeLag(row())}</>,
  },
  {
    id: "age",
    header: () => s().age,
    numeric: true,
    optional: true,
    sort: ({ ageMs }) => ageMs,
    cell: (row) => <>{describeAge(row())}</>,
  },
  {
    id: "lost",
    header: () => s().lost,
    numeric: true,
    optional: true,
    sort: ({ lost }) => lost,
    cell: (row) => <span class={row().lost > 0 ? "text-bad" : "muted"}>{f().count(row().lost)}</span>,
  },
  {
    id: "version",
    header: () => s().version,
    optional: true,
    sort: ({ version }) => version,
    cell: (row) => <UserText text={row().version} />,
  },
];
