// One page of a topic's messages, merged from its queues.

import ChevronLeft from "lucide-solid/icons/chevron-left";
import ChevronRight from "lucide-solid/icons/chevron-right";
import Inbox from "lucide-solid/icons/inbox";
import { createEffect, createMemo, type JSX, on, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { delay } from "../../data/delay.ts";
import { type ListPage, type PageQuery, readPage } from "../../data/message-list.ts";
import { href, navigate, route, topicRoute } from "../../data/route.ts";
import type { Word } from "../../data/shell.ts";
import { option, topicArgument } from "../../ui/cli-words.ts";
import { CliEquivalent } from "../../ui/copy.tsx";
import { EmptyState, ErrorNotice, Loading } from "../../ui/display.tsx";
import { TYPING_PAUSE_MS } from "../../ui/filters.tsx";
import { PartialNotice } from "../../ui/partial.tsx";
import { s } from "./strings.ts";
import { MessageTable } from "./table.tsx";
import { createTask, TaskStatus } from "./task.tsx";

/** A longer page repeats the page buttons below the table. */
const ROWS_PER_SCREEN = 10;

export function MessagePages(props: {
  readonly topic: string;
  readonly query: PageQuery;
  /** A change of this value reads the page again. */
  readonly revision: number;
}): JSX.Element {
  const { session, monitor } = useCluster();
  const { topic } = props;
  const summary = createMemo(() => monitor.topics().find(({ name }) => name === topic));
  const isScan = (): boolean => Boolean(props.query.tag || props.query.contains || props.query.property);
  const task = createTask<ListPage>(
    () => JSON.stringify(["page", topic, props.query]),
    () => props.revision,
    async (_, report, signal) => {
      if (isScan() || props.query.lite) await delay(TYPING_PAUSE_MS, signal);
      await readPage((await session.commands()).operator, topic, props.query, report, signal);
    },
  );
  const isNarrowed = (): boolean => Object.values(props.query).some((value) => value !== undefined);
  // An empty topic shows its first messages without a click on Refresh.
  const count = createMemo(() => summary()?.messages);
  const isEmpty = (): boolean => task.state() === "done" && task.value()?.rows.length === 0 && !isNarrowed();
  createEffect(on(count, () => isEmpty() && task.restart(), { defer: true }));

  const status = (): string => {
    const page = task.value();
    if (page === null) return "";
    if (isScan()) return s().scanned(page.rows.length, page.scanned, page.scanned + page.remaining);
    return s().shown(page.rows.length, props.query.newer ? 0 : page.remaining);
  };
  const progress = (): number | undefined => {
    const { scanned = 0, remaining = 0 } = task.value() ?? {};
    return isScan() ? scanned / (scanned + remaining || 1) : undefined;
  };
  let top: HTMLDivElement | undefined;
  const turn = (cursors: Pick<PageQuery, "older" | "newer">): void => {
    navigate({ ...route(), older: undefined, newer: undefined, ...cursors });
    top?.scrollIntoView({ block: "nearest" });
  };
  const pageButton = (direction: "older" | "newer", content: JSX.Element): JSX.Element => {
    const cursor = (): string | null => (task.state() === "running" ? null : (task.value()?.[direction] ?? null));
    return (
      <button
        type="button"
        class="small"
        aria-disabled={cursor() === null}
        data-testid={direction}
        onClick={() => cursor() !== null && turn({ [direction]: cursor() })}
      >
        {content}
      </button>
    );
  };
  const pager = (): JSX.Element => (
    <div class="pager">
      <Show when={props.query.older ?? props.query.newer}>
        <button type="button" class="small quiet" data-testid="newest" onClick={() => turn({})}>
          {s().newest}
        </button>
      </Show>
      {pageButton("newer", [<ChevronLeft size={14} />, <span>{s().newer}</span>])}
      {pageButton("older", [<span>{s().older}</span>, <ChevronRight size={14} />])}
    </div>
  );
  const sendLink = (
    <a class="button" href={href({ ...topicRoute(topic), action: "send" })}>
      {s().send}
    </a>
  );
  const empty = (
    <Show
      when={task.state() === "done" && !task.value()?.failures.length}
      fallback={task.state() === "running" && <Loading />}
    >
      <Show when={!isNarrowed()} fallback={<EmptyState icon={<Inbox />} title={s().noMatches} />}>
        <EmptyState icon={<Inbox />} title={summary() ? s().noMessages : s().noTopic(topic)} actions={sendLink}>
          {summary() && s().noMessagesText}
        </EmptyState>
      </Show>
    </Show>
  );
  const filters = (): Word => [option("--lite", props.query.lite), option("--tags", props.query.tag)];
  const from = (): string => task.value()?.rows.at(-1)?.storedAt.toISOString() ?? "earliest";
  return (
    <>
      <div class="list-status" ref={top}>
        <TaskStatus task={task} progress={progress()} summary={status()} />
        {pager()}
      </div>
      <ErrorNotice error={task.error()} />
      <PartialNotice result={task.value()} />
      <MessageTable rows={task.value()?.rows ?? []} empty={empty} />
      <Show when={(task.value()?.rows.length ?? 0) > ROWS_PER_SCREEN}>
        <div class="list-status">{pager()}</div>
      </Show>
      <div class="list-cli">
        <CliEquivalent
          commands={[["consume", topicArgument(topic), filters(), "--from", from(), "--idle", "1s"]]}
          note={s().cliBrowse}
        />
      </div>
    </>
  );
}
