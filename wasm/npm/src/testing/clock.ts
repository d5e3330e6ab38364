// The virtual clock of one test broker, with the timers and tasks of its wasm modules.

interface Timer {
  readonly at: number;
  readonly callback: () => void;
}

export class VirtualClock {
  /** The monotonic time, in ms. */
  elapsed = 0;
  /** Each state machine has at most one timer, so a linear search is fast enough. */
  readonly #timers = new Set<Timer>();
  readonly #tasks: (() => void)[] = [];
  #origin: number;
  readonly #onWork: () => void;

  /** `origin` is a Unix time in ms. `onWork` must schedule a call of `runDue`. */
  constructor(origin: number, onWork: () => void) {
    this.#origin = origin;
    this.#onWork = onWork;
  }

  /** Replacements for the globals through which a wasm module reads the time and schedules work. */
  readonly globals = {
    Date: { now: (): number => this.#origin + this.elapsed },
    performance: { now: (): number => this.elapsed },
    setTimeout: (callback: () => void, delay: number): object => {
      const timer = { at: this.elapsed + delay, callback };
      this.#timers.add(timer);
      this.#onWork();
      return timer;
    },
    clearTimeout: (timer: object): void => void this.#timers.delete(timer as Timer),
    queueMicrotask: (task: () => void): void => this.post(task),
  };

  /** Queues a task that takes no virtual time. */
  post(task: () => void): void {
    this.#tasks.push(task);
    this.#onWork();
  }

  /** Runs the queued tasks, or else one timer that is due. Returns false if there was nothing to run. */
  runDue(): boolean {
    if (this.#tasks.length > 0) {
      for (const task of this.#tasks.splice(0)) task();
      return true;
    }
    for (const timer of this.#timers) {
      if (timer.at > this.elapsed) continue;
      this.#timers.delete(timer);
      timer.callback();
      return true;
    }
    return false;
  }

  /** Moves only the wall clock, as when a computer sleeps. */
  skip(ms: number): void {
    this.#origin += ms;
  }

  /** Moves to the next timer's deadline or to `limit`, whichever is earlier. Returns false if `limit` has been reached. */
  tick(limit: number): boolean {
    if (this.elapsed >= limit) return false;
    let next = limit;
    for (const { at } of this.#timers) next = Math.min(next, at);
    this.elapsed = next;
    return true;
  }
}
