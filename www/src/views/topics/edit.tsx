// The dialog that edits a topic. It stores only the user's edits, so every other setting keeps each broker's value.

import type { TopicDescription, TopicPlan, TopicSettings } from "skylark-mq/admin";
import { createMemo, createResource, createSignal, For, type JSX, Show, untrack } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import type { Word } from "../../data/shell.ts";
import { topicArgument } from "../../ui/cli-words.ts";
import { FormDialog } from "../../ui/dialog.tsx";
import { Notice } from "../../ui/display.tsx";
import { type Change, Checkbox, Diff, Segmented } from "../../ui/form.tsx";
import { PartialNotice } from "../../ui/partial.tsx";
import { common } from "../../ui/strings.ts";
import { toast } from "../../ui/toast.tsx";
import {
  assertComplete,
  BrokerSelect,
  describePerm,
  formatPairs,
  parseCount,
  parsePairs,
  settingFlags,
  TextField,
} from "./form.tsx";
import { s } from "./strings.ts";

type QueueSetting = "readQueues" | "writeQueues";
type Edits = Partial<Record<QueueSetting | "attributes", string> & Pick<TopicSettings, "perm" | "order">>;

const [READ, WRITE] = [4, 2];

/** Returns the labels and displayed values of a broker's settings. */
export function describeSettings(settings: TopicSettings): (readonly [label: string, value: string])[] {
  return [
    [s().readQueues, `${settings.readQueues}`],
    [s().writeQueues, `${settings.writeQueues}`],
    [s().perm, describePerm(settings.perm)],
    [s().order, settings.order ? s().yes : s().no],
    [s().attributes, formatPairs(settings.attributes).sort().join(", ")],
  ];
}

function applyChange(settings: TopicSettings, change: Partial<TopicSettings>): TopicSettings {
  const attributes = Object.entries({ ...settings.attributes, ...change.attributes }).filter(([, value]) => value);
  return { ...settings, ...change, attributes: Object.fromEntries(attributes) };
}

