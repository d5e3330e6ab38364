// The dialogs that skip a blocking message, remove a group's offsets in a topic, and dismiss dead letters.

import type { GroupQueue, MessagePosition } from "skylark-mq/admin";
import { createSignal, For, type JSX, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import { positionId } from "../../data/message-route.ts";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { poll } from "../../data/poll.ts";
import { ActionButton } from "../../ui/action.tsx";
import { command, option } from "../../ui/cli-words.ts";
import { FormDialog } from "../../ui/dialog.tsx";
import { ErrorNotice, UserText } from "../../ui/display.tsx";
import { Field } from "../../ui/form.tsx";
import { requireComplete } from "../../ui/partial.tsx";
import { common } from "../../ui/strings.ts";
import { toast } from "../../ui/toast.tsx";
import { BodyPreview } from "../messages/preview.tsx";
import { type SelectionProps, selectionFlags } from "./resend.tsx";
import { s } from "./strings.ts";

const REREAD_MS = 60_000;

export function SkipMessage(props: {
  readonly group: string;
  readonly position: MessagePosition;
  readonly onClose: () => void;
}): JSX.Element {
  const { session, monitor } = useCluster();
  const {
    group,
    position: { queue, offset },
  } = props;
  const message = poll(
    session,
    () => group,
    ({ operator }, _, signal) => operator.getMessage({ queue, offset }, { signal }),
    REREAD_MS,
  );
  const next = poll(
    session,
    () => group,
    ({ operator }, _, signal) => operator.nextPosition(group, queue, { signal }),
    REREAD_MS,
  );
  const skip = async (): Promise<void> => {
    await (await session.commands()).operator.skipMessage(group, { queue, offset }).finally(monitor.refresh);
    toast(s().skipped);
  };
  const flags = [
    option("--topic", queue.topic),
    option("--broker", queue.broker),
    "--queue",
    queue.id,
    "--offset",
    offset,
  ];
  return (
    <FormDialog
      title={s().skipTitle}
      submitLabel={s().skip}
      danger
      cli={[command("group skip", group, flags)]}
      onSubmit={skip}
      onClose={props.onClose}
    >
      <p data-testid="consequence">{s().skipText(positionId({ queue, offset }), group)}</p>
      <Show when={next.value()?.repeats}>{(count) => <p data-testid="repeats">{s().skipRepeats(count())}</p>}</Show>
      <ErrorNotice error={message.error()} />
      <Show when={message.value()}>
        {(found) => (
          <p class="group-preview">
            <b>
              <UserText text={found().keys.join(" ")} />
            </b>{" "}
            <BodyPreview message={found()} />
          </p>
        )}
      </Show>
    </FormDialog>
  );
}

/** Offers to remove the offsets in a topic that no connected consumer subscribes to. */
export function Unsubscribe(props: { readonly group: GroupSummary }): JSX.Element {
  const { session, monitor } = useCluster();
  const name = props.group.group;
  const candidates = (): readonly string[] =>
    props.group.topics.filter((one) => !Object.hasOwn(props.group.subscriptions, one));
  const [topic, setTopic] = createSignal("");
  const queues = (): readonly GroupQueue[] =>
    props.group.queues.filter(({ queue }) => queue.topic === topic() || queue.topic.endsWith(`%${name}_${topic()}`));
  const remove = async (): Promise<void> => {
    requireComplete(await (await session.commands()).operator.unsubscribeGroup(name, topic()).finally(monitor.refresh));
    toast(s().offsetsRemoved);
  };
  return (
    <>
      <Show when={candidates()[0]}>
        {(first) => (
          <ActionButton
            needs={NEEDS.deleteGroup(name)}
            class="small"
            data-testid="unsubscribe"
            onClick={() => setTopic(props.group.diagnosis.unusedTopics[0] ?? first())}
          >
            {s().removeOffsets}
          </ActionButton>
        )}
      </Show>
      <Show when={topic()}>
        <FormDialog
          title={s().removeOffsets}
          submitLabel={s().remove}
          danger
          cli={[command("group unsubscribe", name, option("--topic", topic()))]}
          onSubmit={remove}
          onClose={() => setTopic("")}
        >
          <Field label={common().topic}>
            {(control) => (
              <select {...control} onChange={(event) => setTopic(event.currentTarget.value)}>
                <For each={candidates()}>{(one) => <option selected={one === topic()}>{one}</option>}</For>
              </select>
            )}
          </Field>
          <p data-testid="consequence">
            {s().removeText(
              queues().length,
              queues().reduce((sum, { lag }) => sum + lag, 0),
            )}
          </p>
        </FormDialog>
      </Show>
    </>
  );
}

export function Dismiss(props: SelectionProps): JSX.Element {
  const { session } = useCluster();
  const { selection, onSettled } = props;
  const name = props.group.group;
  const dismiss = async (): Promise<void> => {
    const result = await (await session.commands()).operator.dismissDeadLetters(name, selection).finally(onSettled);
    requireComplete(result);
    toast(s().dismissedAll(result.dismissed));
  };
  return (
    <FormDialog
      title={s().dismissTitle(selection === "pending" ? props.pending : selection.length)}
      submitLabel={s().dismiss}
      danger
      cli={[command("dlq dismiss", name, selectionFlags(selection))]}
      onSubmit={dismiss}
      onClose={props.onClose}
    >
      <p data-testid="consequence">{s().dismissText}</p>
    </FormDialog>
  );
}
