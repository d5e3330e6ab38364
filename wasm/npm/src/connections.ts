// The connections of `skylark-mq/admin`. Concurrent requests to one server share a connection, and are matched to their
// responses by the `opaque` header field.
//
// Invariants: a request that changes state is sent at most once, and an idle connection does not keep a process alive.

import { ConnectionError, errorFrom, TimeoutError } from "./errors.js";

/** A WebSocket, a MessagePort, or one of this package's connections for Node. */
interface Link {
  binaryType?: string;
  onopen?: (() => void) | null;
  onmessage?: ((event: { data?: unknown }) => void) | null;
  onclose?: ((event: { reason?: string }) => void) | null;
  onerror?: ((event: { message?: string }) => void) | null;
  send?(bytes: ArrayBuffer): void;
  postMessage?(bytes: ArrayBuffer): void;
  unref?(): void;
  close(): void;
}

interface Header {
  opaque: number;
  flag: number;
}

interface PendingRequest {
  readonly resolve: (frame: Uint8Array) => void;
  readonly reject: (error: Error) => void;
  readonly timer: ReturnType<typeof setTimeout>;
  /** The last time at which data arrived that the response may be queued behind. */
  progressAt: number;
}

interface Runtime {
  readonly process?: { readonly versions?: { readonly node?: string } };
}

/** The time after which an unused connection is closed, in milliseconds. */
const IDLE_MS = 6000;
/** Twice the largest frame that servers send by default. */
const MAX_FRAME_BYTES = 32 << 20;
const RESPONSE_FLAG = 1;
/**
 * The codes of requests that can safely be repeated: pulls and queries of messages, and reads of routes, topics, offsets,
 * groups and broker statistics.
 */
const READ_CODES = new Set([11, 12, 21, 28, 29, 32, 105, 106, 201, 202, 203, 206, 208, 300, 351]);
const NOT_ROCKETMQ = "the server does not speak the RocketMQ protocol";

/** Keeps one connection per server. */
export class ConnectionPool {
  readonly #connections = new Map<string, Connection>();
  readonly #dial: (address: string) => object;
  readonly #timeout: number;

  /** `timeout` is the time for which a request may make no progress, in milliseconds. */
  constructor(dial: (address: string) => object, timeout: number) {
    this.#dial = dial;
    this.#timeout = timeout;
  }

  /** Sends a request frame with a JSON header, and resolves with the response frame. */
  async exchange(address: string, frame: Uint8Array): Promise<Uint8Array> {
    const connection = this.#connect(address);
    const isReused = connection.hasResponded;
    try {
      return await connection.exchange(frame);
    } catch (error) {
      // The server may have closed the connection just before the request, for example in a restart.
      if (!(isReused && error instanceof ConnectionError && READ_CODES.has(requestHeader(frame).code))) throw error;
      return this.#connect(address).exchange(frame);
    }
  }

  #connect(address: string): Connection {
    let connection = this.#connections.get(address);
    if (connection === undefined) {
      connection = new Connection(this.#dial(address), this.#timeout, () => this.#connections.delete(address));
      this.#connections.set(address, connection);
    }
    return connection;
  }
}

/** Sends one request on a new link, and then closes the link. */
export function exchangeOnce(link: object, frame: Uint8Array, timeout: number): Promise<Uint8Array> {
  const connection = new Connection(link, timeout, () => undefined);
  const response = connection.exchange(frame);
  connection.retire();
  return response;
}

class Connection {
  /** Whether a response has arrived on this connection. */
  hasResponded = false;
  readonly #link: Link;
  readonly #timeout: number;
  readonly #pending = new Map<number, PendingRequest>();
  /** Undefined once the connection takes no new requests. */
  #onRetire: (() => void) | undefined;
  /** The requests that wait for the link to open, by ID. Undefined once it is open. */
  #unsent: Map<number, ArrayBuffer> | undefined = new Map();
  #lastId = 0;
  #idleTimer: ReturnType<typeof setTimeout> | undefined;
  #isClosed = false;
  /** The length prefix of the incoming frame, and then the whole frame. */
  #frame = new Uint8Array(4);
  #filled = 0;

