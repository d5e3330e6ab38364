// A demo cluster of several nodes runs in one tab, and stops when another tab starts it. This lock lets that tab ask first.

/** A page that is being reloaded releases its lock within this time. */
const GRACE_MS = 500;

/**
 * Resolves when this tab holds the lock on a deployment, which it keeps until `signal` aborts. If another tab holds the
 * lock, `onHeld` receives a function that takes it away.
 */
export function lockDemo(mode: string, signal: AbortSignal, onHeld: (takeOver: () => void) => void): Promise<void> {
  const name = `skylark.demo ${mode}`;
  const released = new Promise((resolve) => signal.addEventListener("abort", resolve));
  const queued = new AbortController();
  return new Promise((resolve, reject) => {
    const hold = (): Promise<unknown> => {
      clearTimeout(timer);
      resolve();
      return released;
    };
    // A request rejects when it is canceled, and when another tab takes its lock.
    const request = (options: LockOptions): unknown =>
      navigator.locks.request(name, options, hold).catch(() => undefined);
    const takeOver = (): void => {
      queued.abort();
      request({ steal: true });
    };
    const timer = setTimeout(() => onHeld(takeOver), GRACE_MS);
    request({ signal: queued.signal });
    void released.then(() => {
      clearTimeout(timer);
      queued.abort();
      reject(signal.reason);
    });
  });
}
