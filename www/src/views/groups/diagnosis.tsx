// A group's verdict, with its latest errors and the remedies for a blocking message.

import type { GroupDiagnosis, MessagePosition } from "skylark-mq/admin";
import { createSignal, type JSX, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import { messageRoute } from "../../data/message-route.ts";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { href } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { sentences } from "../../i18n/strings.ts";
import { ActionButton } from "../../ui/action.tsx";
import { describeCause, describeTrend } from "../../ui/diagnosis.ts";
import { Notice, type Tone, UserText } from "../../ui/display.tsx";
import { Card } from "../../ui/page.tsx";
import { type Column, DataTable } from "../../ui/table.tsx";
import { SkipMessage } from "./remedies.tsx";
import { describeReason, s } from "./strings.ts";

function toneOf({ cause, isLagging, recent }: GroupDiagnosis): Tone {
  if (cause === "failing" || cause === "blocked") return "bad";
  if (isLagging || cause === "disabled" || cause === "unknown") return "warn";
  return cause === "retrying" || cause === "unused" || recent === null ? "info" : "good";
}

export function Diagnosis(props: { readonly group: GroupSummary }): JSX.Element {
  const { monitor } = useCluster();
  const diagnosis = (): GroupDiagnosis => props.group.diagnosis;
  const [skipping, setSkipping] = createSignal<MessagePosition>();
  const details = (): string => {
    const { cause, lagChange, recent, unusedTopics } = diagnosis();
    return sentences(
      cause === "failing" && describeCause(diagnosis()),
      describeTrend(diagnosis(), props.group.waitingSince, monitor.now()),
      cause === "catchingUp" &&
        lagChange !== null &&
        s().catchUp(f().span(((props.group.lag ?? 0) / -lagChange) * 60_000)),
      recent === null && s().failuresUnknown,
      unusedTopics.length > 0 && s().unusedTopics(unusedTopics.join(", ")),
    );
  };
  const actions = (
    <Show when={diagnosis().head}>
      {(head) => (
        <>
          <a class="button small" href={href(messageRoute(head()))}>
            {s().viewNext}
          </a>
          <ActionButton
            needs={NEEDS.moveOffsets(props.group.group)}
            class="small"
            data-testid="skip"
            onClick={() => setSkipping(head())}
          >
            {s().skip}
          </ActionButton>
        </>
      )}
    </Show>
  );
  const columns: readonly Column<GroupDiagnosis["errors"][number]>[] = [
    {
      id: "time",
      header: () => s().deadAt,
      class: "group-time",
      cell: (row) => <>{f().moment(row().failedAt.getTime(), monitor.now())}</>,
    },
    {
      id: "error",
      header: () => s().error,
      class: "name",
      cell: (row) => <UserText text={describeReason(row().cause, row().text)} />,
    },
    {
      id: "consumer",
      header: () => s().consumer,
      class: "name mono",
      optional: true,
      cell: (row) => <UserText text={row().consumer} />,
    },
  ];
  // The figures change at each poll, so screen readers must not announce them.
  return (
    <>
      <Notice
        tone={toneOf(diagnosis())}
        title={diagnosis().cause === "failing" ? s().failing : describeCause(diagnosis())}
        actions={actions}
        testid="diagnosis"
      >
        <span aria-live="off">{details()}</span>
      </Notice>
      <Show when={diagnosis().errors.length > 0 && (diagnosis().recent?.failures || diagnosis().retrying)}>
        <Card title={s().latestErrors} flush testid="errors">
          <DataTable
            label={s().error}
            columns={columns}
            rows={diagnosis().errors}
            id={({ cause, text }) => cause + text}
          />
        </Card>
      </Show>
      <Show when={skipping()} keyed>
        {(position) => <SkipMessage group={props.group.group} position={position} onClose={() => setSkipping()} />}
      </Show>
    </>
  );
}
