// One topic: its figures, rate chart, tabs and actions.

import Layers from "lucide-solid/icons/layers";
import Pencil from "lucide-solid/icons/pencil";
import Send from "lucide-solid/icons/send";
import Trash from "lucide-solid/icons/trash";
import type { TopicDescription } from "skylark-mq/admin";
import { createMemo, type JSX, Match, Show, Switch } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import { countLiteTopics, hasLiteType } from "../../data/lite-topics.ts";
import type { TopicSummary } from "../../data/monitor/index.ts";
import { poll } from "../../data/poll.ts";
import { route, topicRoute, updateRoute } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { ActionButton } from "../../ui/action.tsx";
import { Chart } from "../../ui/chart.tsx";
import { Badge, EmptyState, ErrorNotice, escapeControls, Loading, Stat } from "../../ui/display.tsx";
import { markers } from "../../ui/events.ts";
import { Card, Page, Tabs } from "../../ui/page.tsx";
import { PartialNotice } from "../../ui/partial.tsx";
import { chartRange, RangePicker } from "../../ui/range.tsx";
import { Sparkline } from "../../ui/sparkline.tsx";
import { common } from "../../ui/strings.ts";
import { MapLink } from "../map/link.tsx";
import { MessageBrowser } from "../messages/browser.tsx";
import { DeleteDialog } from "./delete.tsx";
import { EditDialog } from "./edit.tsx";
import { countMessages, describePerm } from "./form.tsx";
import { LiteTab } from "./lite.tsx";
import { RetentionNotices, StorageTab } from "./storage.tsx";
import { s } from "./strings.ts";
import { GroupsTab, QueuesTab, SettingsTab } from "./tabs.tsx";

const TABS = ["messages", "lite", "queues", "groups", "storage", "settings"] as const;

export function TopicPage(props: { readonly topic: string }): JSX.Element {
  const { session, monitor } = useCluster();
  const { topic } = props;
  const polled = poll(
    session,
    () => topic,
    ({ operator }, name, signal) => operator.describeTopic(name, { signal }),
  );
  const summary = createMemo(() => monitor.topics().find(({ name }) => name === topic));
  const isMissing = createMemo(() => polled.value()?.brokers.length === 0 && polled.value()?.failures.length === 0);
  const description = (): TopicDescription | null => (isMissing() ? null : polled.value());
  // Dialogs and the live tail keep their state while the topic's brokers are unregistered, as during a restart.
  const lastKnown = createMemo<TopicDescription | null>((last) => description() ?? last, null);
  const liteTopics = countLiteTopics(session, topic);
  const isLite = createMemo(() => hasLiteType(lastKnown()));
  const tab = createMemo(() => TABS.find((id) => id === route().tab) ?? "messages");
  const open = (action: string) => (): void => updateRoute({ action });
  const close = open("");
  const refresh = (): void => {
    polled.refresh();
    monitor.refresh();
  };
  const restrictions = (): string =>
    [...new Set(description()?.brokers.map(({ settings }) => settings.perm & 6))]
      .filter((perm) => perm !== 6)
      .map(describePerm)
      .join(", ");
  const badges = (
    <>
      {summary()?.isSystem && <Badge>{s().system}</Badge>}
      {isLite() && <Badge>LITE</Badge>}
      {restrictions() && <Badge tone="warn">{restrictions()}</Badge>}
    </>
  );
  const actions = (
    <Show when={!isMissing()}>
      <ActionButton needs={NEEDS.send(topic)} class="primary" data-testid="send" onClick={open("send")}>
        <Send size={15} /> {s().send}
      </ActionButton>
      <MapLink topic={topic} />
      <ActionButton needs={NEEDS.saveTopic(topic)} data-testid="edit" onClick={open("edit")}>
        <Pencil size={15} /> {s().edit}
      </ActionButton>
      <ActionButton needs={NEEDS.deleteTopic(topic)} class="danger" data-testid="delete" onClick={open("delete")}>
        <Trash size={15} /> {s().delete}
      </ActionButton>
    </Show>
  );
  const missing = (): JSX.Element => (
    <Card>
      <EmptyState
        icon={<Layers />}
        title={s().notFound(escapeControls(topic))}
        actions={
          <ActionButton needs={NEEDS.saveTopic(topic)} class="primary" onClick={open("create")}>
            {s().create}
          </ActionButton>
        }
      />
    </Card>
  );
  const counts = (id: string): string | undefined => {
    if (id === "lite") return liteTopics() === null ? undefined : f().count(liteTopics() ?? 0);
    return id === "queues" || id === "groups" ? description()?.[id].length.toString() : undefined;
  };
  const tabs = createMemo(() => TABS.filter((id) => id !== "lite" || tab() === id || isLite() || liteTopics()));
  return (
    <Page
      title={escapeControls(topic)}
      parent={{ label: s().title, to: { place: "topics" } }}
      badges={badges}
      actions={actions}
    >
      <ErrorNotice error={polled.error()} />
      <Show when={!isMissing() || summary() || (route().tail === "on" && lastKnown())} fallback={missing()}>
        <ErrorNotice error={isMissing() && !summary() ? s().notFound(escapeControls(topic)) : ""} />
        <RetentionNotices description={description()} />
        <Figures topic={topic} summary={summary()} description={description()} />
        <Tabs
          base={topicRoute(topic)}
          tabs={tabs().map((id) => ({ id, label: s().tabs[id], count: counts(id) }))}
          current={tab()}
        />
        <Show when={tab() !== "messages"} fallback={<MessageBrowser topic={topic} />}>
          <PartialNotice result={description()} />
          <Show when={description()} fallback={polled.error() === "" && <Loading />}>
            {(current) => (
              <Switch fallback={<SettingsTab topic={topic} description={current()} />}>
                <Match when={tab() === "lite"}>
                  <LiteTab topic={topic} />
                </Match>
                <Match when={tab() === "queues"}>
                  <QueuesTab topic={topic} description={current()} />
                </Match>
                <Match when={tab() === "storage"}>
                  <StorageTab description={current()} />
                </Match>
                <Match when={tab() === "groups"}>
                  <GroupsTab topic={topic} description={current()} />
                </Match>
              </Switch>
            )}
          </Show>
        </Show>
      </Show>
      <Show when={lastKnown()}>
        <Switch>
          <Match when={route().action === "edit"}>
            <EditDialog
              topic={topic}
              description={lastKnown() as TopicDescription}
              onChanged={refresh}
              onClose={close}
            />
          </Match>
          <Match when={route().action === "delete"}>
            <DeleteDialog
              topic={topic}
              description={lastKnown() as TopicDescription}
              isSystem={summary()?.isSystem ?? false}
              onClose={close}
            />
          </Match>
        </Switch>
      </Show>
    </Page>
  );
}

