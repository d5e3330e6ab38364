// The Lag tab: the diagnosis, the group's figures and charts, and its position in each queue.

import type { GroupQueue, MessagePosition } from "skylark-mq/admin";
import { createMemo, createSignal, type JSX, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import { liteParent } from "../../data/lite-topics.ts";
import { messageRoute } from "../../data/message-route.ts";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { type Polled, poll } from "../../data/poll.ts";
import { type QueueHeads, readQueueHeads } from "../../data/queue-heads.ts";
import { findQueueOwners, MAX_ASKED, queueId } from "../../data/queue-owners.ts";
import { groupRoute, href, navigate, route, topicRoute } from "../../data/route.ts";
import { describe } from "../../data/session.ts";
import { f } from "../../i18n/index.ts";
import { ActionButton } from "../../ui/action.tsx";
import { Chart, type Series } from "../../ui/chart.tsx";
import { command } from "../../ui/cli-words.ts";
import { CliEquivalent } from "../../ui/copy.tsx";
import { formatTotal } from "../../ui/diagnosis.ts";
import { Badge, Notice, Stat, UserText } from "../../ui/display.tsx";
import { markers } from "../../ui/events.ts";
import { Card } from "../../ui/page.tsx";
import { chartRange, RangePicker } from "../../ui/range.tsx";
import { common } from "../../ui/strings.ts";
import { type Column, DataTable } from "../../ui/table.tsx";
import { toast } from "../../ui/toast.tsx";
import { Diagnosis } from "./diagnosis.tsx";
import { LiteLag } from "./lite-lag.tsx";
import { SkipMessage, Unsubscribe } from "./remedies.tsx";

import { s } from "./strings.ts";

const QUEUES_POLL_MS = 5_000;

interface Props {
  readonly group: GroupSummary;
}

/** Returns the topic whose pop retries a retry topic holds, or "" for the group's shared retry topic. */
const popTopic = (retryTopic: string): string =>
  retryTopic.replace(/^%RETRY%(%\d+%)?/, "").slice(`${route().item}_`.length);
const isRetryQueue = ({ queue }: GroupQueue): boolean => queue.topic.startsWith("%RETRY%");

export function Lag(props: Props): JSX.Element {
  const hasOffsets = (): boolean => !props.group.broadcasting && props.group.queues.length > 0;
  const unavailable = (
    <Notice tone="info" testid="diagnosis">
      {props.group.broadcasting ? s().broadcastText : s().noOffsets}
    </Notice>
  );
  return (
    <>
      <Show when={hasOffsets() || props.group.diagnosis.cause !== "none"} fallback={unavailable}>
        <Diagnosis group={props.group} />
      </Show>
      <Show when={hasOffsets()}>
        <Figures group={props.group} />
        <Charts group={props.group} />
        <Show when={liteParent(props.group)} fallback={<Queues group={props.group} />}>
          {(topic) => <LiteLag group={props.group.group} topic={topic()} />}
        </Show>
      </Show>
      <CliEquivalent commands={[command("group describe", props.group.group)]} />
    </>
  );
}

const describeAge = (ms: number | null): string => (ms === null ? "–" : f().span(ms));

function Figures(props: Props): JSX.Element {
  const total = (count: number | null): string => formatTotal(count, props.group.diagnosis.isPartial);
  const delay = (): readonly string[] =>
    /^([\d,]+)\s*(.*)$/.exec(describeAge(props.group.diagnosis.waitingMs || null)) ?? [];
  return (
    <div class="stats">
      <Stat
        label={common().lag}
        value={total(props.group.lag)}
        tone={props.group.diagnosis.isLagging ? "warn" : "neutral"}
        testid="stat-lag"
      />
      <Stat label={s().delay} value={delay()[1] ?? "–"} unit={delay()[2] ?? ""} testid="stat-delay" />
      <Stat label={s().rate} value={f().rate(props.group.rate)} unit={common().perSecond} testid="stat-rate" />
      <Stat
        label={s().pendingRetries}
        value={total(props.group.diagnosis.retrying)}
        tone={props.group.diagnosis.retrying ? "warn" : "neutral"}
        testid="stat-retrying"
      />
      <Stat
        label={common().deadLetters}
        value={total(props.group.deadLetters)}
        tone={props.group.deadLetters ? "warn" : "neutral"}
        to={groupRoute(props.group.group, "dlq")}
      />
    </div>
  );
}

function Charts(props: Props): JSX.Element {
  const { monitor } = useCluster();
  const name = props.group.group;
  const times = createMemo(() => monitor.history().times(chartRange()));
  // The lag chart ends with the current figure, so that its legend agrees with the rest of the view.
  const lagTimes = createMemo(() => [...times(), Math.max(monitor.now(), (times().at(-1) ?? 0) + 1)]);
  const lag = createMemo((): readonly Series[] => {
    const values = [...monitor.history().values(`lag:${name}`, times()), props.group.lag];
    return [{ label: common().lag, color: "lag", values }];
  });
  const rates = createMemo((): readonly Series[] => {
    const byTopic = props.group.topics.map((topic) => monitor.history().values(`in:${topic}`, times()));
    const produced = times().map((_, index) => {
      const known = byTopic.flatMap((values) => values[index] ?? []);
      return known.length === 0 ? null : known.reduce((a, b) => a + b);
    });
    return [
      { label: s().produced, color: "in", values: produced },
      { label: s().committed, color: "out", values: monitor.history().values(`out:${name}`, times()) },
    ];
  });
  const marked = createMemo(() => markers(monitor.events(), name));
  return (
    <div class="columns">
      <Card title={s().lagChart}>
        <Chart times={lagTimes()} series={lag()} format={f().count} markers={marked()} testid="lag-chart" />
      </Card>
      <Card title={s().rateChart} actions={<RangePicker />}>
        <Chart
          times={times()}
          series={rates()}
          format={(value) => `${f().rate(value)} ${common().perSecond}`}
          markers={marked()}
          testid="rate-chart"
        />
      </Card>
    </div>
  );
}

function Queues(props: Props): JSX.Element {
  const { session, monitor } = useCluster();
  const name = props.group.group;
  const assignment = poll(
    session,
    () => props.group.members.map(({ clientId }) => clientId).join("\n") || null,
    (commands, clientIds) => findQueueOwners(commands, name, clientIds.split("\n")),
    QUEUES_POLL_MS,
  );
  const owner = ({ queue }: GroupQueue): string | undefined => assignment.value()?.owners.get(queueId(queue));
  const heads: Polled<QueueHeads> = poll(
    session,
    () => name,
    ({ operator }, _, signal) => readQueueHeads(operator, props.group.queues, heads.value(), signal),
    QUEUES_POLL_MS,
  );
  const age = ({ queue, lag }: GroupQueue): number | null => {
    const head = heads.value()?.get(queueId(queue));
    const [since, oldest] = [props.group.waitingSince, props.group.diagnosis.waitingMs];
    if (lag === 0 || !head || !oldest) return null;
    // A head can be outdated, but no queue's message is older than the group's oldest.
    const readAt = since === null ? monitor.now() : since + oldest;
    return Math.max(0, Math.min(readAt - head.storedAt, oldest));
  };
  const [skipping, setSkipping] = createSignal<MessagePosition>();
  // The offset of a pop group's row is not that of its first unacknowledged message.
  const withNext = async ({ queue }: GroupQueue, use: (position: MessagePosition) => void): Promise<void> => {
    try {
      use(await (await session.commands()).operator.nextPosition(name, queue));
    } catch (error) {
      toast(describe(error), "warn");
    }
  };
  const largest = createMemo(() => props.group.queues.reduce((max, { lag }) => Math.max(max, lag), 1));
  const count = (id: "offset" | "maxOffset" | "inFlight"): Column<GroupQueue> => ({
    id,
    header: () => s()[id],
    numeric: true,
    optional: true,
    sort: (row) => row[id],
    cell: (row) => (
      <Show when={id === "offset" && row().lag > 0} fallback={f().count(row()[id])}>
        <ActionButton
          needs={NEEDS.moveOffsets(name)}
          class="link group-skip"
          onClick={() => withNext(row(), setSkipping)}
        >
          {s().skip}
        </ActionButton>
        <button
          type="button"
          class="link"
          title={s().viewNext}
          onClick={() => withNext(row(), (next) => navigate(messageRoute(next)))}
        >
          {f().count(row().offset)}
        </button>
      </Show>
    ),
  });
  const columns: readonly Column<GroupQueue>[] = [
    {
      id: "topic",
      header: () => common().topic,
      class: "name",
      sort: ({ queue }) => queue.topic,
      cell: (row) => (
        <a href={href(topicRoute(row().queue.topic))} title={row().queue.topic}>
          {isRetryQueue(row()) ? (
            <Badge>
              {s().retryQueue} {popTopic(row().queue.topic)}
            </Badge>
          ) : (
            row().queue.topic
          )}
        </a>
      ),
    },
    {
      id: "queue",
      header: () => s().queue,
      class: "nowrap",
      sort: ({ queue }) => `${queue.broker} ${queue.id}`,
      cell: (row) => <UserText text={`${row().queue.broker} / ${row().queue.id}`} />,
    },
    count("offset"),
    count("maxOffset"),
    count("inFlight"),
    {
      id: "lag",
      header: () => common().lag,
      numeric: true,
      sort: ({ lag }) => lag,
      cell: (row) => (
        <span class="with-sparkline group-lag">
          <span class="group-lag-bar">
            <i style={{ width: `${(100 * row().lag) / largest()}%` }} />
          </span>
          <span>{f().count(row().lag)}</span>
        </span>
      ),
    },
    {
      id: "age",
      header: () => s().delay,
      numeric: true,
      optional: true,
      sort: age,
      cell: (row) => <>{describeAge(age(row()))}</>,
    },
    {
      id: "owner",
      header: () => s().consumer,
      class: "name mono",
      sort: owner,
      cell: (row) => <UserText text={owner(row()) ?? "–"} />,
    },
  ];
  const note = (): string => {
    const unanswered = assignment.value()?.unanswered ?? 0;
    const limited = props.group.members.length > MAX_ASKED && s().ownersLimited(MAX_ASKED);
    return [unanswered > 0 && s().ownersMissing(unanswered), limited].filter(Boolean).join(" ");
  };
  return (
    <Card title={s().queues} actions={<Unsubscribe group={props.group} />} flush testid="queues">
      <DataTable
        label={s().queueTable}
        columns={columns}
        rows={props.group.queues}
        id={({ queue }) => queueId(queue)}
      />
      <Show when={skipping()} keyed>
        {(position) => <SkipMessage group={name} position={position} onClose={() => setSkipping()} />}
      </Show>
      <Show when={note()}>
        <p class="table-foot">{note()}</p>
      </Show>
    </Card>
  );
}