  constructor(link: Link | object, timeout: number, onRetire: () => void) {
    this.#link = link as Link;
    this.#timeout = timeout;
    this.#onRetire = onRetire;
    let errorMessage: string | undefined;
    this.#link.binaryType = "arraybuffer";
    this.#link.onopen = () => this.#flush();
    this.#link.onmessage = ({ data }) => this.#receive(data);
    this.#link.onclose = ({ reason }) => this.#close(reason || errorMessage);
    this.#link.onerror = ({ message }) => {
      // A close event may follow, and only that has the server's reason.
      errorMessage ||= message;
      setTimeout(() => this.#close(errorMessage));
    };
    // The timers of pending requests keep the process alive instead.
    this.#link.unref?.();
  }

  exchange(frame: Uint8Array): Promise<Uint8Array> {
    clearTimeout(this.#idleTimer);
    const id = ++this.#lastId;
    return new Promise((resolve, reject) => {
      const bytes = withOpaque(frame, id);
      const timer = setTimeout(() => this.#checkTimeout(id), this.#timeout);
      this.#pending.set(id, { resolve, reject, timer, progressAt: Number.NEGATIVE_INFINITY });
      if (this.#unsent === undefined) this.#send(bytes);
      else this.#unsent.set(id, bytes);
    });
  }

  /** Takes no new requests, and closes the link when the pending ones have completed. */
  retire(): void {
    this.#onRetire?.();
    this.#onRetire = undefined;
  }

  #send(bytes: ArrayBuffer): void {
    try {
      if (this.#link.send === undefined) this.#link.postMessage?.(bytes);
      else this.#link.send(bytes);
    } catch (error) {
      this.#close(String(error));
    }
  }

  #flush(): void {
    const unsent = this.#unsent?.values() ?? [];
    this.#unsent = undefined;
    for (const bytes of unsent) this.#send(bytes);
  }

  #receive(data: unknown): void {
    // A MessagePort delivers null when its peer listens, and a string when its peer is gone.
    if (data === null) this.#flush();
    else if (isBinary(data)) this.#read(ArrayBuffer.isView(data) ? data : new Uint8Array(data));
    else this.#close(typeof data === "string" ? data : undefined);
  }

  #read(data: Uint8Array): void {
    for (let at = 0; at < data.length && !this.#isClosed;) {
      const part = data.subarray(at, at + this.#frame.length - this.#filled);
      this.#frame.set(part, this.#filled);
      this.#filled += part.length;
      at += part.length;
      if (this.#filled === this.#frame.length) this.#advance();
    }
    if (this.#filled > 0) this.#noteProgress(0);
  }

  /** Handles a complete length prefix or frame. */
  #advance(): void {
    const frame = this.#frame;
    if (frame.length > 4) {
      [this.#frame, this.#filled] = [new Uint8Array(4), 0];
      this.#dispatch(frame);
      return;
    }
    const length = new DataView(frame.buffer).getUint32(0);
    if (length < 4 || length > MAX_FRAME_BYTES) {
      this.#close(NOT_ROCKETMQ);
      return;
    }
    this.#frame = new Uint8Array(4 + length);
    this.#frame.set(frame);
  }

  #dispatch(frame: Uint8Array): void {
    let header: Header;
    try {
      header = responseHeader(frame);
    } catch {
      this.#close(NOT_ROCKETMQ);
      return;
    }
    if ((header.flag & RESPONSE_FLAG) === 0) return;
    this.hasResponded = true;
    this.#noteProgress(header.opaque);
    this.#take(header.opaque)?.resolve(frame);
  }

  /** Extends the time limit of the requests that were sent after request `id`. */
  #noteProgress(id: number): void {
    const now = performance.now();
    for (const [pendingId, request] of this.#pending) {
      if (pendingId > id) request.progressAt = now;
    }
  }

  #checkTimeout(id: number): void {
    const request = this.#pending.get(id);
    if (request === undefined) return;
    const left = request.progressAt + this.#timeout - performance.now();
    if (left > 0) {
      this.#pending.set(id, { ...request, timer: setTimeout(() => this.#checkTimeout(id), left) });
      return;
    }
    // The peer may have vanished without closing the connection.
    this.retire();
    const message = `request timed out after ${this.#timeout} ms`;
    this.#take(id)?.reject(new TimeoutError(message, 10002, "ACCESS_BROKER_TIMEOUT", true));
  }

