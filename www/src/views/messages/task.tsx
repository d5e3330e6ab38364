// A read that reports partial results and can be canceled.

import type { Client } from "skylark-mq";
import { type Accessor, createEffect, createMemo, createSignal, type JSX, on, onCleanup, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { describe } from "../../data/session.ts";
import { common } from "../../ui/strings.ts";
import { s } from "./strings.ts";
import { restoreOnBack } from "./table.tsx";

type State = "running" | "done" | "canceled" | "failed";

export interface Task<T> {
  /** The latest partial or complete result. A restarted task keeps it until it has a new one. */
  readonly value: Accessor<T | null>;
  readonly state: Accessor<State>;
  readonly error: Accessor<string>;
  cancel(): void;
  restart(): void;
}

/** Runs `read` at the start, whenever `key` or `revision` changes, and after a reconnection that interrupted it. */
export function createTask<T>(
  key: Accessor<string>,
  revision: Accessor<unknown>,
  read: (client: Client, report: (value: T) => void, signal: AbortSignal) => Promise<void>,
): Task<T> {
  const { session, monitor } = useCluster();
  const currentKey = createMemo(key);
  const saved = restoreOnBack(currentKey, (): { value: T | null; state: State } => ({
    value: value(),
    state: state() === "done" ? "done" : "canceled",
  }));
  const [value, setValue] = createSignal<T | null>(saved?.value ?? null);
  const [state, setState] = createSignal<State>(saved?.state ?? "running");
  const [error, setError] = createSignal("");
  let stop = new AbortController();
  /** Whether `value` belongs to an earlier run. */
  let isStale = false;
  const end = (outcome: State): void => {
    if (isStale) setValue(null);
    setState(outcome);
  };
  onCleanup(() => stop.abort());
  const start = async (): Promise<void> => {
    stop.abort();
    stop = new AbortController();
    const [{ signal }, client] = [stop, session.client()];
    setState("running");
    setError("");
    isStale = true;
    const report = (next: T): void => {
      if (signal.aborted) return;
      isStale = false;
      setValue(() => next);
    };
    if (client === null) return;
    try {
      await read(client, report, signal);
      if (!signal.aborted) end("done");
    } catch (failure) {
      if (signal.aborted) return;
      setError(describe(failure));
      end("failed");
    }
  };
  createEffect(on([currentKey, createMemo(revision)], () => void start(), { defer: true }));
  createEffect(on(session.client, () => void (["running", "failed"].includes(state()) && start())));
  // A read that failed during an election succeeds on the new leader.
  createEffect(
    on(
      createMemo(() =>
        monitor
          .nodes()
          .map(({ id, state }) => id + state)
          .join(),
      ),
      () => void (state() === "failed" && start()),
    ),
  );
  const cancel = (): void => {
    stop.abort();
    end("canceled");
  };
  return { value, state, error, cancel, restart: start };
}

/** Shows a task's summary, with a progress bar and a Cancel button while it runs. */
export function TaskStatus(props: {
  readonly task: Task<unknown>;
  /** The completed fraction, or undefined if the task is too short to need a progress bar. */
  readonly progress: number | undefined;
  readonly summary: string;
}): JSX.Element {
  return (
    <>
      <span role="status" data-testid="list-status" data-state={props.task.state()}>
        {props.task.state() === "canceled" && `${s().canceled} `}
        {props.summary}
      </span>
      <Show when={props.task.state() === "running" && props.progress !== undefined}>
        <progress aria-label={s().progress} value={props.progress ?? 0} />
        <button type="button" class="small" data-testid="cancel" onClick={props.task.cancel}>
          {common().cancel}
        </button>
      </Show>
    </>
  );
}
