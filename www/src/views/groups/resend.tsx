// The dialog that confirms a resend of dead letters and shows its progress.

import type { MessagePosition } from "skylark-mq/admin";
import { createSignal, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { BRIDGE_GROUP_PREFIX } from "../../data/monitor/bridges.ts";
import type { GroupSummary } from "../../data/monitor/index.ts";
import { describeFailures } from "../../data/session.ts";
import type { Word } from "../../data/shell.ts";
import { f } from "../../i18n/index.ts";
import { command, option } from "../../ui/cli-words.ts";
import { FormDialog } from "../../ui/dialog.tsx";
import { Notice } from "../../ui/display.tsx";
import { toast } from "../../ui/toast.tsx";
import { filterFlags } from "./dead-letter-filters.tsx";
import { isDisabled } from "./status.tsx";
import { s } from "./strings.ts";

/** A dead letter without its body, which a selection must not keep in memory. A filter's match has only its position. */
export interface Selected extends MessagePosition {
  readonly messageId?: string;
  readonly resent?: boolean;
  readonly dismissed?: boolean;
}

export interface SelectionProps {
  readonly group: GroupSummary;
  readonly selection: "pending" | readonly Selected[];
  /** The number of pending dead letters. */
  readonly pending: number;
  /** Called when the action has ended, even if it failed or was canceled. */
  readonly onSettled: () => void;
  readonly onClose: () => void;
}

/** Returns the options with which the CLI selects the same dead letters. */
export function selectionFlags(selection: SelectionProps["selection"]): Word {
  if (selection === "pending") return "--all";
  return selection[0]?.messageId
    ? option("--id", selection.map(({ messageId }) => messageId).join(","))
    : filterFlags();
}

export function Resend(props: SelectionProps): JSX.Element {
  const { session } = useCluster();
  const { selection, onSettled } = props;
  const name = props.group.group;
  const [progress, setProgress] = createSignal<{ readonly resent: number; readonly selected: number }>();
  /** Set once a part of the selection has been resent. Submitting it again would duplicate that part. */
  const [isSpent, setSpent] = createSignal(false);
  const [isInterrupted, setInterrupted] = createSignal(false);
  const count = (): number => progress()?.selected ?? (selection === "pending" ? props.pending : selection.length);
  const repeated = selection === "pending" ? 0 : selection.filter(({ resent }) => resent).length;
  const isHandled = selection !== "pending" && selection.some(({ resent, dismissed }) => resent || dismissed);
  const flags = [selectionFlags(selection), isHandled && "--include-resent"];
  const resend = async (signal: AbortSignal): Promise<void> => {
    setProgress({ resent: 0, selected: count() });
    try {
      const { operator } = await session.commands();
      const onProgress = (resent: number, selected: number): void => void setProgress({ resent, selected });
      const result = await operator.resendDeadLetters(name, selection, { signal, onProgress });
      const { resent, selected } = result;
      if (resent === selected && result.failures.length === 0) return toast(s().resentAll(resent, name));
      if (signal.aborted) return toast(s().resendCanceled(resent, selected), "warn");
      setProgress({ resent, selected });
      throw new Error(`${s().resentSome(resent, selected)} ${describeFailures(result) || s().expired}`);
    } catch (error) {
      if ((progress()?.resent ?? 0) > 0) setInterrupted(true);
      setSpent(selection !== "pending" && (progress()?.resent ?? 0) > 0);
      throw error;
    } finally {
      setProgress();
      onSettled();
    }
  };
  return (
    <FormDialog
      title={s().resendTitle(count())}
      submitLabel={s().resend}
      disabled={count() === 0 || isSpent()}
      cli={[command("dlq resend", name, flags)]}
      onSubmit={resend}
      onClose={props.onClose}
    >
      <p data-testid="consequence">
        {name.startsWith(BRIDGE_GROUP_PREFIX) ? s().resendBridged : s().resendText(count(), name)}
      </p>
      <Show when={repeated > 0}>
        <Notice tone="warn">{s().resendRepeated(repeated)}</Notice>
      </Show>
      <Show
        when={!name.startsWith(BRIDGE_GROUP_PREFIX) && (props.group.members.length === 0 || isDisabled(props.group))}
      >
        <Notice tone="info">{s().resendWaits}</Notice>
      </Show>
      <Show when={isInterrupted() && !isSpent()}>
        <Notice tone="info">{s().continueHere}</Notice>
      </Show>
      <Show when={isSpent()}>
        <Notice tone="info">{s().selectAgain}</Notice>
      </Show>
      <Show when={progress()}>
        {(now) => (
          <label class="field" data-testid="progress">
            <progress max={Math.max(1, now().selected)} value={now().resent} />
            <small>{s().progress(f().count(now().resent), f().count(now().selected))}</small>
          </label>
        )}
      </Show>
    </FormDialog>
  );
}
