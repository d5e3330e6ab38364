// Shares one listener among all operations that wait for the same AbortSignal. Node warns about a memory leak when a
// signal has more than 10 listeners.

const callbacksBySignal = new WeakMap<AbortSignal, Set<() => void>>();

/** Calls `callback` when `signal` aborts. Returns a function that unregisters the callback. */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
  let callbacks = callbacksBySignal.get(signal);
  if (callbacks === undefined) {
    callbacks = new Set();
    callbacksBySignal.set(signal, callbacks);
  }
  if (callbacks.size === 0) signal.addEventListener("abort", dispatch);
  callbacks.add(callback);
  return () => {
    if (callbacks.delete(callback) && callbacks.size === 0) signal.removeEventListener("abort", dispatch);
  };
}

function dispatch(this: AbortSignal): void {
  const callbacks = callbacksBySignal.get(this);
  for (const callback of callbacks ?? []) callback();
  callbacks?.clear();
  this.removeEventListener("abort", dispatch);
}
