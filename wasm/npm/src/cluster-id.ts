// Identifies the tab cluster behind a port, so that each cluster has its own outbox.

import { TimeoutError } from "./errors.js";
import type { Port } from "./types.js";

/** A message on a client's port. The cluster posts its id to `replyTo`. */
export interface ClusterIdRequest {
  readonly replyTo: MessagePort;
}

export function requestClusterId(port: Port, timeoutMs: number): Promise<string> {
  const { port1, port2 } = new MessageChannel();
  return new Promise<string>((resolve, reject) => {
    const error = new TimeoutError(`no response within ${timeoutMs} ms`, 10002, "ACCESS_BROKER_TIMEOUT", true);
    const timer = setTimeout(() => reject(error), Math.min(timeoutMs, 2 ** 31 - 1));
    port1.onmessage = ({ data }: MessageEvent<string>) => {
      clearTimeout(timer);
      resolve(data);
    };
    (port as MessagePort).postMessage({ replyTo: port2 } satisfies ClusterIdRequest, [port2]);
  }).finally(() => port1.close());
}

/**
 * The id of a running cluster. All tabs share a persistent cluster, so its name identifies it. Several in-memory
 * clusters can have the same name, so each one reserves the lowest free number with a Web Lock. A reloaded page then
 * finds its pending messages again, and unused outboxes do not accumulate.
 */
export class ClusterId {
  readonly isPersistent: boolean;
  readonly #name: string;
  #id: Promise<string> | undefined;
  #release: () => void = () => undefined;
  readonly #released = new Promise<void>((resolve) => {
    this.#release = resolve;
  });

  constructor(name: string, isPersistent: boolean) {
    this.#name = name;
    this.isPersistent = isPersistent;
    if (isPersistent) this.#id = Promise.resolve(`persistent ${name}`);
  }

  async reply({ replyTo }: ClusterIdRequest): Promise<void> {
    this.#id ??= this.#reserve(0);
    replyTo.postMessage(await this.#id);
  }

  /** Frees the number of an in-memory cluster. */
  release(): void {
    this.#release();
  }

  #reserve(number: number): Promise<string> {
    const id = `memory ${number} ${this.#name}`;
    return new Promise((resolve, reject) => {
      const hold = (lock: Lock | null): Promise<void> | undefined => {
        resolve(lock === null ? this.#reserve(number + 1) : id);
        return lock === null ? undefined : this.#released;
      };
      navigator.locks.request(`skylark-cluster ${id}`, { ifAvailable: true }, hold).catch(reject);
    });
  }
}
