// The Dead letters tab. A page is read on request only, so rows do not move while the user selects them.

import CircleCheck from "lucide-solid/icons/circle-check";
import RefreshCw from "lucide-solid/icons/refresh-cw";
import type { DeadLetter } from "skylark-mq/admin";
import { createEffect, createMemo, createSignal, type JSX, on, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import { delay } from "../../data/delay.ts";
import { messageRoute } from "../../data/message-route.ts";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { poll } from "../../data/poll.ts";
import { href, navigate, route, topicRoute, updateRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { ActionButton } from "../../ui/action.tsx";
import { command } from "../../ui/cli-words.ts";
import { CliEquivalent } from "../../ui/copy.tsx";
import { Badge, EmptyState, ErrorNotice, Loading, UserText } from "../../ui/display.tsx";
import { TYPING_PAUSE_MS } from "../../ui/filters.tsx";
import { Segmented } from "../../ui/form.tsx";
import { Card } from "../../ui/page.tsx";
import { PartialNotice } from "../../ui/partial.tsx";
import { type Column, DataTable } from "../../ui/table.tsx";
import { BodyPreview } from "../messages/preview.tsx";
import { DeadLetterFilters, filterFlags, routeFilter } from "./dead-letter-filters.tsx";
import { deadLetteredAt, Export } from "./export.tsx";
import { Dismiss } from "./remedies.tsx";
import { Resend, type Selected } from "./resend.tsx";
import { describeReason, s } from "./strings.ts";

const PAGE_SIZE = 25;
const REREAD_MS = 3_600_000;

const idOf = ({ queue, offset }: DeadLetter): string => `${queue.broker}/${queue.id}/${offset}`;
const withoutBody = ({ queue, offset, messageId, resent, dismissed }: DeadLetter): Selected => ({
  queue,
  offset,
  messageId,
  resent,
  dismissed,
});

export function DeadLetters(props: { readonly group: GroupSummary }): JSX.Element {
  const { session, monitor } = useCluster();
  const name = props.group.group;
  const showsAll = (): boolean => route().show === "all";
  const page = poll(
    session,
    () => JSON.stringify([showsAll(), route().cursor, routeFilter()]),
    async ({ operator }, _key, signal) => {
      if (route().key || route().reason) await delay(TYPING_PAUSE_MS, signal);
      return operator.listDeadLetters(name, {
        ...routeFilter(),
        limit: PAGE_SIZE,
        cursor: route().cursor,
        pendingOnly: !showsAll(),
        signal,
      });
    },
    REREAD_MS,
  );
  const deadLetters = (): readonly DeadLetter[] => page.value()?.messages ?? [];
  const pending = createMemo(() => props.group.deadLetters ?? page.value()?.pending ?? 0);
  const added = (): number => pending() - (page.value()?.pending ?? pending());
  // An empty page has no rows that could move, and rows that someone else has resent must not stay pending.
  createEffect(on(pending, () => (deadLetters().length === 0 || added() < 0) && page.refresh(), { defer: true }));
  // A read that missed a broker is repeated with each poll, so that the tab recovers from a failover.
  const isIncomplete = (): boolean => page.error() !== "" || (page.value()?.failures.length ?? 0) > 0;
  createEffect(on(monitor.groups, () => isIncomplete() && page.refresh(), { defer: true }));

  const [selected, setSelected] = createSignal<ReadonlyMap<string, Selected>>(new Map());
  const select = (ids: ReadonlySet<string>): void => {
    const known = [
      ...selected(),
      ...deadLetters().map((deadLetter) => [idOf(deadLetter), withoutBody(deadLetter)] as const),
    ];
    setSelected(new Map(known.filter(([id]) => ids.has(id))));
  };
  const selectedIds = createMemo(() => new Set(selected().keys()));
  const [resending, setResending] = createSignal<"pending" | readonly Selected[]>();
  const [dismissing, setDismissing] = createSignal<"pending" | readonly Selected[]>();
  const [isExporting, setExporting] = createSignal(false);
  const matches = (): readonly Selected[] | undefined => page.value()?.matches;
  const listed = (): number => matches()?.length ?? page.value()?.[showsAll() ? "total" : "pending"] ?? 0;
  // A bulk action applies only to pending dead letters.
  const hasBulk = (): boolean => (matches() ? !showsAll() && listed() > 0 : Boolean(page.value()?.pending));
  const settle = (): void => {
    setSelected(new Map());
    page.refresh();
    monitor.refresh();
  };
  const columns = createColumns(name, (deadLetter) => setResending([withoutBody(deadLetter)]), monitor.now);

  /** The cursor of the page before each visited one. After a reload, "Newer" leads to the first page. */
  const previous = new Map<string | undefined, string | undefined>();
  const turnTo = (cursor: string | undefined): void => navigate({ ...route(), cursor });
  const older = (): void => {
    const cursor = page.value()?.older;
    if (!cursor) return;
    previous.set(cursor, route().cursor);
    turnTo(cursor);
  };
  const empty = (
    <Show
      when={!route().cursor && !page.value()?.older && !matches() && !isIncomplete()}
      fallback={<p class="loading">{matches() ? s().noMatches : s().emptyPage}</p>}
    >
      <EmptyState icon={<CircleCheck />} title={page.value()?.total ? s().noPending : s().noDeadLetters}>
        {s().deadLettersText}
      </EmptyState>
    </Show>
  );
  return (
    <>
      <ErrorNotice error={page.error()} />
      <PartialNotice result={page.value()} />
      <Card flush testid="dead-letters">
        <div class="toolbar">
          <Segmented
            label={s().show}
            value={showsAll()}
            options={[
              { value: false, label: s().pending, testid: "show-pending" },
              { value: true, label: s().all, testid: "show-all" },
            ]}
            onChange={(all) => updateRoute({ show: all ? "all" : undefined, cursor: undefined })}
          />
          <span class="muted" data-testid="counts">
            <Show when={page.value()}>
              {(read) => <>{s().counts(read().pending, read().total, read().dismissed)}</>}
            </Show>
          </span>
          <button
            type="button"
            class={added() > 0 ? "small" : "quiet small"}
            data-testid="refresh"
            onClick={() => (route().cursor && (added() > 0 || page.error()) ? turnTo(undefined) : page.refresh())}
          >
            <RefreshCw size={14} />
            {added() > 0 ? s().showNew(added()) : s().refresh}
          </button>
          <div class="row group-bulk">
            <ActionButton
              needs={NEEDS.resend(name)}
              disabled={selected().size === 0}
              data-testid="resend-selected"
              onClick={() => setResending([...selected().values()])}
            >
              {s().resendSelected(selected().size)}
            </ActionButton>
            <ActionButton
              needs={NEEDS.resend(name)}
              disabled={!hasBulk()}
              data-testid="resend-all"
              onClick={() => setResending(matches() ?? "pending")}
            >
              {matches() ? s().resendMatches(listed()) : s().resendAll}
            </ActionButton>
            <ActionButton
              needs={NEEDS.dismiss}
              disabled={selected().size === 0 && !hasBulk()}
              data-testid="dismiss"
              onClick={() => setDismissing(selected().size > 0 ? [...selected().values()] : (matches() ?? "pending"))}
            >
              {s().dismiss}
            </ActionButton>
            <button type="button" disabled={listed() === 0} data-testid="export" onClick={() => setExporting(true)}>
              {s().export}
            </button>
          </div>
        </div>
        <DeadLetterFilters />
        <Show when={page.value()} fallback={page.error() === "" && <Loading />}>
          <DataTable
            label={s().tabs.dlq}
            columns={columns}
            rows={deadLetters()}
            id={idOf}
            to={messageRoute}
            selection={{ ids: selectedIds(), onChange: select }}
            empty={empty}
          />
        </Show>
        <Show when={route().cursor || page.value()?.older}>
          <div class="table-foot">
            <div class="pager">
              <button
                type="button"
                aria-disabled={!route().cursor}
                data-testid="newer"
                onClick={() => turnTo(previous.get(route().cursor))}
              >
                {s().newer}
              </button>
              <button type="button" aria-disabled={!page.value()?.older} data-testid="older" onClick={older}>
                {s().older}
              </button>
            </div>
          </div>
        </Show>
      </Card>
      <CliEquivalent commands={[command("dlq list", name, filterFlags(), showsAll() && "--include-resent")]} />
      <Show when={isExporting()}>
        <Export
          group={name}
          pendingOnly={!showsAll()}
          count={listed()}
          matches={matches()}
          onClose={() => setExporting(false)}
        />
      </Show>
      <Show when={dismissing()} keyed>
        {(selection) => (
          <Dismiss
            group={props.group}
            selection={selection}
            pending={pending()}
            onSettled={settle}
            onClose={() => setDismissing()}
          />
        )}
      </Show>
      <Show when={resending()} keyed>
        {(selection) => (
          <Resend
            group={props.group}
            selection={selection}
            pending={pending() || (page.value()?.pending ?? 0)}
            onSettled={settle}
            onClose={() => setResending()}
          />
        )}
      </Show>
    </>
  );
}

function Reason(props: { readonly properties: DeadLetter["properties"] }): JSX.Element {
  return (
    <div data-testid="reason">
      <UserText text={describeReason(props.properties.DLQ_CAUSE, props.properties.DLQ_ERROR)} />
      <div class="muted">
        <UserText text={props.properties.DLQ_CONSUMER ?? ""} />
      </div>
    </div>
  );
}

function createColumns(
  group: string,
  onResend: (deadLetter: DeadLetter) => void,
  now: () => number,
): readonly Column<DeadLetter>[] {
  return [
    {
      id: "time",
      header: () => s().deadAt,
      class: "group-time",
      cell: (row) => <a href={href(messageRoute(row()))}>{f().moment(deadLetteredAt(row()), now())}</a>,
    },
    {
      id: "key",
      header: () => "Key",
      class: "group-key",
      cell: (row) => <UserText text={row().keys.join(" ") || "–"} />,
    },
    {
      id: "topic",
      header: () => s().originalTopic,
      class: "group-key",
      optional: true,
      cell: (row) => (
        <a class="group-quiet-link" href={href(topicRoute(row().originalTopic))}>
          <UserText text={row().originalTopic} />
        </a>
      ),
    },
    {
      id: "retries",
      header: () => s().retries,
      numeric: true,
      optional: true,
      cell: (row) => <>{f().count(Math.max(0, row().reconsumeTimes - 1))}</>,
    },
    {
      id: "reason",
      header: () => s().reason,
      class: "group-reason",
      optional: true,
      cell: (row) => <Reason properties={row().properties} />,
    },
    {
      id: "body",
      header: () => s().body,
      class: "truncate",
      optional: true,
      cell: (row) => <BodyPreview message={row()} />,
    },
    {
      id: "status",
      header: () => s().status,
      optional: true,
      cell: (row) => (
        <Badge tone={row().resent ? "good" : "neutral"}>
          {row().resent ? s().resent : row().dismissed ? s().dismissed : s().pending}
        </Badge>
      ),
    },
    {
      id: "action",
      header: () => s().action,
      numeric: true,
      cell: (row) => (
        <ActionButton needs={NEEDS.resend(group)} class="small" data-testid="resend" onClick={() => onResend(row())}>
          {row().resent ? s().resendAgain : s().resend}
        </ActionButton>
      ),
    },
  ];
}
