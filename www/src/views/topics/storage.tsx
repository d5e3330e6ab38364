// A topic's size, oldest message and effective retention on each broker.

import type { TopicDescription, TopicStorage } from "skylark-mq/admin";
import { Index, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { f } from "../../i18n/index.ts";
import { Fact, Notice, UserText } from "../../ui/display.tsx";
import { Card } from "../../ui/page.tsx";
import { s } from "./strings.ts";

const HOUR_MS = 3_600_000;

export function StorageTab(props: { readonly description: TopicDescription }): JSX.Element {
  return (
    <Index each={props.description.brokers}>
      {(at) => (
        <Card title={at().broker} badges={<span class="mono muted">{at().address}</span>} testid="topic-storage">
          <Show when={at().storage} fallback={<p class="muted">{s().storageUnknown}</p>}>
            {(storage) => <StorageFacts storage={storage()} />}
          </Show>
        </Card>
      )}
    </Index>
  );
}

/** Warns about each broker that reports that it cannot honor the topic's retention. */
export function RetentionNotices(props: { readonly description: TopicDescription | null }): JSX.Element {
  return (
    <Index each={props.description?.brokers}>
      {(at) => (
        <Show when={at().storage?.retentionProblem}>
          {(problem) => (
            <Notice tone="warn">{s().notHonored(at().broker, s().retentionProblems[problem()] ?? problem())}</Notice>
          )}
        </Show>
      )}
    </Index>
  );
}

function StorageFacts(props: { readonly storage: TopicStorage }): JSX.Element {
  const { monitor } = useCluster();
  const size = (bytes: number | null, fallback: string): string => (bytes === null ? fallback : f().bytes(bytes));
  return (
    <dl class="facts">
      <Fact label={s().storedSize}>{size(props.storage.bytes, s().countingSize)}</Fact>
      <Fact label={s().keptSize}>{f().bytes(props.storage.keptBytes)}</Fact>
      <Fact label={s().oldestMessage}>
        {props.storage.oldestStoredAt ? f().moment(props.storage.oldestStoredAt.getTime(), monitor.now()) : "–"}
      </Fact>
      <Fact label={s().retention}>{describeRetention(props.storage)}</Fact>
      <Fact label={s().logLimit}>{size(props.storage.maxLogBytes, "–")}</Fact>
      <Fact label={s().heldBy}>
        <UserText text={props.storage.holds.join(", ") || "–"} />
      </Fact>
    </dl>
  );
}

function describeRetention({ retentionMs, retentionBytes, retentionSource }: TopicStorage): string {
  const age = retentionMs === null ? "" : s().retentionAge(retentionMs / HOUR_MS);
  const size = retentionBytes === null ? "" : f().bytes(retentionBytes);
  const limits = age && size ? s().eitherLimit(age, size) : age || size || s().forever;
  return retentionSource === "topic" ? limits : s().brokerDefault(limits);
}
