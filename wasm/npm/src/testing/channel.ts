// Connections whose messages are tasks of a virtual clock, so that a test broker knows when none is in flight.

import { PortLike, type PortMessage } from "../server/channel.js";

type Post = (task: () => void) => void;

/** A replacement for `MessageChannel`. */
export class Channel {
  readonly port1: ChannelPort;
  readonly port2: ChannelPort;

  constructor(post: Post) {
    [this.port1, this.port2] = [new ChannelPort(post), new ChannelPort(post)];
    [this.port1.peer, this.port2.peer] = [this.port2, this.port1];
  }
}

class ChannelPort extends PortLike {
  /** Undefined once this port is closed. */
  peer: ChannelPort | undefined;
  readonly #post: Post;

  constructor(post: Post) {
    super();
    this.#post = post;
  }

  override postMessage(data: PortMessage): void {
    const { peer } = this;
    if (peer !== undefined) this.#post(() => peer.onmessage?.({ data }));
  }

  override close(): void {
    // The admin module closes its ports without a final message.
    this.postMessage("closed");
    this.peer = undefined;
  }
}