export function EditDialog(props: {
  readonly topic: string;
  readonly description: TopicDescription;
  readonly onChanged: () => void;
  readonly onClose: () => void;
}): JSX.Element {
  const { session } = useCluster();
  const { topic } = props;
  const [broker, setBroker] = createSignal("");
  const [edits, setEdits] = createSignal<Edits>({});
  const edit = (changes: Edits): void => void setEdits({ ...edits(), ...changes });

  const targets = createMemo(() => props.description.brokers.filter((at) => (broker() || at.broker) === at.broker));
  /** Returns the value that all selected brokers have, or undefined if they differ. */
  const shared = <T,>(read: (settings: TopicSettings) => T): T | undefined => {
    const values = new Set(targets().map(({ settings }) => read(settings)));
    return values.size === 1 ? [...values][0] : undefined;
  };
  const sharedAttributes = (): Record<string, string> => {
    const entries = Object.entries(targets()[0]?.settings.attributes ?? {});
    return Object.fromEntries(entries.filter(([name]) => shared(({ attributes }) => attributes[name])));
  };
  const [isSplit, setSplit] = createSignal(
    targets().some(({ settings }) => settings.readQueues !== settings.writeQueues),
  );
  const queueText = (key: QueueSetting): string => edits()[key] ?? `${shared((settings) => settings[key]) ?? ""}`;
  const queueError = (key: QueueSetting): string => {
    const isLeftAlone = queueText(key) === "" && shared((settings) => settings[key]) === undefined;
    return isLeftAlone || parseCount(queueText(key)) ? "" : s().queuesInvalid;
  };
  // The edited text is compared with the attributes that it started from, so one that is added meanwhile is kept.
  let initialAttributes: Record<string, string> = {};
  const editAttributes = (attributes: string): void => {
    if (edits().attributes === undefined) initialAttributes = sharedAttributes();
    edit({ attributes });
  };
  const attributes = createMemo(() => parsePairs(edits().attributes ?? ""));

  const change = createMemo((): Partial<TopicSettings> => {
    const { readQueues = "", writeQueues = "", perm, order } = edits();
    const values = { readQueues: parseCount(readQueues), writeQueues: parseCount(writeQueues), perm, order };
    const changed = Object.entries(values).filter(
      ([key, value]) => value !== undefined && value !== shared((settings) => settings[key as keyof typeof values]),
    );
    if (edits().attributes === undefined || attributes().error) return Object.fromEntries(changed);
    const removals = Object.fromEntries(Object.keys(initialAttributes).map((name) => [name, ""]));
    const pairs = Object.entries({ ...removals, ...attributes().pairs });
    const edited = pairs.filter(([name, value]) => value !== initialAttributes[name]);
    return { ...Object.fromEntries(changed), attributes: Object.fromEntries(edited) };
  });
  const results = createMemo(() =>
    targets().map(({ broker, settings }) => ({ broker, before: settings, after: applyChange(settings, change()) })),
  );
  const diff = createMemo((): Change[] => {
    const perBroker = results().map(({ broker, before, after }) => {
      const rows = describeSettings(before).map(([label, value], index) => ({
        label,
        before: value,
        after: describeSettings(after)[index]?.[1] ?? "",
      }));
      return { broker, rows: rows.filter((row) => row.before !== row.after) };
    });
    if (new Set(perBroker.map(({ rows }) => JSON.stringify(rows))).size === 1) return perBroker[0]?.rows ?? [];
    return perBroker.flatMap(({ broker, rows }) => rows.map((row) => ({ ...row, label: `${row.label} (${broker})` })));
  });
  const isShrink = createMemo(() => results().some(({ before, after }) => after.readQueues < before.readQueues));
  /** The effects that only the brokers know. Saving reports the error of a plan that fails. */
  const [plan] = createResource(
    () => ({ settings: change(), brokers: targets().map(({ broker }) => broker), isShrink: isShrink() }),
    async ({ settings, brokers, isShrink }): Promise<TopicPlan | undefined> => {
      const setsRetention = Object.keys(settings.attributes ?? {}).some((name) => name.startsWith("reserve."));
      if (!setsRetention && !isShrink) return undefined;
      const planned = session.commands().then(({ operator }) => operator.planTopic(topic, settings, { brokers }));
      return planned.catch(() => undefined);
    },
    { initialValue: undefined },
  );
  const planWarnings = (): readonly string[] =>
    (plan.latest?.warnings ?? []).filter((warning) => !warning.startsWith("note: the removed queues"));
  /** The number of messages that Apache's brokers would make unreadable. */
  const unreadable = (): number => plan.latest?.unreadableMessages ?? 0;
  const warnings = (): string[] => {
    const any = (test: (before: TopicSettings, after: TopicSettings) => unknown): boolean =>
      results().some(({ before, after }) => test(before, after));
    const unread = ({ readQueues, writeQueues }: TopicSettings): number => Math.max(0, writeQueues - readQueues);
    const isOrdered = ({ order, attributes }: TopicSettings): boolean => order || attributes["message.type"] === "FIFO";
    return [
      any((before, after) => before.perm & ~after.perm & WRITE) && s().blocksProducers,
      any((before, after) => before.perm & ~after.perm & READ) && s().blocksConsumers,
      any((before, after) => unread(after) > unread(before)) && s().unreadWrites,
      any((before, after) => isOrdered(after) && before.writeQueues !== after.writeQueues) && s().movesKeys,
      ...planWarnings().map((warning) => warning.replace(/^warning: (.)/, (_, first) => first.toUpperCase())),
    ].filter((warning) => warning !== false);
  };

  /** Applies a change if the brokers' queue counts are still those that the consequences were computed from. */
  const apply = async (settings: Partial<TopicSettings>, shown: ReturnType<typeof results>): Promise<void> => {
    const isConfirmed = unreadable() > 0;
    const { operator } = await session.commands();
    try {
      const plan = await operator.planTopic(topic, settings, { brokers: shown.map(({ broker }) => broker) });
      const isStale = plan.brokers.some(
        ({ broker, before }) => before?.readQueues !== shown.find((at) => at.broker === broker)?.before.readQueues,
      );
      if (plan.unreadableMessages > 0 && !isConfirmed) throw new Error(s().shrinkTitle(plan.unreadableMessages));
      if (isStale && (settings.readQueues ?? settings.writeQueues)) throw new Error(s().stale);
      assertComplete(await operator.applyTopic(plan));
    } finally {
      props.onChanged();
    }
  };
  const save = async (): Promise<void> => {
    const shown = results();
    const missed = broker() ? [] : props.description.failures;
    await apply(change(), shown);
    assertComplete({ servers: shown.map(({ broker }) => broker), failures: missed });
    toast(s().saved(topic));
  };
  const cli = (): Word[][] =>
    diff().length > 0 ? [[["topic", "update", topicArgument(topic)], settingFlags(change(), broker())]] : [];

  const queueField = (label: () => string, ...keys: [QueueSetting, ...QueueSetting[]]): JSX.Element => (
    <TextField
      label={label()}
      value={queueText(keys[0])}
      placeholder={shared((settings) => settings[keys[0]]) === undefined ? s().mixed : ""}
      error={queueError(keys[0])}
      isNumeric
      testid={keys.length > 1 ? "queues" : keys[0]}
      onInput={(text) => edit(Object.fromEntries(keys.map((key) => [key, text])))}
    />
  );
  const split = (isChecked: boolean): void => {
    setSplit(isChecked);
    if (!isChecked && queueText("readQueues")) edit({ writeQueues: queueText("readQueues") });
  };
  const isInvalid = (): boolean => Boolean(queueError("readQueues") || queueError("writeQueues") || attributes().error);
  const fields = (): JSX.Element => (
    <>
      <PartialNotice result={props.description} />
      <Show when={targets().length > 1 && shared((settings) => `${describeSettings(settings)}`) === undefined}>
        <Notice tone="info">{s().mixedHint}</Notice>
      </Show>
      <div class="fields">
        <Show when={isSplit()} fallback={queueField(() => s().queuesPerBroker, "readQueues", "writeQueues")}>
          {queueField(() => s().readQueues, "readQueues")}
          {queueField(() => s().writeQueues, "writeQueues")}
        </Show>
        <BrokerSelect
          brokers={props.description.brokers.map((at) => at.broker)}
          value={broker()}
          onChange={setBroker}
        />
      </div>
      <div class="field">
        <span class="topic-label">{s().perm}</span>
        <Segmented
          label={s().perm}
          value={edits().perm ?? shared(({ perm }) => perm & (READ | WRITE)) ?? 0}
          options={[READ | WRITE, READ, WRITE].map((value) => ({
            value,
            label: describePerm(value),
            testid: `perm-${value}`,
          }))}
          onChange={(perm) => edit({ perm })}
        />
      </div>
      <details class="topic-more">
        <summary data-testid="more">{s().advanced}</summary>
        <div class="stack">
          <Checkbox label={s().separately} checked={isSplit()} onChange={split} testid="split" />
          <Checkbox
            label={s().order}
            hint={edits().order === undefined && shared(({ order }) => order) === undefined ? s().mixed : s().orderHint}
            checked={edits().order ?? shared(({ order }) => order) ?? false}
            onChange={(order) => edit({ order })}
            testid="order"
          />
          <TextField
            label={s().attributes}
            hint={s().pairsHint}
            error={attributes().error}
            rows={2}
            value={edits().attributes ?? formatPairs(sharedAttributes()).join("\n")}
            onInput={editAttributes}
            testid="attributes"
          />
        </div>
      </details>
      <Diff changes={diff()} />
      <For each={warnings()}>
        {(warning) => (
          <Notice tone="warn" testid="warning">
            {warning}
          </Notice>
        )}
      </For>
      <Show when={unreadable() > 0}>
        <Notice tone="warn" title={s().shrinkTitle(unreadable())} testid="consequence">
          {s().shrinkHides}
        </Notice>
      </Show>
      <Show when={isShrink() && plan.latest?.unreadableMessages === 0}>
        <Notice tone="info" testid="consequence">
          {s().shrinkKeeps}
        </Notice>
      </Show>
    </>
  );
  return (
    <FormDialog
      needs={NEEDS.saveTopic(topic)}
      title={s().editTopic(topic)}
      submitLabel={common().save}
      danger={unreadable() > 0}
      disabled={isInvalid() || diff().length === 0}
      confirmName={unreadable() > 0 ? topic : undefined}
      cli={cli()}
      onSubmit={save}
      onClose={props.onClose}
    >
      {untrack(fields)}
    </FormDialog>
  );
}
