// Connections within one thread. They replace MessageChannel, which Cloudflare Workers implement without transfer lists.

import { nextTask } from "../next-task.js";

/** `null` opens a connection, and a string closes it with a reason. See wasm/src/link.rs. */
export type PortMessage = ArrayBuffer | Uint8Array | string | null;

/** The part of a MessagePort that the wasm modules use. */
export abstract class PortLike {
  onmessage: ((event: { data: PortMessage }) => void) | null = null;

  abstract postMessage(data: PortMessage): void;
  abstract close(): void;

  /** Does nothing. The modules listen for a `close` event, but these ports always close with a message. */
  addEventListener(): void {}
  removeEventListener(): void {}
}

/** Returns two connected ports. Messages are not copied, so the sender must not change them. */
export function openChannel(): [PortLike, PortLike] {
  const [near, far] = [new ChannelPort(), new ChannelPort()];
  [near.peer, far.peer] = [far, near];
  return [near, far];
}

class ChannelPort extends PortLike {
  /** Undefined once this port is closed. */
  peer: ChannelPort | undefined;
  #inbox: PortMessage[] = [];

  override postMessage(data: PortMessage): void {
    const { peer } = this;
    // Deliver in a task, not a microtask, so that a busy connection cannot starve timers and sockets.
    if (peer !== undefined && peer.#inbox.push(data) === 1) nextTask(() => peer.#deliver());
  }

  override close(): void {
    this.peer = undefined;
  }

  #deliver(): void {
    for (const data of this.#inbox.splice(0)) {
      if (this.peer !== undefined) this.onmessage?.({ data });
    }
  }
}
