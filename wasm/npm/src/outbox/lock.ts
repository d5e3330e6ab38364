// Elects the tab that sends an outbox's messages, with a Web Lock. An outbox in a file needs no election.

import { watchSuspension } from "../page-lifecycle.js";

/** The delay before a tab that gave up the lock requests it again, in ms. */
const REQUEUE_DELAY_MS = 1000;

export interface Lock {
  readonly isHeld: boolean;
  steal(): void;
  resign(): void;
  close(): void;
}

export class SenderLock implements Lock {
  readonly #name: string;
  readonly #onChange: (isHeld: boolean) => void;
  readonly #unwatch: () => void;
  /** Aborting it withdraws the current request, or releases the lock if the request was granted. */
  #request: AbortController | undefined;
  #requeueTimer: ReturnType<typeof setTimeout> | undefined;
  #isHeld = false;

  /** Requests the lock. `onChange` is called when this tab acquires or loses it. */
  constructor(name: string, onChange: (isHeld: boolean) => void) {
    this.#name = name;
    this.#onChange = onChange;
    this.#unwatch = watchSuspension((isSuspended) => (isSuspended ? this.#release() : this.#acquire(false)));
    this.#acquire(false);
  }

  get isHeld(): boolean {
    return this.#isHeld;
  }

  /** Takes the lock from a holder that no longer responds. */
  steal(): void {
    // A tab that is suspended, closed or waiting to requeue has no request.
    if (this.#request !== undefined) this.#acquire(true);
  }

  /** Lets another tab have the lock, and requests it again later. */
  resign(): void {
    if (this.#request === undefined) return;
    this.#release();
    this.#requeueTimer = setTimeout(() => this.#acquire(false), REQUEUE_DELAY_MS);
  }

  close(): void {
    this.#unwatch();
    this.#release();
  }

  #acquire(steal: boolean): void {
    this.#release();
    const request = new AbortController();
    const { signal } = request;
    this.#request = request;
    const hold = async (): Promise<void> => {
      if (signal.aborted) return;
      const released = new Promise((resolve) => signal.addEventListener("abort", resolve));
      this.#setHeld(true);
      await released;
    };
    // The request also rejects when another tab steals the lock.
    navigator.locks.request(this.#name, steal ? { steal } : { signal }, hold).catch(() => {
      if (!signal.aborted) this.resign();
    });
  }

  #release(): void {
    clearTimeout(this.#requeueTimer);
    this.#request?.abort();
    this.#request = undefined;
    this.#setHeld(false);
  }

  #setHeld(isHeld: boolean): void {
    if (this.#isHeld === isHeld) return;
    this.#isHeld = isHeld;
    this.#onChange(isHeld);
  }
}

/** The lock of a client that has its store to itself. Resigning restarts the sender after a delay. */
export class SoleLock implements Lock {
  isHeld = false;
  readonly #onChange: (isHeld: boolean) => void;
  #timer: ReturnType<typeof setTimeout>;

  constructor(onChange: (isHeld: boolean) => void) {
    this.#onChange = onChange;
    this.#timer = setTimeout(() => this.#setHeld(true));
  }

  steal(): void {
    // No other client can hold the lock.
  }

  resign(): void {
    if (!this.isHeld) return;
    this.#setHeld(false);
    this.#timer = setTimeout(() => this.#setHeld(true), REQUEUE_DELAY_MS);
  }

  close(): void {
    clearTimeout(this.#timer);
    this.#setHeld(false);
  }

  #setHeld(isHeld: boolean): void {
    this.isHeld = isHeld;
    this.#onChange(isHeld);
  }
}
