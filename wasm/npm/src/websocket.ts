// A WebSocket for Node. Node's own takes a third of the time of a send, because it masks the data one
// byte at a time.

import { Framer, SHORT_PAYLOAD } from "./framer.js";
import { builtin, type NodeError, NodeLink, type Socket } from "./node-link.js";
import type { NodeTlsOptions } from "./tls.js";

/** What is used of `node:http` and `node:https`. */
interface Http {
  request(url: string, options: { headers: Readonly<Record<string, string>> }): Request;
}

interface Request {
  on(event: "upgrade", listener: (response: Response, socket: Socket, first: Uint8Array) => void): void;
  on(event: "response", listener: (response: Response) => void): void;
  on(event: "error", listener: (error: NodeError) => void): void;
  end(): void;
  destroy(): void;
}

interface Response {
  readonly statusCode: number;
  readonly headers: Readonly<Record<string, string | undefined>>;
}

interface Crypto {
  createHash(name: string): { update(text: string): { digest(as: string): string } };
}

/** Opcodes of RFC 6455. Those of 8 and above belong to control frames. */
const [TEXT, BINARY, CLOSE, PING, PONG] = [1, 2, 8, 9, 10];
/** The server answers the client's random key with the hash of that key and this text. */
const GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/** Opens connections to ws:// and wss:// addresses. */
export async function dialer(tls?: NodeTlsOptions): Promise<(url: string) => object> {
  const [http, https, { createHash }] = await Promise.all([
    builtin<Http>("node:http"),
    builtin<Http>("node:https"),
    builtin<Crypto>("node:crypto"),
  ]);
  return (url) => {
    const key = btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(16))));
    const headers = { Connection: "Upgrade", Upgrade: "websocket", "Sec-WebSocket-Key": key, "Sec-WebSocket-Version": "13" };
    const { protocol, username, password, host, pathname, search } = new URL(url);
    const isSecure = protocol === "wss:" || protocol === "https:";
    // Node sends a URL's credentials as HTTP Basic authentication, and ignores empty ones.
    const request = (isSecure ? https : http).request(`${isSecure ? "https" : "http"}://${username}:${password}@${host}${pathname}${search}`, { ...tls, headers });
    return new NodeWebSocket(request, createHash("sha1").update(key + GUID).digest("base64"));
  };
}

class NodeWebSocket extends NodeLink {
  /** Tells the module that `send` copies the data before it returns, and may therefore be given a view of the module's memory. */
  readonly sendCopies = true;
  readonly #framer = new Framer();
  readonly #request: Request;
  #socket: Socket | undefined;
  /** The first bytes of a frame, until they tell its kind and length. */
  #head: number[] = [];
  #kind = BINARY;
  /** The number of payload bytes of the current frame that have not been received yet. */
  #left = 0;
  #control: number[] = [];
  /** Why the server closed the connection. */
  #reason = "";
  #isUnref = false;

  /** `accept` is what the server must answer. */
  constructor(request: Request, accept: string) {
    super();
    this.#request = request;
    request.on("error", (error) => this.failed(error));
    request.on("response", ({ statusCode }) => {
      request.destroy();
      this.failed({ message: `Unexpected server response: ${statusCode}` });
    });
    request.on("upgrade", ({ headers }, socket, first) => {
      socket.on("error", (error) => this.failed(error));
      if (headers["sec-websocket-accept"] !== accept) return this.#refuse(socket);
      this.#socket = socket;
      if (this.#isUnref) socket.unref();
      socket.setNoDelay(true);
      socket.on("data", (data) => this.#read(data, socket));
      socket.on("close", () => this.closed(this.#reason));
      this.opened();
      this.#read(first, socket);
    });
    request.end();
  }

  /** The number of bytes that wait to be written, as for a browser's WebSocket. */
  get bufferedAmount(): number {
    return this.#socket?.writableLength ?? 0;
  }

  send(bytes: ArrayBuffer | Uint8Array): void {
    this.#write(BINARY, ArrayBuffer.isView(bytes) ? bytes : new Uint8Array(bytes));
  }

  unref(): void {
    this.#isUnref = true;
    this.#socket?.unref();
  }

  close(): void {
    if (this.#socket === undefined) return this.#request.destroy();
    if (!this.#socket.writable) return;
    this.#write(CLOSE, new Uint8Array(0));
    this.end(this.#socket);
  }

  #write(kind: number, bytes: Uint8Array): void {
    const socket = this.#socket;
    // The socket may already be closed for writing: the server can send a ping after this client has closed the connection, and the module
    // can send a message before it has been told that the server closed it.
    if (!socket?.writable) return;
    // Node reads a frame until it has been written, and counts it in `writableLength` for that long.
    socket.write(this.#framer.frame(kind, bytes, socket.writableLength === 0));
  }

  #read(data: Uint8Array, socket: Socket): void {
    for (let at = 0; at < data.length; ) {
      if (this.#left === 0) {
        this.#head.push(data[at++]!);
        const [first = 0, short = 0, ...long] = this.#head;
        if (this.#head.length < 2 || long.length < (short === 127 ? 8 : short === 126 ? 2 : 0)) continue;
        this.#head = [];
        this.#kind = first & 15;
        this.#left = long.length === 0 ? short : long.reduce((length, byte) => 256 * length + byte, 0);
        // Servers do not mask what they send, so the first bit of `short` is 0.
        if (short > 127 || (this.#kind >= CLOSE && this.#left > SHORT_PAYLOAD)) return this.#refuse(socket);
      }
      const part = data.subarray(at, at + this.#left);
      at += part.length;
      this.#left -= part.length;
      this.#take(part);
    }
  }

  #take(part: Uint8Array): void {
    // The WebAssembly module reports an error when it is given a text message. The payloads of all binary frames form one byte stream, so
    // each part is passed on at once.
    if (this.#kind === TEXT) this.onmessage?.({ data: "" });
    // An empty part is passed on too: the server sends empty messages to report the progress of a slow upload.
    else if (this.#kind < CLOSE) this.came(part);
    if (this.#kind < CLOSE) return;
    this.#control.push(...part);
    if (this.#left > 0) return;
    const held = Uint8Array.from(this.#control.splice(0));
    if (this.#kind === PING) this.#write(PONG, held);
    if (this.#kind === CLOSE) {
      // A close frame contains a status code of two bytes and then the reason as text.
      this.#reason = new TextDecoder().decode(held.subarray(2));
      this.close();
    }
  }

  #refuse(socket: Socket): void {
    socket.destroy();
    this.failed({ message: "invalid WebSocket handshake or frame from the server" });
  }
}
