// One message in full, and the page that loads it from its position.

import MailX from "lucide-solid/icons/mail-x";
import type { Message } from "skylark-mq";
import type { MessagePosition, StoredMessage } from "skylark-mq/admin";
import { createEffect, createSignal, For, type JSX, lazy, on, onCleanup, onMount, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { deadLetterRoute, messageRoute, positionId } from "../../data/message-route.ts";
import { groupRoute, href, route, topicRoute } from "../../data/route.ts";
import { describe } from "../../data/session.ts";
import { f } from "../../i18n/index.ts";
import { option } from "../../ui/cli-words.ts";
import { CliEquivalent, CopyButton } from "../../ui/copy.tsx";
import { Badge, EmptyState, ErrorNotice, escapeControls, Fact, Loading, Notice, UserText } from "../../ui/display.tsx";
import { Card, Page, Tabs } from "../../ui/page.tsx";
import { common } from "../../ui/strings.ts";
import { BodyCard } from "./body.tsx";
import { Journey, Trace } from "./journey.tsx";
import { s } from "./strings.ts";
import { releaseOrigin } from "./table.tsx";
import "./messages.css";

const RecordView = lazy(() => import("../record/index.tsx"));

const DLQ_PREFIX = "%DLQ%";
/** RocketMQ's own properties have upper-case names. They are listed after the application's. */
const isUpperCase = (name: string): boolean => /^[A-Z0-9_#]+$/.test(name);

export function MessagePage(props: { readonly position: MessagePosition }): JSX.Element {
  const { session } = useCluster();
  const { queue, offset } = props.position;
  const [message, setMessage] = createSignal<StoredMessage | null>();
  const [error, setError] = createSignal("");
  const stop = new AbortController();
  const load = async (): Promise<void> => {
    if (session.client() === null || message()) return;
    setError("");
    try {
      setMessage(await (await session.commands()).operator.getMessage({ queue, offset }, { signal: stop.signal }));
    } catch (failure) {
      setError(describe(failure));
    }
  };
  createEffect(on(session.client, () => void load()));
  onMount(() => {
    scrollTo(0, 0);
    document.getElementById("main")?.focus({ preventScroll: true });
  });
  onCleanup(() => {
    stop.abort();
    releaseOrigin();
  });
  const refresh = (
    <button type="button" onClick={load}>
      {s().refresh}
    </button>
  );
  const command = [option("--topic", queue.topic), option("--brokerName", queue.broker), "--queueId", queue.id];
  return (
    <Page
      title={s().message(escapeControls(positionId(props.position).slice(queue.topic.length + 1)))}
      parent={{ label: escapeControls(queue.topic), to: topicRoute(queue.topic) }}
      actions={!message() && refresh}
    >
      <ErrorNotice error={error()} />
      <Show when={message()} keyed fallback={message() === undefined && error() === "" && <Loading />}>
        {(message) => (
          <Show when={route().tab === "storage"} fallback={<MessageDetail message={message} />}>
            <MessageTabs position={message} current="storage" />
            <RecordView position={props.position} />
          </Show>
        )}
      </Show>
      <Show when={message() === null}>
        <Card>
          <EmptyState icon={<MailX />} title={s().missing}>
            {s().missingText}
          </EmptyState>
        </Card>
      </Show>
      <CliEquivalent commands={[["admin", "queryMsgByOffset", command, "--offset", offset]]} />
    </Page>
  );
}

/** Shows a message's body, metadata, properties, journey and trace. It reads `message` once. */
export function MessageDetail(props: { readonly message: Message }): JSX.Element {
  const { message } = props;
  const properties = Object.entries(message.properties).sort(
    ([a], [b]) => Number(isUpperCase(a)) - Number(isUpperCase(b)) || a.localeCompare(b),
  );
  return (
    <div class="stack" data-testid="message">
      <MessageTabs position={message} current="message" />
      <CopyNotice message={message} />
      <Metadata message={message} />
      <div class="message-columns">
        <BodyCard message={message} />
        <Journey message={message} />
        <Show when={properties.length > 0}>
          <Card title={s().properties}>
            <dl class="message-properties" data-testid="properties">
              <For each={properties}>
                {([name, value]) => (
                  <div classList={{ muted: isUpperCase(name) }}>
                    <dt>
                      <UserText text={name} />
                    </dt>
                    <dd>
                      <UserText text={value} />
                    </dd>
                  </div>
                )}
              </For>
            </dl>
          </Card>
        </Show>
      </div>
      <Trace messageId={message.messageId} />
    </div>
  );
}

function MessageTabs(props: { readonly position: MessagePosition; readonly current: string }): JSX.Element {
  return (
    <Tabs
      base={messageRoute(props.position)}
      current={props.current}
      tabs={Object.entries(s().tabs).map(([id, label]) => ({ id, label }))}
    />
  );
}

/** Links a retry or a dead letter to the message that it is a copy of. */
function CopyNotice(props: { readonly message: Message }): JSX.Element {
  const { queue, properties, messageId } = props.message;
  const group = queue.topic.startsWith(DLQ_PREFIX) ? queue.topic.slice(DLQ_PREFIX.length) : undefined;
  const original = properties.RETRY_TOPIC;
  const actions = (
    <>
      <Show when={original}>
        <a class="button small" href={href({ place: "messages", topic: original, q: messageId })}>
          {s().findOriginal}
        </a>
      </Show>
      <Show when={group}>
        <a class="button small" href={href(deadLetterRoute(group ?? "", messageId))}>
          {s().resendOrDismiss}
        </a>
        <a class="button small" href={href(groupRoute(group ?? "", "dlq"))}>
          {s().viewDeadLetters}
        </a>
      </Show>
    </>
  );
  return (
    <Show when={group ?? queue.topic.startsWith("%RETRY%")}>
      <Notice tone="info" actions={actions}>
        <UserText text={group ? s().deadLetterOf(group) : s().retryOf(original ?? queue.topic)} />
      </Notice>
    </Show>
  );
}

function Metadata(props: { readonly message: Message }): JSX.Element {
  const { message } = props;
  const id = (label: () => string, value: string, testid: string): JSX.Element => (
    <div class="message-id">
      <dt>{label()}</dt>
      <dd>
        <span class="mono" data-testid={testid}>
          <UserText text={value} />
        </span>
        <CopyButton text={() => value} />
      </dd>
    </div>
  );
  return (
    <Card testid="metadata">
      <dl class="facts message-facts">
        <Fact label={common().topic}>
          <a href={href(topicRoute(message.queue.topic))}>{message.queue.topic}</a>
        </Fact>
        <Show when={message.lite}>
          {(lite) => (
            <Fact label={s().lite}>
              <a href={href({ ...topicRoute(message.queue.topic), lite: lite() })}>
                <UserText text={lite()} />
              </a>
            </Fact>
          )}
        </Show>
        <Show when={message.subject}>
          {(subject) => (
            <Fact label={s().subject}>
              <UserText text={subject()} />
            </Fact>
          )}
        </Show>
        <Fact label={s().queue}>{`${message.queue.broker} / ${message.queue.id}`}</Fact>
        <Fact label={s().offset}>{f().count(message.offset)}</Fact>
        <Fact label={s().tag}>
          <Show when={message.tag} fallback="–">
            {(tag) => (
              <Badge>
                <UserText text={tag()} />
              </Badge>
            )}
          </Show>
        </Fact>
        <Fact label={s().keys}>
          <span class="row">
            <For each={message.keys} fallback="–">
              {(key) => (
                <a href={href({ place: "messages", q: key })}>
                  <UserText text={key} />
                </a>
              )}
            </For>
          </span>
        </Fact>
        <Fact label={s().storeHost}>{message.storeHost}</Fact>
        {id(() => s().messageId, message.messageId, "message-id")}
        {id(() => s().offsetMessageId, message.offsetMessageId, "offset-message-id")}
        <Fact label={s().stored}>{f().dateTime(message.storedAt)}</Fact>
        <Show when={message.reconsumeTimes > 0}>
          <Fact label={s().reconsumeTimes}>{f().count(message.reconsumeTimes)}</Fact>
        </Show>
      </dl>
    </Card>
  );
}
