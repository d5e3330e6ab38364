// A message's lifecycle as the brokers know it, and the trace that clients reported.

import type { Message } from "skylark-mq";
import type { MessageOutcome, TraceRecord } from "skylark-mq/admin";
import { createMemo, Index, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import type { MessageSummary } from "../../data/message-list.ts";
import { deadLetterRoute } from "../../data/message-route.ts";
import { infoNumber } from "../../data/monitor/brokers.ts";
import { poll } from "../../data/poll.ts";
import { groupRoute, href } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { option } from "../../ui/cli-words.ts";
import { CliEquivalent } from "../../ui/copy.tsx";
import { Badge, ErrorNotice, Loading, type Tone, UserText } from "../../ui/display.tsx";
import { Card } from "../../ui/page.tsx";
import { PartialNotice } from "../../ui/partial.tsx";
import { type Column, DataTable } from "../../ui/table.tsx";
import { s } from "./strings.ts";

const POLL_MS = 3_000;
const TONES: Readonly<Record<MessageOutcome["status"], Tone>> = {
  waiting: "neutral",
  inFlight: "neutral",
  passed: "neutral",
  beforeStart: "neutral",
  filtered: "neutral",
  failed: "warn",
  deadLettered: "bad",
  unknown: "neutral",
};

interface Step {
  readonly text: string;
  readonly tone: Tone;
  readonly at?: Date | null;
  readonly note?: string;
  readonly error?: string | null;
  readonly group?: string;
  readonly history?: readonly { readonly text: string; readonly at: Date }[];
}

const FIRST_STATUSES: readonly MessageOutcome["status"][] = ["deadLettered", "failed", "passed"];

/** Returns each group's current state, failures first. Its earlier attempts are part of that step. */
function groupSteps(outcomes: readonly MessageOutcome[]): Step[] {
  const rank = ({ status }: MessageOutcome): number => [...FIRST_STATUSES, status].indexOf(status);
  return outcomes
    .toSorted((a, b) => rank(a) - rank(b))
    .map(({ group, status, ahead, nextAttemptAt, error, retries, deadLetteredAt }): Step => {
      const isDead = status === "deadLettered";
      const earlier = [
        ...retries.map((at, index) => ({ at, text: s().retry(index + 1) })),
        ...(deadLetteredAt && !isDead ? [{ at: deadLetteredAt, text: s().outcomes.deadLettered }] : []),
      ];
      return {
        group,
        error,
        text: s().outcomes[status],
        tone: TONES[status],
        at: isDead ? deadLetteredAt : null,
        note: nextAttemptAt ? s().nextAttempt(f().dateTime(nextAttemptAt)) : ahead > 0 ? s().ahead(ahead) : "",
        history: earlier.sort((a, b) => a.at.getTime() - b.at.getTime()),
      };
    });
}

export function Journey(props: { readonly message: Message | MessageSummary }): JSX.Element {
  const { session, monitor } = useCluster();
  const { queue, messageId, offsetMessageId, bornAt, bornHost, storedAt } = props.message;
  const outcomes = poll(
    session,
    () => messageId,
    ({ operator }, _, signal) => operator.messageOutcomes(props.message, { signal }),
    POLL_MS,
  );
  const logPosition = Number.parseInt(offsetMessageId.slice(-16), 16);
  const replicaSteps = (): Step[] =>
    monitor
      .nodes()
      .filter(({ name, role }) => name === queue.broker && role !== "master" && role !== "leader")
      .map(({ address, info }) => {
        const logEnd = infoNumber(info, "commitLogMaxOffset");
        if (logEnd === null) return { text: s().replicaUnknown(address), tone: "warn" };
        if (logEnd > logPosition) return { text: s().replicated(address), tone: "good" };
        return { text: s().notReplicated(address), tone: "warn" };
      });
  const steps = createMemo((): Step[] => [
    { text: s().born(bornHost), tone: "good", at: bornAt },
    { text: s().storedOn(queue.broker, queue.id), tone: "good", at: storedAt },
    ...replicaSteps(),
    ...groupSteps(outcomes.value()?.groups ?? []),
  ]);
  return (
    <Card title={s().journey}>
      <ol class="journey" data-testid="journey">
        <Index each={steps()}>
          {(step) => (
            <li class={step().tone}>
              <span>
                <Show when={step().group}>
                  {(group) => (
                    <>
                      <a href={href(step().tone === "bad" ? deadLetterRoute(group(), messageId) : groupRoute(group()))}>
                        {group()}
                      </a>
                      {" · "}
                    </>
                  )}
                </Show>
                {step().text}
              </span>
              <small>
                <Show when={step().at} fallback={step().note}>
                  {(at) => <>{f().dateTime(at())}</>}
                </Show>
              </small>
              <Show when={step().error}>
                {(error) => (
                  <small>
                    <UserText text={error()} />
                  </small>
                )}
              </Show>
              <Show when={step().history?.length}>
                {(count) => (
                  <details>
                    <summary>{s().history(count())}</summary>
                    <Index each={step().history}>
                      {(event) => (
                        <p>
                          {event().text} <small>{f().dateTime(event().at)}</small>
                        </p>
                      )}
                    </Index>
                  </details>
                )}
              </Show>
            </li>
          )}
        </Index>
      </ol>
      <Show when={outcomes.value()} fallback={outcomes.error() === "" && <Loading />}>
        {(result) => (
          <Show when={result().groups.length + result().failures.length === 0}>
            <p class="muted">{s().noGroups}</p>
          </Show>
        )}
      </Show>
      <Show when={outcomes.value()?.groups.some(({ status }) => status === "passed")}>
        <p class="muted journey-note">{s().passedText}</p>
      </Show>
      <ErrorNotice error={outcomes.error()} />
      <PartialNotice result={outcomes.value()} />
    </Card>
  );
}

export function Trace(props: { readonly messageId: string }): JSX.Element {
  const trace = poll(
    useCluster().session,
    () => props.messageId,
    ({ operator }, messageId, signal) => operator.traceMessage(messageId, { signal }),
    POLL_MS,
  );
  type Row = TraceRecord & { readonly id: string };
  const rows = (): Row[] => trace.value()?.records.map((record, index) => ({ ...record, id: `trace-${index}` })) ?? [];
  const columns: Column<Row>[] = [
    { id: "time", header: () => s().time, cell: (row) => <>{f().time(row().at)}</> },
    { id: "event", header: () => s().event, class: "nowrap", cell: (row) => <>{s().traceEvents[row().type]}</> },
    { id: "group", header: () => s().group, class: "name", cell: (row) => <UserText text={row().group} /> },
    { id: "client", header: () => s().client, class: "mono", optional: true, cell: (row) => <>{row().clientHost}</> },
    {
      id: "result",
      header: () => s().result,
      cell: (row) => (
        <Show when={row().success !== undefined} fallback={<UserText text={row().transactionState ?? ""} />}>
          <Badge tone={row().success ? "good" : "bad"}>{row().success ? s().succeeded : s().failed}</Badge>
        </Show>
      ),
    },
    {
      id: "duration",
      header: () => s().duration,
      numeric: true,
      optional: true,
      cell: (row) => <>{row().duration !== undefined && `${f().count(row().duration ?? 0)} ms`}</>,
    },
  ];
  return (
    <Card title={s().trace} flush testid="trace">
      <DataTable
        label={`${s().trace}: ${props.messageId}`}
        columns={columns}
        rows={rows()}
        id={({ id }) => id}
        empty=""
      />
      <div class="card-body trace-foot">
        <ErrorNotice error={trace.error()} />
        <PartialNotice result={trace.value()} />
        <Show when={rows().length > 0} fallback={trace.value() && <p class="muted">{s().noTrace}</p>}>
          <CliEquivalent commands={[["query", "RMQ_SYS_TRACE_TOPIC", option("--key", props.messageId)]]} />
        </Show>
      </div>
    </Card>
  );
}
