// Decompresses LZ4 and ZSTD bodies with a wasm module that is loaded when the first such message arrives.
//
// `message.body` is synchronous, so the client holds back messages while the module loads. A body is decompressed only
// when the application reads it, so prefetched messages stay small.

import { bytesOf } from "./load.js";
import type * as Glue from "./wasm/codecs.js";

export type Codec = "LZ4" | "ZSTD";

/** The maximum size of a decompressed body (SEC-9). The client module applies the same limit to zlib. */
export const MAX_BODY_BYTES = 16 << 20;

/** The module that all clients share, once it has loaded. */
let glue: typeof Glue | undefined;
/** The reason that the last attempt to load the module failed. */
let loadError: unknown;

/** Returns the codec of a body that the client module has not decoded. For such a body, the module passes only that name. */
export function codecOf(bodyError: string): Codec | undefined {
  return bodyError === "LZ4" || bodyError === "ZSTD" ? bodyError : undefined;
}

/** Returns the `reason` of a `BodyError` for a body that `decompress` has just failed to decode. */
export function decompressionReason(): string | undefined {
  return glue === undefined ? "decoder_unavailable" : undefined;
}

/** Returns the decompressed body, or a description of the failure. */
export function decompress(codec: Codec, stored: Uint8Array): Uint8Array | string {
  if (glue === undefined) {
    return (
      `cannot load the ${codec} decoder: ${String(loadError)}; serve all of the package's scripts, or in Cloudflare ` +
      'Workers import "skylark-mq/wasm/codecs.wasm" and pass it to connect as codecsWasm'
    );
  }
  try {
    const body = (codec === "LZ4" ? glue.lz4 : glue.zstd)(stored, MAX_BODY_BYTES);
    return body ?? `the decompressed body exceeds ${MAX_BODY_BYTES} bytes; send smaller messages`;
  } catch (cause) {
    return `cannot decompress the body as ${codec}: ${String(cause)}; check the producer`;
  }
}

/** Loads the module for one client. */
export class CodecLoader {
  /** The `codecsWasm` option. */
  compiled: WebAssembly.Module | undefined;
  /** Set while the module loads. Resolves when the attempt ends, even if it failed. */
  loading: Promise<void> | undefined;
  readonly #deferred: (() => void)[] = [];

  /** Starts to load the module, unless it is loaded or loading. After a failure, the next call tries again. */
  request(): void {
    if (glue !== undefined || this.loading !== undefined) return;
    this.loading = load(this.compiled).then(() => {
      this.loading = undefined;
      for (const deliver of this.#deferred.splice(0)) deliver();
    });
  }

  /** Calls `deliver` now, or when the module has finished loading. Deliveries keep their order. */
  whenLoaded(deliver: () => void): void {
    if (this.loading === undefined) deliver();
    else this.#deferred.push(deliver);
  }
}

let instantiating: Promise<unknown> | undefined;

async function load(compiled: WebAssembly.Module | undefined): Promise<void> {
  try {
    // Every bundler includes a script, whereas some omit wasm files.
    const [bindings, module] = await Promise.all([
      import("./wasm/codecs.js"),
      compiled ?? import("./wasm/codecs.inline.js").then(({ base64 }) => bytesOf(base64)),
    ]);
    instantiating ??= bindings.default({ module_or_path: module });
    await instantiating;
    glue = bindings;
  } catch (error) {
    instantiating = undefined;
    loadError = error;
  }
}
