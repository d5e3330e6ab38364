// Connects accepted WebSockets to the broker's wasm module, and bounds what each socket can hold (SEC-7, SEC-10).
// wasm/src/guard.rs authorizes the requests and limits the input buffers of authenticated sockets.
//
// Invariants:
// - No message passes in either direction after the socket's token has expired.
// - The subject of a socket never changes.

import { TAB_NAMESRV } from "../way.js";
import { PortLike, type PortMessage } from "./channel.js";
import type { ServerSocket, SocketHandler } from "./types.js";

/** The time in which a new socket must present a valid token or signature. */
const AUTHENTICATION_MS = 10_000;
/** Maximum number of bytes that a socket may send before it has a valid token. */
const UNAUTHENTICATED_BYTES = 32 << 10;
/** The same limit on a broker with access keys. A signature can be verified only when its whole frame has arrived. */
const UNVERIFIED_FRAME_BYTES = 17 << 20;
/** The subject of all sockets that sign their requests. No token has an empty subject. */
const SIGNER = "";
const MAX_REFUSED_TOKENS = 8;
/** The age at which a subject's oldest socket, which may be dead, gives way to a new one. */
const REPLACEABLE_MS = 15_000;
/** A socket is closed after this time without traffic. A 1 MiB message takes 170 s to arrive at 50 kbit/s. */
const IDLE_MS = 300_000;
/** Maximum size of an outgoing message. A client sees the progress of a slow download only between messages. */
const MESSAGE_BYTES = 64 << 10;
/** Output waits in the port's queue while the socket buffers this many bytes. */
const HIGH_WATER_BYTES = 256 << 10;
/** The range of the interval at which a full socket is polled. Sockets have no common event for a drained buffer. */
const [MIN_POLL_MS, MAX_POLL_MS] = [2, 250];
/** Minimum interval between the empty messages that tell a client that its upload is making progress. */
const PROGRESS_MS = 500;

/** The limits on all sockets of one broker. */
export interface SocketLimits {
  readonly sockets: number;
  /** Maximum number of sockets without a valid token. A new socket displaces the oldest of them. */
  readonly unauthenticated: number;
  /** Maximum total size of the incomplete requests, in bytes. */
  readonly inputBytes: number;
  /** Maximum total size of the responses that wait for slow sockets, in bytes. */
  readonly outputBytes: number;
}

/** The members that only some runtimes' sockets have. */
interface AnySocket extends ServerSocket {
  binaryType?: string;
  readonly readyState?: number;
  readonly bufferedAmount?: number;
  getBufferedAmount?(): number;
  addEventListener?(type: string, listener: (event: { data?: unknown }) => void): void;
  terminate?(): void;
}

/** The subject of a socket's token, and its expiry in ms since 1970. */
type Identity = { readonly id: string; readonly expiresAt: number };

/** See `Verdict` in wasm/src/guard.rs. */
type Verdict = { readonly refusal?: string; readonly isBusy?: boolean };

/** The open sockets of one broker. */
export class Sockets {
  readonly #maxSubjectSockets: number;
  readonly #limits: SocketLimits;
  readonly #ports = new Set<SocketPort>();
  /** In the order of their arrival. */
  readonly #unauthenticated = new Set<SocketPort>();
  /** Each subject's sockets with their times of admission, oldest first. */
  readonly #subjects = new Map<string, Map<SocketPort, number>>();
  #queuedBytes = 0;

  constructor(maxSubjectSockets: number, limits: SocketLimits) {
    this.#maxSubjectSockets = maxSubjectSockets;
    this.#limits = limits;
  }

  get size(): number {
    return this.#ports.size;
  }

  /** Wraps a new socket, and passes it to `serve` with the address of the server that `url` names. */
  accept(socket: ServerSocket, url: string, serve: (address: string, port: SocketPort) => void): SocketHandler {
    const query = new URLSearchParams(/\?(.*)/.exec(url)?.[1]);
    if (this.#unauthenticated.size >= this.#limits.unauthenticated) {
      const [oldest] = this.#unauthenticated;
      oldest?.terminate("too many sockets are waiting to present a token");
    }
    const port = new SocketPort(socket, this, query.has("gateway"));
    this.#ports.add(port);
    this.#unauthenticated.add(port);
    serve(query.get("to") ?? TAB_NAMESRV, port);
    return { message: (data) => port.receive(data), close: () => port.end("") };
  }

