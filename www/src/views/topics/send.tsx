// The dialog that sends messages. It stays open after a send, and remembers its last input until the page reloads.

import Send from "lucide-solid/icons/send";
import { createMemo, createSignal, type JSX, onCleanup, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import { hasLiteType } from "../../data/lite-topics.ts";
import { messageRoute } from "../../data/message-route.ts";
import { poll } from "../../data/poll.ts";
import { href, type Route, route } from "../../data/route.ts";
import { instantiate, MAX_COUNT, type SendOutcome, sendAll, type Template } from "../../data/send.ts";
import { describe } from "../../data/session.ts";
import type { Word } from "../../data/shell.ts";
import { f } from "../../i18n/index.ts";
import { sentences } from "../../i18n/strings.ts";
import { createRefusal } from "../../ui/action.tsx";
import { option, topicArgument } from "../../ui/cli-words.ts";
import { CliEquivalent } from "../../ui/copy.tsx";
import { Dialog } from "../../ui/dialog.tsx";
import { ErrorNotice, Notice } from "../../ui/display.tsx";
import { Field } from "../../ui/form.tsx";
import { common } from "../../ui/strings.ts";
import { toast } from "../../ui/toast.tsx";
import { reloadMessages } from "../messages/browser.tsx";
import { TopicInput } from "../messages/topic-input.tsx";
import { createTopic, formatPairs, nameError, parseCount, parsePairs, TextField } from "./form.tsx";
import { s } from "./strings.ts";

const FIRST_TOPIC = "TestTopic";
const NEW_TOPIC_QUEUES = 4;
const MAX_DELAY_SECONDS = 3 * 86_400;
/** A longer body has no CLI equivalent, because it would fill the dialog. */
const MAX_CLI_BODY = 2_000;
const DESCRIBE_POLL_MS = 60_000;
const BLANK = {
  lite: "",
  body: "Hello, Skylark!",
  tag: "",
  keys: "",
  count: "1",
  properties: "",
  delay: "",
  shardingKey: "",
};

type Draft = typeof BLANK;
type Result = SendOutcome & { readonly template: Template; readonly at: number };

let lastDraft: { readonly topic: string; readonly draft: Draft } | null = null;

export function SendDialog(props: {
  /** The topic to send to. Without one, the dialog asks for it. */
  readonly topic: string | undefined;
  /** Receives the last topic that a message was sent to. */
  readonly onClose: (sentTo: string | undefined) => void;
}): JSX.Element {
  const cluster = useCluster();
  const { session, monitor } = cluster;
  const fixedTopic = props.topic;
  const isEmptyCluster = monitor.topics().every(({ isSystem }) => isSystem);
  const restored = (fixedTopic ?? lastDraft?.topic) === lastDraft?.topic ? lastDraft : null;
  const [topicText, setTopicText] = createSignal(fixedTopic ?? restored?.topic ?? (isEmptyCluster ? FIRST_TOPIC : ""));
  // A repeat count is not restored, so that reopening the dialog cannot send thousands of messages by accident.
  const [draft, setDraft] = createSignal<Draft>({
    ...(restored?.draft ?? BLANK),
    lite: route().lite ?? restored?.draft.lite ?? "",
    count: "1",
  });
  const [progress, setProgress] = createSignal<{ sent: number; total: number } | null>(null);
  const [result, setResult] = createSignal<Result | null>(null);
  const [error, setError] = createSignal("");
  const topic = (): string => topicText().trim();
  let stop = new AbortController();
  let sentTo: string | undefined;
  let isClosed = false;
  onCleanup(() => {
    isClosed = true;
    stop.abort();
    lastDraft = { topic: topic(), draft: draft() };
  });

  const isNew = createMemo(() => !nameError(topic()) && monitor.topics().every(({ name }) => name !== topic()));
  const described = poll(
    session,
    () => (isNew() || nameError(topic()) ? null : topic()),
    ({ operator }, name, signal) => operator.describeTopic(name, { signal }),
    DESCRIBE_POLL_MS,
  );
  const needsLite = createMemo(() => hasLiteType(described.value()));
  const properties = createMemo(() => parsePairs(draft().properties));
  const errors = createMemo((): Partial<Draft> => {
    const delay = Number(draft().delay);
    return {
      lite: /^[\w-]{0,64}$/.test(draft().lite.trim().replaceAll("{n}", "1")) ? "" : s().liteInvalid,
      count: parseCount(draft().count, MAX_COUNT) ? "" : s().repeatInvalid(MAX_COUNT),
      properties: properties().error,
      delay: delay >= 0 && delay <= MAX_DELAY_SECONDS ? "" : s().delayInvalid,
    };
  });
  const template = (): Template => ({
    topic: topic(),
    lite: draft().lite.trim(),
    body: draft().body,
    tag: draft().tag.trim(),
    keys: draft().keys.split(/\s+/).filter(Boolean),
    properties: properties().pairs,
    delayMs: errors().delay ? 0 : Math.round(Number(draft().delay) * 1_000),
    shardingKey: draft().shardingKey.trim(),
    count: parseCount(draft().count, MAX_COUNT) ?? 1,
  });

  const refusal = createRefusal(() => NEEDS.send(topic() || undefined));
  const send = async (event: Event): Promise<void> => {
    event.preventDefault();
    if (progress() || refusal()) return;
    const [client, message] = [session.client(), template()];
    setResult(null);
    setError(nameError(topic()) || Object.values(errors()).find(Boolean) || (client ? "" : s().offline));
    if (error() || client === null) return;
    stop = new AbortController();
    const report = (sent: number): void => void setProgress({ sent, total: message.count });
    report(0);
    try {
      const queues = { readQueues: NEW_TOPIC_QUEUES, writeQueues: NEW_TOPIC_QUEUES };
      // A user who may not create topics can still send if the broker creates them automatically.
      if (isNew()) await createTopic(cluster, message.topic, queues, "", stop.signal).catch(() => null);
      const outcome = await sendAll(client, message, report, stop.signal);
      setResult({ ...outcome, template: message, at: Date.now() });
      setError(describe(outcome.error));
      if (isClosed) toast(s().sentSome(outcome.sent, message.count), "warn");
      if (outcome.sent === 0) return;
      sentTo = message.topic;
      monitor.refresh();
      reloadMessages();
    } catch (failure) {
      setError(describe(failure));
    } finally {
      setProgress(null);
    }
  };
  const cli = (): Word[][] => {
    const { lite, body, tag, keys, properties = {}, delay } = instantiate(template(), 1);
    if (body.length > MAX_CLI_BODY) return [];
    const name = topicArgument(topic() || "TOPIC");
    const options = [
      option("--lite", lite),
      option("--tag", tag),
      keys.map((key) => option("--key", key)),
      formatPairs(properties).map((pair) => option("--property", pair)),
      option("--delay", delay && (delay % 1_000 === 0 ? `${delay / 1_000}s` : `${delay}ms`)),
    ];
    const produce = body.startsWith("-") ? ["produce", name, options, "--", body] : ["produce", name, body, options];
    return isNew() ? [["topic", "create", name, "--queues", NEW_TOPIC_QUEUES], produce] : [produce];
  };
  const cliNote = (): string =>
    sentences(template().count > 1 && s().cliFirst, template().shardingKey !== "" && s().cliSharding);

  const field = (name: keyof Draft) => ({
    get value(): string {
      return draft()[name];
    },
    get error(): string | undefined {
      return errors()[name];
    },
    onInput: (value: string): void => void setDraft({ ...draft(), [name]: value }),
    testid: `send-${name}`,
  });
  const [body, tag, keys, count] = [field("body"), field("tag"), field("keys"), field("count")];
  const [pairs, delay, shardingKey] = [field("properties"), field("delay"), field("shardingKey")];
  const lite = field("lite");
  const liteField = (): JSX.Element => <TextField {...lite} label={s().liteTopic} hint={s().liteHint} />;
  const hasOptions = Boolean(lite.value || pairs.value || delay.value || shardingKey.value);
  const close = (): void => props.onClose(sentTo);
  return (
    <Dialog title={fixedTopic ? s().sendTo(fixedTopic) : s().send} onClose={close} class="send-dialog" persistent>
      <form
        class="dialog-form"
        onSubmit={send}
        onKeyDown={(event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && send(event)}
      >
        <div class="dialog-body">
          <Show
            when={!fixedTopic}
            fallback={isNew() && <Notice tone="info">{s().willCreate(NEW_TOPIC_QUEUES)}</Notice>}
          >
            <Field
              label={common().topic}
              hint={isNew() ? s().willCreate(NEW_TOPIC_QUEUES) : ""}
              error={topic() && nameError(topic())}
            >
              {(control) => (
                <TopicInput {...control} value={topicText()} onText={setTopicText} data-testid="send-topic" />
              )}
            </Field>
          </Show>
          <Show when={needsLite()}>{liteField()}</Show>
          <TextField {...body} label={s().body} rows={4} />
          <div class="fields">
            <TextField {...tag} label={s().tag} />
            <TextField {...keys} label={s().keys} hint={s().keysHint} />
            <TextField {...count} label={s().repeat} hint={s().repeatHint} isNumeric />
          </div>
          <details class="topic-more" open={hasOptions}>
            <summary data-testid="more">{s().more}</summary>
            <div class="stack">
              <TextField {...pairs} label={s().properties} hint={s().pairsHint} rows={2} />
              <div class="fields">
                <TextField {...delay} label={s().delay} hint={s().delayHint} isNumeric />
                <TextField {...shardingKey} label={s().shardingKey} hint={s().shardingHint} />
              </div>
              <Show when={!needsLite()}>{liteField()}</Show>
            </div>
          </details>
          <CliEquivalent commands={cli()} note={cliNote()} />
        </div>
        <div class="dialog-foot">
          <Show when={result()} keyed>
            {(result) => <SendResult result={result} />}
          </Show>
          <ErrorNotice error={refusal() || error()} />
          <Show when={(progress()?.total ?? 0) > 1} fallback={<small class="send-note">{s().sendShortcut}</small>}>
            <label class="send-progress" data-testid="send-progress">
              <small>{s().sending(progress()?.sent ?? 0, progress()?.total ?? 0)}</small>
              <progress value={progress()?.sent ?? 0} max={progress()?.total ?? 1} />
            </label>
          </Show>
          <button type="button" data-testid="send-close" onClick={() => (progress() ? stop.abort() : close())}>
            {progress() ? common().cancel : common().close}
          </button>
          <button
            type="submit"
            class="primary"
            aria-disabled={progress() !== null || refusal() !== ""}
            data-testid="submit"
          >
            {progress() ? <span class="spinner" /> : <Send size={15} />} {s().sendSubmit}
          </button>
        </div>
      </form>
    </Dialog>
  );
}

function SendResult(props: { readonly result: Result }): JSX.Element {
  const { sent, last, template, at } = props.result;
  const isComplete = sent === template.count;
  if (last === null) return null;
  // The position of a delayed message refers to the broker's internal queue until it is delivered.
  const isDelayed = template.delayMs > 0;
  const to: Route = isDelayed ? { place: "messages", topic: template.topic, q: last.messageId } : messageRoute(last);
  const link = (
    <a class="button small" href={href(to)} data-testid="send-link">
      {isDelayed ? s().findMessage : sent > 1 ? s().viewLast : s().viewMessage}
    </a>
  );
  return (
    <Notice
      tone={isComplete ? "good" : "warn"}
      title={isComplete ? s().sent(sent) : s().sentSome(sent, template.count)}
      actions={link}
      testid="send-result"
    >
      <span class="mono" data-testid="send-id">
        {last.messageId}
      </span>{" "}
      <Show when={isDelayed}>
        <p>{s().deliveredAt(f().moment(at + template.delayMs, at))}</p>
      </Show>
    </Notice>
  );
}
