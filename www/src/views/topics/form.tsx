// Fields, parsers and actions that the topic dialogs share.

import type { ChangeResult, TopicQueue, TopicSettings } from "skylark-mq/admin";
import { For, type JSX, Show } from "solid-js";
import type { Cluster } from "../../data/context.ts";
import { delay } from "../../data/delay.ts";
import { describeFailures } from "../../data/session.ts";
import type { Word } from "../../data/shell.ts";
import { option } from "../../ui/cli-words.ts";
import { Field } from "../../ui/form.tsx";
import { s } from "./strings.ts";

const MAX_QUEUES = 65_535;
const PERM_FLAGS: Readonly<Record<number, string>> = { 6: "rw", 4: "r", 2: "w" };
const ROUTE_ATTEMPTS = 30;
const ROUTE_RETRY_MS = 100;

export function TextField(props: {
  readonly label: string;
  readonly value: string;
  readonly onInput: (value: string) => void;
  readonly hint?: string | undefined;
  readonly error?: string | undefined;
  readonly placeholder?: string | undefined;
  readonly isNumeric?: boolean;
  /** Makes the field a text area with this many rows. Read once. */
  readonly rows?: number;
  readonly testid: string;
}): JSX.Element {
  const input = (event: { currentTarget: { value: string } }): void => props.onInput(event.currentTarget.value);
  const fixed = { autocomplete: "off", spellcheck: false, "data-testid": props.testid };
  return (
    <Field label={props.label} hint={props.hint} error={props.error}>
      {(control) =>
        props.rows ? (
          <textarea {...control} {...fixed} rows={props.rows} value={props.value} onInput={input} />
        ) : (
          <input
            {...control}
            {...fixed}
            inputmode={props.isNumeric ? "numeric" : "text"}
            placeholder={props.placeholder ?? ""}
            value={props.value}
            onInput={input}
          />
        )
      }
    </Field>
  );
}

/** Returns the reason that a topic name is invalid, or "". */
export function nameError(name: string): string {
  if (name === "") return s().nameMissing;
  return /^[%|\w-]{1,127}$/.test(name) ? "" : s().nameInvalid;
}

/** Parses a whole number from 1 to `max`. Returns undefined for anything else. */
export function parseCount(text: string, max = MAX_QUEUES): number | undefined {
  return /^\d+$/.test(text.trim()) && Number(text) >= 1 && Number(text) <= max ? Number(text) : undefined;
}

/** Parses lines of the form NAME=VALUE. `error` is empty if all lines are valid. */
export function parsePairs(text: string): { pairs: Record<string, string>; error: string } {
  const pairs = new Map<string, string>();
  for (const [index, line] of text.split("\n").entries()) {
    if (line.trim() === "") continue;
    const [, name, value] = /^([^=]*)=(.*)$/s.exec(line)?.map((part) => part.trim()) ?? [];
    if (!name || !value || pairs.has(name)) return { pairs: {}, error: s().pairsInvalid(index + 1) };
    pairs.set(name, value);
  }
  return { pairs: Object.fromEntries(pairs), error: "" };
}

export const formatPairs = (pairs: Readonly<Record<string, string>>): string[] =>
  Object.entries(pairs).map(([name, value]) => `${name}=${value}`);

export const countMessages = (queues: readonly TopicQueue[]): number =>
  queues.reduce((sum, { minOffset, maxOffset }) => sum + maxOffset - minOffset, 0);

export const describePerm = (perm: number): string => s().perms[perm & 6] ?? "";

/** Returns the flags of `skylark topic create` and `update` for a change. */
export function settingFlags(change: Partial<TopicSettings>, broker: string): Word[] {
  const { readQueues, writeQueues, perm, order, attributes = {} } = change;
  return [
    readQueues === writeQueues
      ? option("--queues", readQueues)
      : [option("--read-queues", readQueues), option("--write-queues", writeQueues)],
    option("--perm", PERM_FLAGS[perm ?? 0]),
    option("--order", order?.toString()),
    formatPairs(attributes).map((pair) => option("--attribute", pair)),
    option("--broker", broker || undefined),
  ];
}

/** Throws if a change missed a server. */
export function assertComplete({ servers, failures }: ChangeResult): void {
  if (failures.length > 0) throw new Error(s().partlyApplied(servers.join(", "), describeFailures({ failures })));
}

/** Creates a topic and waits for its route. Returns null and changes nothing if a broker already has the topic. */
export async function createTopic(
  { session, monitor }: Cluster,
  topic: string,
  settings: Partial<TopicSettings>,
  broker: string,
  signal: AbortSignal,
): Promise<ChangeResult | null> {
  const { operator } = await session.commands();
  const plan = await operator.planTopic(topic, settings, {
    create: true,
    brokers: broker ? [broker] : undefined,
    signal,
  });
  if (plan.brokers.some(({ before }) => before !== null)) return null;
  const result = await operator.applyTopic(plan);
  // Brokers register a new topic with the NameServer after they respond.
  for (let attempt = 0; attempt < ROUTE_ATTEMPTS; attempt++) {
    const route = await session
      .client()
      ?.admin.route(topic)
      .catch(() => null);
    if ((route?.queues.length ?? 0) >= result.servers.length) break;
    await delay(ROUTE_RETRY_MS, signal);
  }
  monitor.refresh();
  return result;
}

export function BrokerSelect(props: {
  readonly brokers: readonly string[];
  /** A broker's name, or "" for all. */
  readonly value: string;
  readonly onChange: (broker: string) => void;
}): JSX.Element {
  return (
    <Show when={props.brokers.length > 1 || props.value}>
      <Field label={s().brokers}>
        {(control) => (
          <select {...control} data-testid="brokers" onChange={(event) => props.onChange(event.currentTarget.value)}>
            <option value="">{s().allBrokers}</option>
            <For each={props.brokers}>{(name) => <option selected={name === props.value}>{name}</option>}</For>
          </select>
        )}
      </Field>
    </Show>
  );
}
