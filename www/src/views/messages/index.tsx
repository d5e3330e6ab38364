// The Messages view: a search over all topics, the browser of one topic, or one message.

import Inbox from "lucide-solid/icons/inbox";
import { createMemo, For, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { parsePosition, positionId } from "../../data/message-route.ts";
import { groupRoute, href, route, topicRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { EmptyState } from "../../ui/display.tsx";
import { Card, createTitle, Page } from "../../ui/page.tsx";
import { Sparkline } from "../../ui/sparkline.tsx";
import { common } from "../../ui/strings.ts";
import { MessageBrowser } from "./browser.tsx";
import { MessagePage } from "./detail.tsx";
import { s } from "./strings.ts";

const MAX_SHORTCUTS = 12;

export default function Messages(): JSX.Element {
  const { session } = useCluster();
  const opened = createMemo(
    () => {
      const position = parsePosition(route());
      return position && { position, id: `${session.choice()} ${positionId(position)}` };
    },
    null,
    { equals: (a, b) => a?.id === b?.id },
  );
  return (
    <Show when={opened()} keyed fallback={<Browse />}>
      {({ position }) => <MessagePage position={position} />}
    </Show>
  );
}

function Browse(): JSX.Element {
  const openTopic = (
    <Show when={route().topic}>
      {(topic) => (
        <a class="button" href={href(topicRoute(topic()))}>
          {s().openTopic}
        </a>
      )}
    </Show>
  );
  const page = (
    <Page title={s().title} description={s().description} actions={openTopic}>
      <MessageBrowser topic={route().topic} choosesTopic />
      <Show when={!route().topic && !route().q}>
        <Shortcuts />
      </Show>
    </Page>
  );
  createTitle(() => [route().q, route().topic, s().title]);
  return page;
}

/** Links to the busiest topics and to the groups that have dead letters. */
function Shortcuts(): JSX.Element {
  const { monitor } = useCluster();
  const topics = createMemo(() => new Map(monitor.topics().flatMap((at) => (at.isSystem ? [] : [[at.name, at]]))));
  // The shortcuts are sorted by name, so that they do not change places with every sample.
  const busiest = createMemo(() =>
    [...topics().values()]
      .sort((a, b) => (b.rate ?? 0) - (a.rate ?? 0) || (b.messages ?? 0) - (a.messages ?? 0))
      .slice(0, MAX_SHORTCUTS)
      .map(({ name }) => name)
      .sort((a, b) => a.localeCompare(b, "en", { numeric: true })),
  );
  const deadLetters = createMemo(
    () => new Map(monitor.groups()?.flatMap((at) => (at.deadLetters ? [[at.group, at.deadLetters]] : []))),
  );
  const size = (messages: number | null): string => (messages === null ? "–" : s().messages(messages));
  const send = (
    <a class="button primary" href={href({ place: "topics", action: "send" })}>
      {s().send}
    </a>
  );
  const empty = (
    <EmptyState icon={<Inbox />} title={s().noTopics} actions={send}>
      {s().noTopicsText}
    </EmptyState>
  );
  return (
    <>
      <Card title={s().browseTopic} actions={<a href={href({ place: "topics" })}>{s().viewAll}</a>}>
        <Show when={busiest().length > 0} fallback={empty}>
          <div class="message-shortcuts" data-testid="shortcuts">
            <For each={busiest()}>
              {(topic) => (
                <a href={href({ place: "messages", topic })}>
                  <b>{topic}</b>
                  <small>
                    {size(topics().get(topic)?.messages ?? null)} · {f().rate(topics().get(topic)?.rate ?? null)}{" "}
                    {common().perSecond}
                  </small>
                  <Sparkline color="in" values={monitor.recent(`in:${topic}`)} />
                </a>
              )}
            </For>
          </div>
        </Show>
      </Card>
      <Show when={deadLetters().size > 0}>
        <Card title={s().browseDeadLetters}>
          <div class="message-shortcuts">
            <For each={[...deadLetters().keys()].slice(0, MAX_SHORTCUTS)}>
              {(group) => (
                <a href={href(groupRoute(group, "dlq"))}>
                  <b>{group}</b>
                  <small>{s().messages(deadLetters().get(group) ?? 0)}</small>
                </a>
              )}
            </For>
          </div>
        </Card>
      </Show>
    </>
  );
}