  /** Removes and returns a pending request. */
  #take(id: number): PendingRequest | undefined {
    const request = this.#pending.get(id);
    if (request === undefined) return undefined;
    clearTimeout(request.timer);
    this.#pending.delete(id);
    this.#unsent?.delete(id);
    if (this.#pending.size === 0) this.#closeWhenIdle();
    return request;
  }

  #closeWhenIdle(): void {
    if (this.#onRetire === undefined) {
      this.#close();
      return;
    }
    // Outside browsers, a link without `unref` would keep the process alive. It stays open only for the next request of
    // the same operation.
    const canLinger = this.#link.unref !== undefined || (globalThis as Runtime).process?.versions?.node === undefined;
    this.#idleTimer = setTimeout(() => this.#close(), canLinger ? IDLE_MS : 0);
    if (canLinger) (this.#idleTimer as { unref?(): void }).unref?.();
  }

  #close(reason?: string): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.retire();
    clearTimeout(this.#idleTimer);
    const message = reason || "the connection closed before the response arrived";
    const error = errorFrom({ kind: "connection", code: 10001, codeName: "CONNECT_BROKER", message, retryable: true });
    for (const id of this.#pending.keys()) this.#take(id)?.reject(error);
    this.#link.onopen = null;
    this.#link.onclose = null;
    this.#link.onmessage = null;
    // A WebSocket that is closed while it connects reports an error.
    this.#link.onerror = () => undefined;
    this.#link.close();
  }
}

/** Avoids `instanceof`, which is false for a buffer of another realm. */
function isBinary(data: unknown): data is ArrayBuffer | Uint8Array {
  return typeof (data as { byteLength?: unknown } | undefined)?.byteLength === "number";
}

/** Splits a frame: its length, a serialization type in one byte, the header's length in three, the header, the body. */
function split(frame: Uint8Array): { header: Uint8Array; body: Uint8Array } {
  const end = 8 + (new DataView(frame.buffer, frame.byteOffset).getUint32(4) & 0xff_ffff);
  return { header: frame.subarray(8, end), body: frame.subarray(end) };
}

function responseHeader(frame: Uint8Array): Header {
  const { header } = split(frame);
  if (frame[4] === 0) {
    const { opaque, flag } = JSON.parse(new TextDecoder().decode(header)) as Header;
    return { opaque, flag };
  }
  // A server can be configured to respond with RocketMQ's binary header.
  const view = new DataView(header.buffer, header.byteOffset, header.length);
  return { opaque: view.getInt32(5), flag: view.getInt32(9) };
}

function requestHeader(frame: Uint8Array): { code: number } {
  return JSON.parse(new TextDecoder().decode(split(frame).header)) as { code: number };
}

function withOpaque(frame: Uint8Array, opaque: number): ArrayBuffer {
  const { body } = split(frame);
  const text = new TextEncoder().encode(JSON.stringify({ ...requestHeader(frame), opaque }));
  const result = new Uint8Array(8 + text.length + body.length);
  const view = new DataView(result.buffer);
  view.setUint32(0, result.length - 4);
  view.setUint32(4, text.length);
  result.set(text, 8);
  result.set(body, 8 + text.length);
  return result.buffer;
}
