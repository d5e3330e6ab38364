// The message browser of the Messages view and of a topic's Messages tab: search, filters, pages and the live tail.

import Funnel from "lucide-solid/icons/funnel";
import Radio from "lucide-solid/icons/radio";
import RefreshCw from "lucide-solid/icons/refresh-cw";
import { createEffect, createMemo, createSignal, type JSX, Match, Show, Switch } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { navigate, route, updateRoute } from "../../data/route.ts";
import { routeTime } from "../../ui/filters.tsx";
import { FilterInput } from "../../ui/form.tsx";
import { Card } from "../../ui/page.tsx";
import { common } from "../../ui/strings.ts";
import { FilterFields, routeFilters } from "./filters.tsx";
import { MessagePages } from "./pages.tsx";
import { SearchResults, searchable } from "./search.tsx";
import { s } from "./strings.ts";
import { LiveTail } from "./tail.tsx";
import { TopicInput } from "./topic-input.tsx";
import "./messages.css";

const [revision, setRevision] = createSignal(0);

/** Changes when the lists of messages and of lite topics must be read again. */
export const messageRevision: () => number = revision;

/** Makes the open message list read its messages again. */
export const reloadMessages = (): void => void setRevision((count) => count + 1);

export function MessageBrowser(props: {
  readonly topic: string | undefined;
  /** Adds a field that chooses the topic. */
  readonly choosesTopic?: boolean;
}): JSX.Element {
  const { session, monitor } = useCluster();
  const topic = createMemo(() => props.topic);
  const searched = createMemo(() => route().q?.trim() || undefined);
  const [topicText, setTopicText] = createSignal("");
  const [searchText, setSearchText] = createSignal("");
  createEffect(() => setTopicText(topic() ?? ""));
  createEffect(() => setSearchText(searched() ?? ""));
  // Only phones hide the filters.
  const [showsFilters, setShowsFilters] = createSignal(
    [route().since, route().until, ...Object.values(routeFilters())].some(Boolean),
  );
  const isLive = (): boolean => route().tail === "on";

  const typeTopic = (text: string): void => {
    setTopicText(text);
    const isComplete = text === "" || monitor.topics().some(({ name }) => name === text);
    if (isComplete) navigate({ place: "messages", topic: text, q: searched() });
  };
  const search = (event: SubmitEvent): void => {
    event.preventDefault();
    const [nextTopic, q] = [topicText().trim() || undefined, searchText().trim() || undefined];
    if (nextTopic !== topic()) navigate({ place: "messages", topic: nextTopic, q });
    else if (q !== searched()) navigate({ ...route(), q });
    else reloadMessages();
  };
  const toggleTail = (): void =>
    updateRoute({ tail: isLive() ? "" : "on", since: "", until: "", older: "", newer: "" });
  // A list belongs to one topic of one cluster.
  const source = createMemo(() => ({ topic: topic(), cluster: session.choice() }));
  return (
    <Card flush testid="message-browser">
      <div class="message-browser" classList={{ "shows-filters": showsFilters() }}>
        <div class="toolbar">
          <form class="message-search" onSubmit={search}>
            <Show when={props.choosesTopic}>
              <TopicInput
                type="search"
                aria-label={common().topic}
                placeholder={s().allTopics(searchable(monitor.topics()).length)}
                value={topicText()}
                onText={typeTopic}
                data-testid="search-topic"
              />
            </Show>
            <FilterInput label={s().keyOrId} value={searchText()} onInput={setSearchText} testid="search-key" />
            <button type="submit" classList={{ primary: props.choosesTopic }} data-testid="search-submit">
              {s().search}
            </button>
          </form>
          <Show when={topic() && !searched()}>
            <div class="row">
              <button
                type="button"
                class="filter-toggle"
                aria-expanded={showsFilters()}
                onClick={() => setShowsFilters(!showsFilters())}
              >
                <Funnel size={15} /> {s().filters}
              </button>
              <Show when={!isLive()}>
                <button type="button" data-testid="refresh" onClick={reloadMessages}>
                  <RefreshCw size={15} /> {s().refresh}
                </button>
              </Show>
              <button type="button" data-testid="tail" onClick={toggleTail}>
                <Radio size={15} /> {isLive() ? s().stopTail : s().tail}
              </button>
            </div>
          </Show>
        </div>
        <Show when={source()} keyed>
          {({ topic }) => (
            <Switch>
              <Match when={searched()} keyed>
                {(text) => <SearchResults topic={topic} text={text} revision={revision()} />}
              </Match>
              <Match when={topic} keyed>
                {(topic) => (
                  <>
                    <FilterFields topic={topic} isLive={isLive()} />
                    <Show when={!isLive()} fallback={<LiveTail topic={topic} filters={routeFilters()} />}>
                      <MessagePages
                        topic={topic}
                        query={{
                          ...routeFilters(),
                          since: routeTime("since"),
                          until: routeTime("until"),
                          older: route().older,
                          newer: route().newer,
                        }}
                        revision={revision()}
                      />
                    </Show>
                  </>
                )}
              </Match>
            </Switch>
          )}
        </Show>
      </div>
    </Card>
  );
}