  /** Counts a socket toward its subject's limit. Returns the reason if a limit is reached. */
  admit(port: SocketPort, subject: string): string | undefined {
    const ports = this.#subjects.get(subject) ?? new Map<SocketPort, number>();
    const maxConnections = subject === SIGNER ? Number.POSITIVE_INFINITY : this.#maxSubjectSockets;
    const [oldest] = ports;
    if (ports.size >= maxConnections && oldest && Date.now() - oldest[1] >= REPLACEABLE_MS) {
      oldest[0].terminate("a newer connection of the subject needs its place (tokens.maxConnections)");
    } else if (ports.size >= maxConnections) {
      return `the subject has ${maxConnections} connections; close one, or raise tokens.maxConnections`;
    }
    if (this.#ports.size - this.#unauthenticated.size >= this.#limits.sockets) {
      return `the server has reached its limit of ${this.#limits.sockets} connections; retry later`;
    }
    this.#unauthenticated.delete(port);
    this.#subjects.set(subject, ports.set(port, Date.now()));
    return undefined;
  }

  /** Records a change in the size of a port's output queue. Above the limit, closes the socket with the longest queue. */
  addQueued(bytes: number): void {
    this.#queuedBytes += bytes;
    while (bytes > 0 && this.#queuedBytes > this.#limits.outputBytes) {
      const slowest = [...this.#ports].reduce((a, b) => (a.queuedBytes >= b.queuedBytes ? a : b));
      slowest.terminate("the client reads its responses too slowly");
    }
  }

  remove(port: SocketPort, subject: string | undefined): void {
    this.#ports.delete(port);
    this.#unauthenticated.delete(port);
    if (subject === undefined) return;
    const ports = this.#subjects.get(subject);
    ports?.delete(port);
    if (ports?.size === 0) this.#subjects.delete(subject);
  }

  /** Closes all sockets without calling the wasm module. */
  close(reason: string): void {
    for (const port of this.#ports) {
      port.onmessage = null;
      port.end(reason);
    }
  }
}

/** Closes a socket that the broker does not serve. */
export function refuse(socket: ServerSocket, reason: string): SocketHandler {
  (socket as AnySocket).addEventListener?.("error", () => undefined);
  closeSocket(socket, reason);
  return { message: () => undefined, close: () => undefined };
}

/** A WebSocket behind the interface of a MessagePort. */
export class SocketPort extends PortLike {
  /** The size of the output that the socket has not accepted yet. The wasm module reads it. */
  queuedBytes = 0;
  /** Whether the broker has users who can sign requests. */
  canSign = false;
  /** Whether a request had a valid signature. The wasm module sets it. */
  isSigned = false;
  readonly #socket: AnySocket;
  readonly #sockets: Sockets;
  readonly isGatewayUrl: boolean;
  readonly #queue: Uint8Array<ArrayBuffer>[] = [];
  #identity: Identity | undefined;
  #isOpen = true;
  #unauthenticatedBytes = 0;
  #attempts = 0;
  #receivedAt = Date.now();
  #sentAt = Date.now();
  #deadline: ReturnType<typeof setTimeout>;
  #poll: ReturnType<typeof setTimeout> | undefined;

  constructor(socket: AnySocket, sockets: Sockets, isGatewayUrl: boolean) {
    super();
    this.#socket = socket;
    this.#sockets = sockets;
    this.isGatewayUrl = isGatewayUrl;
    this.#deadline = setTimeout(() => this.terminate("no valid token arrived in time"), AUTHENTICATION_MS);
    if (socket.binaryType === "blob") socket.binaryType = "arraybuffer";
    socket.addEventListener?.("message", ({ data }) => this.receive(data));
    socket.addEventListener?.("close", () => this.end(""));
    socket.addEventListener?.("error", () => this.end(""));
  }

