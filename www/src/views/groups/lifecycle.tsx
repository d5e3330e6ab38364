// The dialogs that create and delete a consumer group.

import { createSignal, type JSX, Show } from "solid-js";
import { NEEDS } from "../../data/acl.ts";
import { useCluster } from "../../data/context.ts";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { poll } from "../../data/poll.ts";
import { queueId } from "../../data/queue-owners.ts";
import { groupRoute, navigate, route } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { command } from "../../ui/cli-words.ts";
import { formatTotal } from "../../ui/diagnosis.ts";
import { FormDialog } from "../../ui/dialog.tsx";
import { Fact, Notice } from "../../ui/display.tsx";
import { Field } from "../../ui/form.tsx";
import { requireComplete, requireCompletePlan } from "../../ui/partial.tsx";
import { common } from "../../ui/strings.ts";
import { toast } from "../../ui/toast.tsx";
import { s } from "./strings.ts";

/** A group's retry topic adds "%RETRY%" to its name, and a topic name has at most 127 characters. */
const GROUP_NAME = /^[%|\w-]{1,120}$/;

export function CreateGroup(props: { readonly onClose: () => void }): JSX.Element {
  const { session, monitor } = useCluster();
  const [typed, setTyped] = createSignal("");
  const name = (): string => typed().trim();
  const create = async (signal: AbortSignal): Promise<false> => {
    const group = name();
    if (!GROUP_NAME.test(group)) throw new Error(s().nameRule);
    const { operator } = await session.commands();
    const plan = await operator.planGroup(group, {}, { create: true, signal });
    requireCompletePlan(plan);
    if (plan.brokers.every(({ before }) => before !== null)) throw new Error(s().exists(group));
    requireComplete(await operator.applyGroup(plan).finally(monitor.refresh));
    toast(s().created(group));
    if (signal.aborted) return false;
    // Closing first keeps the dialog out of the browser's history.
    props.onClose();
    navigate(groupRoute(group, "settings"));
    return false;
  };
  return (
    <FormDialog
      needs={NEEDS.saveGroup()}
      title={s().create}
      submitLabel={s().createSubmit}
      cli={name() === "" ? [] : [command("group create", name())]}
      onSubmit={create}
      onClose={props.onClose}
    >
      <Field
        label={s().name}
        hint={s().nameRule}
        error={name() !== "" && !GROUP_NAME.test(name()) ? s().nameRule : undefined}
      >
        {(control) => (
          <input
            {...control}
            autocomplete="off"
            spellcheck={false}
            data-testid="name"
            onInput={(event) => setTyped(event.currentTarget.value)}
          />
        )}
      </Field>
      <p class="muted">{s().createText}</p>
    </FormDialog>
  );
}

export function DeleteGroup(props: { readonly group: GroupSummary; readonly onClose: () => void }): JSX.Element {
  const { session, monitor } = useCluster();
  const name = props.group.group;
  // The monitor counts neither resent dead letters nor the retries in a queue in which the group has no offset yet.
  const stored = poll(
    session,
    () => name,
    async ({ operator }, _name, signal) => {
      const [{ groups }, retryTopic] = await Promise.all([
        operator.countDeadLetters({ signal }),
        operator.describeTopic(`%RETRY%${name}`, { signal }),
      ]);
      return { deadLetters: groups.find(({ group }) => group === name)?.total ?? 0, retryQueues: retryTopic.queues };
    },
  );
  const lagIn = (isRetry: boolean): number =>
    props.group.queues.reduce(
      (sum, { queue, lag }) => sum + (queue.topic.startsWith("%RETRY%") === isRetry ? lag : 0),
      0,
    );
  const retries = (): number => {
    const tracked = new Set(props.group.queues.map(({ queue }) => queueId(queue)));
    const untracked = stored.value()?.retryQueues.filter(({ queue }) => !tracked.has(queueId(queue))) ?? [];
    return untracked.reduce((sum, { minOffset, maxOffset }) => sum + maxOffset - minOffset, lagIn(true));
  };
  const isInUse = (): boolean => props.group.members.length > 0;
  const remove = async (): Promise<void> => {
    const { operator } = await session.commands();
    requireComplete(await operator.deleteGroup(name).finally(monitor.refresh));
    toast(s().deleted(name));
    if (route().place === "groups" && route().item === name) navigate({ place: "groups" });
  };
  return (
    <FormDialog
      title={s().deleteTitle(name)}
      submitLabel={s().delete}
      danger
      disabled={isInUse()}
      confirmName={name}
      cli={[command("group delete", name)]}
      onSubmit={remove}
      onClose={props.onClose}
    >
      <Show when={isInUse()}>
        <Notice tone="warn" testid="in-use">
          {s().inUse(props.group.members.length)}
        </Notice>
      </Show>
      <p>{s().deleteText}</p>
      <dl class="facts group-consequence" data-testid="consequence">
        <Fact label={s().queueOffsets}>{f().count(props.group.queues.length)}</Fact>
        <Fact label={s().pendingRetries}>
          {formatTotal(Math.max(props.group.diagnosis.retrying ?? 0, retries()), props.group.diagnosis.isPartial)}
        </Fact>
        <Fact label={common().deadLetters}>
          {formatTotal(stored.value()?.deadLetters ?? props.group.deadLetters, props.group.diagnosis.isPartial)}
        </Fact>
      </dl>
      <Show when={lagIn(false) > 0}>
        <p>{s().deleteLag(lagIn(false))}</p>
      </Show>
    </FormDialog>
  );
}
