// Compiles the simulator's wasm module while it downloads, and reports the progress.

import { createSignal } from "solid-js";

export interface Download {
  readonly bytes: number;
  /** The size of the module, or null if the server does not state it. */
  readonly total: number | null;
  readonly isComplete: boolean;
}

const [download, setDownload] = createSignal<Download>({ bytes: 0, total: null, isComplete: false });

export { download };

/** The server does not have the module, or has not built it yet. */
export class Missing extends Error {}

let loading: Promise<WebAssembly.Module> | undefined;

/** Returns the module, which is downloaded once. After a failure, the next call tries again. */
export function loadModule(): Promise<WebAssembly.Module> {
  loading ??= fetch(new URL("lab.wasm", document.baseURI), { priority: "low" }).then(compile);
  loading.catch(() => {
    loading = undefined;
  });
  return loading;
}

function compile(response: Response): Promise<WebAssembly.Module> {
  if (!response.ok) throw new Missing(`${response.status}`);
  // For a compressed response, Content-Length is the size before decoding.
  const total = response.headers.has("content-encoding")
    ? null
    : Number(response.headers.get("content-length")) || null;
  let bytes = 0;
  const counter = new TransformStream<Uint8Array, Uint8Array>({
    transform(chunk, controller) {
      bytes += chunk.length;
      setDownload({ bytes, total, isComplete: false });
      controller.enqueue(chunk);
    },
    flush() {
      setDownload({ bytes, total, isComplete: true });
    },
  });
  const headers = { "content-type": "application/wasm" };
  return WebAssembly.compileStreaming(new Response(response.body?.pipeThrough(counter), { headers }));
}
