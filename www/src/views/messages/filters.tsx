// The filters of a message list. Their values are parameters of the route.

import { createMemo, For, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { countLiteTopics } from "../../data/lite-topics.ts";
import type { Filters } from "../../data/message-list.ts";
import { poll } from "../../data/poll.ts";
import { route } from "../../data/route.ts";
import { setFilters, TextFilter, TimeFilter } from "../../ui/filters.tsx";
import { Field } from "../../ui/form.tsx";
import { s } from "./strings.ts";

/** The Queues tab links to the queues that the list leaves out. */
const MAX_QUEUE_OPTIONS = 1_024;
const PARAMETERS = ["contains", "property", "lite", "tag", "broker", "queue", "since", "until"];
const ROUTE_POLL_MS = 10_000;

export function routeFilters(): Filters {
  const { broker, queue = "", lite, tag, contains, property } = route();
  const hasQueue = !lite && broker && /^\d+$/.test(queue);
  return { queue: hasQueue ? { broker, id: Number(queue) } : undefined, lite, tag, contains, property };
}

export function FilterFields(props: { readonly topic: string; readonly isLive: boolean }): JSX.Element {
  const { session } = useCluster();
  const topicRoute = poll(
    session,
    () => props.topic,
    async (_, topic, signal) => session.client()?.admin.route(topic, { signal }),
    ROUTE_POLL_MS,
  );
  const liteTopics = countLiteTopics(session, props.topic);
  const showsLite = createMemo((wasShown) => Boolean(wasShown || route().lite || liteTopics()), false);
  const selected = (): string => {
    const { queue } = routeFilters();
    return queue ? `${queue.broker} / ${queue.id}` : "";
  };
  const queues = createMemo(() => {
    const brokers = (topicRoute.value()?.queues ?? []).toSorted((a, b) => a.broker.localeCompare(b.broker));
    const all = brokers.flatMap(({ broker, read }) => Array.from({ length: read }, (_, id) => `${broker} / ${id}`));
    return [...new Set([...all.slice(0, MAX_QUEUE_OPTIONS), selected()])].filter(Boolean);
  });
  const selectQueue = (value: string): void => {
    const [, broker, queue] = /^(.*) \/ (\d+)$/.exec(value) ?? [];
    setFilters({ broker, queue });
  };
  const clear = (): void => setFilters(Object.fromEntries(PARAMETERS.map((name) => [name, ""])));
  return (
    <div class="message-filters">
      <TextFilter name="contains" label={s().contains} />
      <TextFilter name="property" label={s().property} example="region=eu" />
      <TextFilter name="tag" label={s().tag} />
      <Show when={showsLite()}>
        <TextFilter name="lite" label={s().lite} />
      </Show>
      <Field label={s().queue}>
        {(control) => (
          <select
            {...control}
            disabled={Boolean(route().lite)}
            data-testid="filter-queue"
            onChange={(event) => selectQueue(event.currentTarget.value)}
          >
            <option value="" selected={selected() === ""}>
              {s().allQueues}
            </option>
            <For each={queues()}>{(queue) => <option selected={queue === selected()}>{queue}</option>}</For>
          </select>
        )}
      </Field>
      <TimeFilter name="since" label={s().since} disabled={props.isLive} />
      <TimeFilter name="until" label={s().until} disabled={props.isLive} />
      <Show when={PARAMETERS.some((name) => route()[name])}>
        <button type="button" class="quiet" data-testid="clear-filters" onClick={clear}>
          {s().clearFilters}
        </button>
      </Show>
    </div>
  );
}