function Figures(props: {
  readonly topic: string;
  readonly summary: TopicSummary | undefined;
  readonly description: TopicDescription | null;
}): JSX.Element {
  const { monitor } = useCluster();
  const times = createMemo(() => monitor.history().times(chartRange()));
  // A description that lacks a broker would undercount.
  const complete = (): TopicDescription | null => (props.description?.failures.length === 0 ? props.description : null);
  const queues = (): TopicDescription["queues"] | undefined => complete()?.queues;
  const count = (value: number | null | undefined): string => (typeof value === "number" ? f().count(value) : "–");
  const lastStored = (): number =>
    props.description?.queues.reduce((last, { lastStoredAt }) => Math.max(last, lastStoredAt?.getTime() ?? 0), 0) ?? 0;
  const groups = (): TopicSummary["groups"] => props.summary?.groups ?? [];
  const isLagging = (): boolean =>
    groups().some((at) => at.lag > 0 && monitor.groups()?.find(({ group }) => group === at.group)?.diagnosis.isLagging);
  return (
    <div class="topic-figures">
      <div class="stats">
        <Stat
          label={s().messages}
          value={count(queues() ? countMessages(queues() ?? []) : props.summary?.messages)}
          testid="stat-messages"
        >
          {lastStored() > 0 && s().last(f().moment(lastStored(), monitor.now()))}
        </Stat>
        <Stat label={s().messagesIn} value={f().rate(props.summary?.rate ?? null)} unit={common().perSecond}>
          <Sparkline color="in" values={monitor.recent(`in:${props.topic}`)} />
        </Stat>
        <Stat
          label={s().queues}
          value={count(queues()?.length ?? props.summary?.queues)}
          to={topicRoute(props.topic, "queues")}
          testid="stat-queues"
        >
          {complete() && s().onBrokers(complete()?.brokers.length ?? 0)}
        </Stat>
        <Stat
          label={common().lag}
          value={count(groups().length === 0 ? null : groups().reduce((sum, { lag }) => sum + lag, 0))}
          tone={isLagging() ? "warn" : "neutral"}
          to={topicRoute(props.topic, "groups")}
        >
          {monitor.groups() && s().inGroups(groups().length)}
        </Stat>
      </div>
      {/* Brokers record no rates for system topics. */}
      <Show when={!props.summary?.isSystem}>
        <Card title={s().throughput} actions={<RangePicker />}>
          <Chart
            times={times()}
            series={[
              { label: s().messagesIn, color: "in", values: monitor.history().values(`in:${props.topic}`, times()) },
            ]}
            format={(value) => `${f().rate(value)} ${common().perSecond}`}
            markers={markers(monitor.events(), "")}
            height={140}
            testid="topic-rate"
          />
        </Card>
      </Show>
    </div>
  );
}
