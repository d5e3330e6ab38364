// The messages that have a key or an ID, in one topic or in all.

import SearchX from "lucide-solid/icons/search-x";
import { createEffect, createMemo, Index, type JSX, on, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { MAX_MATCHES, MAX_MATCHES_PER_TOPIC, type Matches, searchTopics, summarize } from "../../data/message-list.ts";
import type { TopicSummary } from "../../data/monitor/index.ts";
import { poll } from "../../data/poll.ts";
import { href, updateRoute } from "../../data/route.ts";
import { describe } from "../../data/session.ts";
import type { Word } from "../../data/shell.ts";
import { f } from "../../i18n/index.ts";
import { command, option, topicArgument } from "../../ui/cli-words.ts";
import { CliEquivalent } from "../../ui/copy.tsx";
import { EmptyState, ErrorNotice, Notice, UserText } from "../../ui/display.tsx";
import { PartialNotice } from "../../ui/partial.tsx";
import { Journey } from "./journey.tsx";
import { s } from "./strings.ts";
import { MessageTable } from "./table.tsx";
import { createTask, TaskStatus } from "./task.tsx";

/** An offset message ID holds a broker's IPv4 or IPv6 address, its port, and a position in its log. */
const OFFSET_MESSAGE_ID = /^([0-9a-f]{32}|[0-9a-f]{56})$/i;
const MAX_COMMANDS = 3;
const DEFERRED_POLL_MS = 5_000;

/** Returns the topics that a search in all topics covers: the applications' topics and the dead-letter queues. */
export const searchable = (topics: readonly TopicSummary[]): readonly TopicSummary[] =>
  topics.filter(({ name, isSystem }) => !isSystem || name.startsWith("%DLQ%"));

export function SearchResults(props: {
  /** The topic to search, or undefined for all. Read once. */
  readonly topic: string | undefined;
  readonly text: string;
  /** A change of this value searches again. */
  readonly revision: number;
}): JSX.Element {
  const { session, monitor } = useCluster();
  const { topic } = props;
  const findByOffsetId = async (signal: AbortSignal): Promise<Matches | null> => {
    const message = await (await session.commands()).operator.getMessageById(props.text, { signal });
    if (message === null) return null;
    return { rows: [summarize(message)], searched: 1, total: 1, isTruncated: false, failures: [] };
  };
  const task = createTask<Matches>(
    () => JSON.stringify(["search", topic, props.text]),
    () => props.revision,
    async (client, report, signal) => {
      // The topics with the most messages are the most likely to have a match.
      const all = searchable(monitor.topics()).toSorted((a, b) => (b.messages ?? 1) - (a.messages ?? 1));
      const topics = topic === undefined ? all.map(({ name }) => name) : [topic];
      if (topics[0] !== undefined && OFFSET_MESSAGE_ID.test(props.text)) {
        // A producer's message ID looks the same. It fails here, and the search below finds it.
        const matches = await findByOffsetId(signal).catch(() => null);
        if (matches && (topic ?? matches.rows[0]?.queue.topic) === matches.rows[0]?.queue.topic) return report(matches);
      }
      await searchTopics(client, topics, props.text, report, signal);
    },
  );
  const rows = (): Matches["rows"] => task.value()?.rows ?? [];
  // This search also names the brokers that are down.
  const deferred = poll(
    session,
    () => props.revision,
    ({ operator }, _, signal) => operator.findDeferredMessages(props.text, { topic, signal }),
    DEFERRED_POLL_MS,
  );
  const unreached = createMemo(
    () => (deferred.value()?.messages.length ?? 0) + (deferred.value()?.failures.length ?? 0),
  );
  createEffect(on(unreached, (count, previous = 0) => void (count < previous && task.restart())));
  const isPartial = (): boolean =>
    Boolean(deferred.error() || deferred.value()?.failures.length || task.value()?.failures.length);
  const only = createMemo(() => {
    const [first, second] = rows().filter(({ queue }) => !queue.topic.startsWith("%"));
    return task.state() === "done" && !second ? first : undefined;
  });
  const status = (): string => {
    const { searched = 0, total = 1 } = task.value() ?? {};
    const isUnfinished = task.state() === "running" || (task.state() === "canceled" && total > 1);
    if (!isUnfinished) return s().messages(rows().length + (deferred.value()?.messages.length ?? 0));
    return total === 1 ? s().searching(0, 1) : `${s().searching(searched, total)} ${s().messages(rows().length)}`;
  };
  const commands = (): Word[][] => {
    const [first] = rows();
    if (first?.offsetMessageId === props.text.toUpperCase() && first.messageId !== first.offsetMessageId) {
      return [["admin", "queryMsgById", option("--topic", first.queue.topic), "--msgId", props.text]];
    }
    const topics = topic === undefined ? [...new Set(rows().map(({ queue }) => queue.topic))] : [topic];
    const options = [option("--key", props.text), first?.messageId === props.text && "--unique-key"];
    return topics.slice(0, MAX_COMMANDS).map((name) => ["query", topicArgument(name), options]);
  };
  const searchAll = (
    <Show when={topic}>
      <a class="button" href={href({ place: "messages", q: props.text })}>
        {s().searchAll}
      </a>
    </Show>
  );
  const searched = (): number => (task.value()?.searched ?? 0) - (task.value()?.failures.length ?? 0);
  const empty = (
    <Show
      when={task.state() === "done" && searched() > 0 && (deferred.error() || deferred.value()?.messages.length === 0)}
    >
      <EmptyState icon={<SearchX />} title={isPartial() ? s().incomplete : s().notFound} actions={searchAll}>
        <UserText
          text={
            isPartial()
              ? s().incompleteText
              : topic
                ? s().notFoundIn(props.text, topic)
                : s().notFoundAnywhere(props.text, searched())
          }
        />
      </EmptyState>
    </Show>
  );
  return (
    <>
      <div class="list-status">
        <TaskStatus
          task={task}
          progress={(task.value()?.searched ?? 0) / (task.value()?.total || 1)}
          summary={status()}
        />
        <div class="pager">
          <button type="button" class="small" onClick={() => updateRoute({ q: undefined })}>
            {s().clearSearch}
          </button>
        </div>
      </div>
      <ErrorNotice error={task.error() || deferred.error()} />
      <PartialNotice result={deferred.value()} />
      <Index each={deferred.value()?.messages}>
        {(message) => (
          <Notice tone="info" title={s().deferred[message().state]} testid="deferred">
            <UserText text={s().deferredText(message().messageId, message().topic, message().broker)} />{" "}
            <Show when={message().state === "scheduled" && message().dueAt}>
              {(at) => <>{s().dueAt(f().dateTime(at()))}</>}
            </Show>
          </Notice>
        )}
      </Index>
      <Show when={task.value()?.failures[0]}>
        {(failure) => (
          <Notice tone="warn" title={s().searchFailed(task.value()?.failures.length ?? 0)} testid="failures">
            <UserText text={`${failure().topic}: ${describe(failure().error)}`} />
          </Notice>
        )}
      </Show>
      <Show when={task.value()?.isTruncated}>
        <Notice tone="info">{s().truncated(MAX_MATCHES_PER_TOPIC, MAX_MATCHES)}</Notice>
      </Show>
      <MessageTable rows={rows()} showsTopic={topic === undefined} empty={empty} />
      <Show when={only()} keyed>
        {(message) => (
          <div class="search-journey">
            <Journey message={message} />
          </div>
        )}
      </Show>
      <div class="list-cli">
        <CliEquivalent commands={[...commands(), command("where", props.text, option("--topic", topic))]} />
      </div>
    </>
  );
}
