// Starts the sends of one producer in the order of the calls, although some need an asynchronous step first, such as
// compression or the lookup of a topic's queues.

export class SendOrder {
  /** Resolves when every queued send has started. Undefined if none is queued, so a new send may start at once. */
  pending: Promise<void> | undefined;

  /** Calls `start` when `prepared` has resolved and all earlier sends have started. */
  async enqueue<P, T>(prepared: P | Promise<P>, start: (prepared: P) => Promise<T>): Promise<T> {
    // The wrapper object keeps the next send from waiting for this send's result.
    const { result } = await this.exclusive(prepared, async (value) => ({ result: start(value) }));
    return result;
  }

  /** Like `enqueue`, but later sends wait until the promise from `run` has settled. */
  async exclusive<P, T>(prepared: P | Promise<P>, run: (prepared: P) => Promise<T>): Promise<T> {
    const previous = this.pending;
    let release!: () => void;
    const own = new Promise<void>((resolve) => {
      release = resolve;
    });
    this.pending = own;
    try {
      // A failed step must also wait for its predecessor, or the next send would overtake that one.
      await Promise.allSettled([prepared, previous]);
      return await run(await prepared);
    } finally {
      if (this.pending === own) this.pending = undefined;
      release();
    }
  }
}
