// A message in storage: its ConsumeQueue entry, its CommitLog record, the records around it, and its replicas.

import type { ConsumeQueueEntry, MessagePosition, MessageStorage } from "skylark-mq/admin";
import { createMemo, createSignal, Index, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { messageRoute, positionId } from "../../data/message-route.ts";
import type { BrokerNode } from "../../data/monitor/brokers.ts";
import { poll } from "../../data/poll.ts";
import { href, route } from "../../data/route.ts";
import { Badge, ErrorNotice, Loading, Notice, UserText } from "../../ui/display.tsx";
import { Card } from "../../ui/page.tsx";
import { PartialNotice } from "../../ui/partial.tsx";
import { s as brokerText } from "../brokers/strings.ts";
import { s as messageText } from "../messages/strings.ts";
import { entryFields, type Field, recordFields } from "./fields.ts";
import { s } from "./strings.ts";
import "./record.css";

/** A read asks every queue, so it is repeated often only while a replica is catching up. */
const POLL_MS = { catchingUp: 2_000, settled: 60_000 };
const TONES = { present: "good", absent: "warn", unknown: "neutral", down: "neutral" } as const;

export default function RecordView(props: {
  readonly position: MessagePosition;
  readonly onField?: (name: string) => void;
}): JSX.Element {
  const { session, monitor } = useCluster();
  const nodes = (): readonly BrokerNode[] => monitor.nodes().filter(({ name }) => name === props.position.queue.broker);
  let isCatchingUp = true;
  const result = poll(
    session,
    () => `${positionId(props.position)} ${nodes().map(({ state }) => state)}`,
    async ({ operator }, _, signal) => {
      const storage = await operator.getMessageStorage(props.position, { signal });
      const copies = storage?.replicas.filter(({ hasRecord }) => hasRecord).length ?? 0;
      isCatchingUp = copies < nodes().filter(({ state }) => state === "up").length;
      return { storage };
    },
    () => (isCatchingUp ? POLL_MS.catchingUp : POLL_MS.settled),
  );
  const empty = (): JSX.Element =>
    result.value() ? <Notice tone="info">{messageText().missingText}</Notice> : result.error() === "" && <Loading />;
  return (
    <div class="stack" data-testid="storage">
      <ErrorNotice error={result.error()} />
      <Show when={result.value()?.storage} fallback={empty()}>
        {(storage) => (
          <div class="record">
            <div class="stack">
              <Card title={s().entry} testid="entry">
                <p class="muted">
                  {s().entryText(`${storage().entry.queue.topic}/${storage().entry.queue.id}`, storage().entry.offset)}
                </p>
                <Bytes fields={entryFields(storage().entry)} onField={props.onField} />
              </Card>
              <Card title={s().record} testid="record">
                <p class="muted">{s().recordText(storage().entry.size, storage().entry.commitLogOffset)}</p>
                <Bytes fields={recordFields(storage())} onField={props.onField} />
              </Card>
            </div>
            <div class="stack">
              <Replicas storage={storage()} nodes={nodes()} />
              <Neighbors storage={storage()} />
              <PartialNotice result={storage()} />
            </div>
          </div>
        )}
      </Show>
    </div>
  );
}

function Bytes(props: {
  readonly fields: readonly Field[];
  readonly onField: ((name: string) => void) | undefined;
}): JSX.Element {
  const [selected, setSelected] = createSignal<Field>();
  const select = (field: Field): void => {
    setSelected(field);
    props.onField?.(field.name);
  };
  const meaning = (name: string): string | undefined => (s().fields as Record<string, string>)[name];
  return (
    <>
      <p class="record-meaning" role="status">
        <Show when={selected()} keyed fallback={s().hint}>
          {({ name, length }) => (
            <>
              <b>{name}</b> · {s().bytes(length)} · {meaning(name)}
            </>
          )}
        </Show>
      </p>
      <div class="record-bytes">
        <Index each={props.fields}>
          {(field) => (
            <button
              type="button"
              title={meaning(field().name)}
              aria-pressed={field().name === selected()?.name}
              data-field={field().name}
              onClick={() => select(field())}
            >
              <b>{field().name}</b> <samp>{field().hex}</samp> <UserText text={field().value} />
            </button>
          )}
        </Index>
      </div>
    </>
  );
}

function Neighbors(props: { readonly storage: MessageStorage }): JSX.Element {
  const entries = createMemo(() =>
    [...props.storage.neighbors, props.storage.entry].sort((a, b) => a.commitLogOffset - b.commitLogOffset),
  );
  const gapBefore = ({ commitLogOffset }: ConsumeQueueEntry, index: number): number => {
    const previous = entries()[index - 1];
    return previous ? commitLogOffset - previous.commitLogOffset - previous.size : 0;
  };
  return (
    <Card title={s().neighbors} testid="neighbors">
      <ol class="record-list">
        <Index each={entries()}>
          {(entry, index) => (
            <li>
              <Show when={gapBefore(entry(), index)}>{(size) => <small>{s().gap(size())}</small>}</Show>
              <a
                href={href({ ...route(), ...messageRoute(entry()), place: route().place })}
                aria-current={entry() === props.storage.entry}
              >
                <samp>{entry().commitLogOffset}</samp>{" "}
                <b>
                  <UserText text={entry().queue.topic} />
                </b>{" "}
                <small>{s().position(entry().queue.id, entry().offset)}</small>
              </a>
            </li>
          )}
        </Index>
      </ol>
      <Show when={entries().some(gapBefore)}>
        <small>{s().gapText}</small>
      </Show>
      <Show when={props.storage.unsearchedTopics}>{(count) => <small>{s().unsearched(count())}</small>}</Show>
    </Card>
  );
}

function Replicas(props: { readonly storage: MessageStorage; readonly nodes: readonly BrokerNode[] }): JSX.Element {
  const replicaOf = (node: BrokerNode): MessageStorage["replicas"][number] | undefined =>
    props.storage.replicas.find(({ address }) => address === node.address);
  const stateOf = (node: BrokerNode): keyof typeof TONES => {
    const hasRecord = replicaOf(node)?.hasRecord ?? null;
    if (hasRecord === null) return node.state === "down" ? "down" : "unknown";
    return hasRecord ? "present" : "absent";
  };
  return (
    <Card title={s().replicas} testid="replicas">
      <ul class="record-list">
        <Index each={props.nodes}>
          {(node) => (
            <li class="record-replica" data-state={stateOf(node())}>
              <span>
                <UserText text={node().address} />{" "}
                <small>{node().state !== "down" && brokerText().roles[node().role]}</small>
              </span>
              <Badge tone={TONES[stateOf(node())]}>{s().states[stateOf(node())]}</Badge>
              <Show when={replicaOf(node())?.error}>
                {(error) => (
                  <small>
                    <UserText text={error()} />
                  </small>
                )}
              </Show>
            </li>
          )}
        </Index>
      </ul>
    </Card>
  );
}
