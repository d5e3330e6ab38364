// A consumer's hold on the messages of one queue.
//
// When the consumer loses the queue, the lease ends: the signals of its messages abort, and their acks are ignored. A
// late ack could otherwise acknowledge a second delivery of the same message that is still in progress.

import type { Receiver } from "./message.js";
import type { Message, QueueRef } from "./types.js";

/** The consumer that a lease reports to. */
export interface Lessee {
  done(queue: number, offset: number): void;
  again(queue: number, offset: number, delay: number | undefined, error: string, isInvalid: boolean): void;
  suspend(queue: number, offset: number, delay: number): void;
  readonly isLiteMember: boolean;
  reply(message: Message, body: Uint8Array | string): Promise<void>;
}

export class Lease implements Receiver {
  readonly queue: QueueRef;
  readonly #lessee: Lessee;
  /** The controllers of the unsettled messages whose signal the application has read. */
  readonly #controllers = new Set<AbortController>();
  #endedBy: Error | undefined;

  constructor(lessee: Lessee, queue: QueueRef) {
    this.#lessee = lessee;
    this.queue = queue;
  }

  get isEnded(): boolean {
    return this.#endedBy !== undefined;
  }

  done(queue: number, offset: number): void {
    if (this.#endedBy === undefined) this.#lessee.done(queue, offset);
  }

  again(queue: number, offset: number, delay: number | undefined, error: string, isInvalid: boolean): void {
    if (this.#endedBy === undefined) this.#lessee.again(queue, offset, delay, error, isInvalid);
  }

  get canSuspend(): boolean {
    return this.#lessee.isLiteMember;
  }

  suspend(queue: number, offset: number, delay: number): void {
    if (this.#endedBy === undefined) this.#lessee.suspend(queue, offset, delay);
  }

  reply(message: Message, body: Uint8Array | string): Promise<void> {
    return this.#lessee.reply(message, body);
  }

  watch(controller: AbortController): void {
    if (this.#endedBy === undefined) this.#controllers.add(controller);
    else controller.abort(this.#endedBy);
  }

  unwatch(controller: AbortController): void {
    this.#controllers.delete(controller);
  }

  end(reason: Error): void {
    this.#endedBy ??= reason;
    for (const controller of this.#controllers) controller.abort(reason);
    this.#controllers.clear();
  }
}
