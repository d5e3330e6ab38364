// Runs an async task while a component is mounted, and renders the state that the task publishes.
//
// Invariant: a render sees only the state of the task for its own dependencies, and a task sees only the props of such
// renders. Resetting the state in an effect would be too late, because one render would show the previous user's data.

import { useEffect, useInsertionEffect, useMemo, useState } from "react";

export interface Task<State, Props> {
  /** Aborts when the component unmounts or a dependency changes. */
  readonly signal: AbortSignal;
  /** Returns the props of the last committed render that had this task's dependencies. */
  props(): Props;
  /** Does nothing after `signal` has aborted. */
  publish(state: State): void;
}

/** Returns the task's last state, or undefined if it has published none. `run` must not reject. */
export function useTask<State, Props>(
  run: (task: Task<State, Props>) => Promise<void>,
  props: Props,
  dependencies: readonly unknown[],
): State | undefined {
  // biome-ignore lint/correctness/useExhaustiveDependencies: The caller decides which changes restart the task.
  const scope = useMemo(() => ({ run, props }), dependencies);
  const [published, setPublished] = useState<{ scope: object; state: State }>();

  // This runs before all other effects, so a child's effect that calls `refreshToken` uses the current token function.
  useInsertionEffect(() => {
    scope.props = props;
  });
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    const publish = (state: State): void => {
      if (!signal.aborted) setPublished({ scope, state });
    };
    // StrictMode cancels its first effect synchronously. The delay keeps that effect from fetching a token.
    queueMicrotask(() => signal.aborted || scope.run({ signal, publish, props: () => scope.props }));
    return () => {
      controller.abort();
      setPublished(undefined);
    };
  }, [scope]);

  return published?.scope === scope ? published.state : undefined;
}
