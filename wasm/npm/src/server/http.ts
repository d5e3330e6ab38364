// Passes standard requests to the HTTP API in the broker's wasm module (wasm/src/http), and builds their responses.

import { UsageError } from "../errors.js";
import { isCloudflareWorker } from "../runtime.js";
import type { HttpApi, HttpTask } from "../wasm/broker.js";
import { Upload } from "./upload.js";

/** The start of the API's paths. Anything before it is the prefix under which an app has mounted the API. */
export const API_PATH = "/topics/";
/** The output that may wait for a client, in bytes. */
const HIGH_WATER_BYTES = 16 << 10;
/** A response ends if its client reads nothing for this long. */
const STALL_MS = 120_000;
const LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\])$/;

/** The open HTTP requests of one broker. */
export class HttpRequests {
  readonly #open = new Set<Exchange>();
  #api: HttpApi | undefined;

  constructor(api?: HttpApi) {
    this.#api = api;
  }

  get size(): number {
    return this.#open.size;
  }

  async fetch(request: Request, ignoredHeader?: string): Promise<Response> {
    if (typeof request?.headers?.get !== "function") {
      throw new UsageError("invalid request: expected a standard Request; in Express, wrap broker.fetch in an adapter");
    }
    if (request.bodyUsed)
      throw new UsageError("the request's body is already read; mount broker.fetch before any body parser");
    const upload = new Upload(request);
    const response = await this.#serve(request, upload, ignoredHeader);
    if (!response.ok) await upload.discard();
    return response;
  }

  #serve(request: Request, upload: Upload, ignoredHeader: string | undefined): Response | Promise<Response> {
    const api = this.#api;
    const url = new URL(request.url);
    if (!url.pathname.includes(API_PATH)) return failure(404, "not_found", "unknown path; use /topics/TOPIC");
    if (api === undefined || request.signal.aborted) return closed();
    return new Promise((resolve) => {
      new Exchange(request, upload, url, resolve, this.#open).start(api, url, ignoredHeader);
    });
  }

  /** Refuses new requests, and ends streams and long polls. Sends still get their responses. */
  shutDown(): void {
    this.#api?.shutDown();
    this.#api = undefined;
  }

  /** Ends the remaining requests. */
  close(): void {
    for (const exchange of this.#open) exchange.end();
  }

  /** Ends all requests without calling the wasm module. */
  abandon(): void {
    this.#api = undefined;
    for (const exchange of this.#open) exchange.task = undefined;
    this.close();
  }
}

/** One request and its response. See `Exchange` in wasm/src/http/mod.rs. */
class Exchange {
  head = "";
  readonly isPrivate: boolean;
  task: HttpTask | undefined;
  readonly #request: Request;
  readonly #upload: Upload;
  readonly #open: Set<Exchange>;
  #resolve: ((response: Response) => void) | undefined;
  #output: ReadableStreamDefaultController<Uint8Array> | undefined;
  #onDrained: (() => void) | undefined;
  #readTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(request: Request, upload: Upload, url: URL, resolve: (response: Response) => void, open: Set<Exchange>) {
    this.isPrivate =
      url.protocol === "https:" || LOOPBACK.test(url.hostname) || request.headers.get("x-forwarded-proto") === "https";
    this.#request = request;
    this.#upload = upload;
    this.#resolve = resolve;
    this.#open = open;
  }

  start(api: HttpApi, url: URL, ignoredHeader: string | undefined): void {
    const lines = [this.#request.method, url.pathname.slice(url.pathname.indexOf(API_PATH)) + url.search];
    this.#request.headers.forEach((value, name) => {
      if (name !== ignoredHeader) lines.push(name, toByteString(value));
    });
    this.head = lines.join("\n");

    this.#open.add(this);
    this.#request.signal.addEventListener("abort", this.end);
    this.task = api.serve(this);
  }

  async read(timeoutMs: number): Promise<void> {
    this.#readTimer = setTimeout(() => this.task?.failed(true), timeoutMs);
    try {
      const chunk = await this.#upload.read();
      if (chunk === undefined || chunk.BYTES_PER_ELEMENT === 1) this.task?.received(chunk);
      else this.task?.failed(false);
    } catch {
      this.task?.failed(false);
    } finally {
      clearTimeout(this.#readTimer);
    }
  }

  respond(status: number, lines: string, text: string | undefined): void {
    const [fields, headers] = [lines.split("\n"), [] as [string, string][]];
    for (let i = 1; i < fields.length; i += 2) headers.push([fields[i - 1] ?? "", fields[i] ?? ""]);
    this.#resolve?.(new Response(text === undefined ? this.#openOutput() : text || null, { status, headers }));
    this.#resolve = undefined;
  }

  #openOutput(): ReadableStream<Uint8Array> {
    return new ReadableStream<Uint8Array>(
      {
        start: (controller) => {
          this.#output = controller;
        },
        pull: () => this.#onDrained?.(),
        cancel: () => {
          this.#output = undefined;
          this.end();
        },
      },
      { highWaterMark: HIGH_WATER_BYTES, size: (chunk) => chunk.length },
    );
  }

  /** `chunk` is a view of the module's memory. */
  write(chunk: Uint8Array): Promise<void> | undefined {
    this.#output?.enqueue(chunk.slice());
    if ((this.#output?.desiredSize ?? 1) > 0) return undefined;
    const timer = setTimeout(this.end, STALL_MS);
    return new Promise((resolve) => {
      this.#onDrained = () => resolve(clearTimeout(timer));
    });
  }

  readonly end = (): void => {
    if (!this.#open.delete(this)) return;
    this.#request.signal.removeEventListener("abort", this.end);
    clearTimeout(this.#readTimer);
    this.task?.free();
    this.#resolve?.(closed());
    this.#onDrained?.();
    this.#output?.close();
    this.task = this.#resolve = this.#output = undefined;
  };
}

/** Most runtimes give a header one character per byte, but workerd decodes it as UTF-8. */
function toByteString(value: string): string {
  if (!isCloudflareWorker()) return value;
  return Array.from(new TextEncoder().encode(value), (byte) => String.fromCharCode(byte)).join("");
}

function closed(): Response {
  return failure(503, "shutting_down", "the broker or the request is closed; repeat the request", {
    "retry-after": "1",
  });
}

function failure(status: number, error: string, message: string, headers = {}): Response {
  return Response.json({ error, message }, { status, headers: { ...headers, "access-control-allow-origin": "*" } });
}
