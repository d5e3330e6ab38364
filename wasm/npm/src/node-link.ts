// A connection of Node that looks like a WebSocket to the module.

import { withTlsRemedy } from "./tls-errors.js";

/** What is used of a socket of `node:net`. */
export interface Socket {
  readonly connecting: boolean;
  readonly writable: boolean;
  readonly writableLength: number;
  on(event: "connect" | "close", listener: () => void): void;
  on(event: "data", listener: (data: Uint8Array) => void): void;
  on(event: "error", listener: (error: NodeError) => void): void;
  write(data: Uint8Array): void;
  /** Sends what was written, and that nothing follows. */
  end(then: () => void): void;
  setNoDelay(on: boolean): void;
  setTimeout(ms: number, then: () => void): void;
  destroy(): void;
  unref(): void;
}

/** An error of Node. One that stands for several attempts has a code, but no message. */
export interface NodeError {
  readonly message: string;
  readonly code?: string;
}

/** How long the client waits for the server to close the connection too, ms. */
const END_MS = 3000;

/** Loads a module of Node. The name is passed as an argument because bundlers for browsers would look for a module that is named here. */
export async function builtin<T>(name: `node:${string}`): Promise<T> {
  const { process } = globalThis as { process?: { getBuiltinModule?(name: string): unknown } };
  // `import()` fails in a program that Node runs as a single script, as `vm.Script` does.
  return (process?.getBuiltinModule?.(name) ?? (await import(/* @vite-ignore */ /* webpackIgnore: true */ name))) as T;
}

export abstract class NodeLink extends EventTarget {
  binaryType = "arraybuffer";
  onopen: ((event: object) => void) | null = null;
  onmessage: ((event: object) => void) | null = null;
  onclose: ((event: object) => void) | null = null;
  onerror: ((event: object) => void) | null = null;

  /** The caller does not use the buffer afterwards. */
  abstract send(bytes: ArrayBuffer): void;
  abstract close(): void;
  /** Lets the process exit while the connection is open. */
  abstract unref(): void;

  protected opened(): void {
    this.onopen?.({});
    this.dispatchEvent(new Event("open"));
  }

  protected came(data: Uint8Array): void {
    this.onmessage?.({ data: new Uint8Array(data.buffer, data.byteOffset, data.length) });
  }

  protected failed(error: NodeError): void {
    this.onerror?.({ message: withTlsRemedy(error) });
  }

  protected closed(reason = ""): void {
    this.onclose?.({ reason });
    this.dispatchEvent(Object.assign(new Event("close"), { reason }));
  }

  /**
   * Ends a connection once everything is written. Until the server closes it too, incoming data is still read: closing a socket with unread
   * data resets the connection, and the server may then discard requests that it has not read.
   */
  protected end(socket: Socket): void {
    socket.end(() => socket.setTimeout(END_MS, () => socket.destroy()));
  }
}
