// Loads the wasm modules of the embedded broker and its bridge.

import { fileOrEmbedded } from "./embedded.js";
import { start } from "./load.js";
import * as glue from "./wasm/server.js";

/** Instantiates the broker's module. `compiled` is for runtimes that cannot fetch or compile one. */
export async function startServerModule(compiled: WebAssembly.Module | undefined): Promise<void> {
  await start(glue, compiled ?? (await readServerModule()));
}

export function readServerModule(): Promise<Response | BufferSource> {
  return fileOrEmbedded(
    () => new URL("./wasm/server.wasm", import.meta.url),
    () => import("#embedded/server"),
  );
}

/** bridge.ts cannot import the embedded copy itself, because a tab cluster's worker uses that file. */
export function readBridgeModule(): Promise<Response | BufferSource> {
  return fileOrEmbedded(
    () => new URL("./wasm/bridge.wasm", import.meta.url),
    () => import("#embedded/bridge"),
  );
}