  /** Passes a message from the socket to the wasm module. */
  receive(data: unknown): void {
    if (!this.#checkOpen()) return;
    const bytes = (data as Partial<ArrayBuffer> | null)?.byteLength;
    if (this.#identity === undefined) this.#unauthenticatedBytes += bytes ?? 0;
    if (bytes === undefined) {
      this.terminate("expected a binary message");
    } else if (this.#unauthenticatedBytes > (this.canSign ? UNVERIFIED_FRAME_BYTES : UNAUTHENTICATED_BYTES)) {
      this.terminate("too much data arrived before a valid token");
    } else {
      this.#receivedAt = Date.now();
      // A request that spans several messages gets no response before the last one.
      const isUploading = bytes >= MESSAGE_BYTES && this.#queue.length === 0;
      if (isUploading && this.#receivedAt - this.#sentAt >= PROGRESS_MS) this.#send(new Uint8Array(0));
      this.onmessage?.({ data: data as ArrayBuffer });
      this.#admitSigner();
    }
  }

  /** Called by the wasm module for each token that the client presents, one at a time. */
  countAttempt(): void {
    if (this.#identity === undefined && this.#attempts++ >= MAX_REFUSED_TOKENS)
      this.terminate("too many refused tokens");
  }

  /** Admits the socket once the wasm module has verified a signature. */
  #admitSigner(): void {
    if (!this.isSigned || this.#identity !== undefined) return;
    const { refusal } = this.admit(SIGNER, Number.POSITIVE_INFINITY);
    if (refusal !== undefined) this.end(refusal);
  }

  /** Called by the wasm module once it has accepted a token. */
  admit(id: string, expiresAt: number): Verdict {
    const identity = { id, expiresAt };
    if (!this.#checkOpen()) return { refusal: "connection refused: it is closed" };
    if (this.#identity === undefined) {
      const limit = this.#sockets.admit(this, identity.id);
      if (limit !== undefined) return { refusal: `connection refused: ${limit}`, isBusy: true };
    } else if (identity.id !== this.#identity.id) {
      return { refusal: "token refused: its subject differs from that of the connection; open a new connection" };
    }
    this.#identity = identity;
    this.#watchDeadlines(identity);
    return {};
  }

  #watchDeadlines(identity: Identity): void {
    clearTimeout(this.#deadline);
    if (!this.#checkOpen()) return;
    const [now, idleAt] = [Date.now(), Math.max(this.#receivedAt, this.#sentAt) + IDLE_MS];
    if (now >= idleAt) this.terminate(`no traffic for ${IDLE_MS / 1000} s`);
    else this.#deadline = setTimeout(() => this.#watchDeadlines(identity), Math.min(idleAt, identity.expiresAt) - now);
  }

  /** Returns whether the socket is open. Closes it first if its token has expired, because a timer may fire late. */
  #checkOpen(): boolean {
    const isExpired = this.#identity !== undefined && Date.now() >= this.#identity.expiresAt;
    if (isExpired) this.end("the token has expired; connect again with a new token");
    return this.#isOpen;
  }

  /** Called by the wasm module with output, or with the reason to close. */
  override postMessage(data: PortMessage): void {
    this.#admitSigner();
    if (typeof data === "string") this.end(data);
    if (typeof data === "string" || data === null || !this.#checkOpen()) return;
    const bytes = new Uint8Array(data as ArrayBuffer);
    for (let at = 0; at < bytes.length; at += MESSAGE_BYTES) this.#queue.push(bytes.subarray(at, at + MESSAGE_BYTES));
    this.queuedBytes += bytes.length;
    this.#sockets.addQueued(bytes.length);
    if (this.#poll === undefined) this.#flush(MIN_POLL_MS);
  }

  #flush(pollMs: number): void {
    this.#poll = undefined;
    const [socket, before] = [this.#socket, this.queuedBytes];
    while (this.#checkOpen() && (socket.getBufferedAmount?.() ?? socket.bufferedAmount ?? 0) < HIGH_WATER_BYTES) {
      const message = this.#queue.shift();
      if (message === undefined) return;
      this.queuedBytes -= message.length;
      this.#sockets.addQueued(-message.length);
      this.#send(message);
    }
    const delay = this.queuedBytes < before ? MIN_POLL_MS : Math.min(2 * pollMs, MAX_POLL_MS);
    if (this.#queue.length > 0) this.#poll = setTimeout(() => this.#flush(delay), delay);
  }

  #send(message: Uint8Array<ArrayBuffer>): void {
    this.#sentAt = Date.now();
    try {
      // Bun returns 0 if it dropped the message. The byte stream cannot continue after a gap.
      if (this.#socket.send(message) === 0 && message.length > 0) this.terminate("a response was dropped");
    } catch {
      this.end("");
    }
  }

  override close(): void {
    this.end("");
  }

  /** Closes the socket. If the runtime allows it, does not wait for the peer, which may never respond. */
  terminate(reason: string): void {
    this.end(reason);
    this.#socket.terminate?.();
  }

  /** Closes the socket, discards the queued output, and notifies the wasm module. */
  end(reason: string): void {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    clearTimeout(this.#deadline);
    clearTimeout(this.#poll);
    this.#sockets.addQueued(-this.queuedBytes);
    this.queuedBytes = this.#queue.length = 0;
    this.#sockets.remove(this, this.#identity?.id);
    closeSocket(this.#socket, reason);
    // The module may be the caller.
    queueMicrotask(() => this.onmessage?.({ data: reason }));
  }
}

function closeSocket(socket: AnySocket, reason: string): void {
  const close = (): void => {
    try {
      // Deno allows no other standard code.
      socket.close(1000, reason);
    } catch {
      // Some runtimes throw if the socket is already closed.
    }
  };
  // Deno's socket opens only after the request handler has returned.
  if (socket.readyState === 0) socket.addEventListener?.("open", close);
  else close();
}
