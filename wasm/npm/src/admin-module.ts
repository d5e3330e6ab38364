// Loads the wasm module of the admin commands and the operator on first use.

import { fileOrEmbedded } from "./embedded.js";
import { start } from "./load.js";
import type * as Glue from "./wasm/admin.js";

let loading: Promise<typeof Glue> | undefined;

/**
 * Returns the shared instance. After a failure, the next call tries again. `compiled` is for runtimes that cannot
 * fetch or compile a module.
 */
export function loadAdmin(compiled: WebAssembly.Module | undefined): Promise<typeof Glue> {
  loading ??= load(compiled).catch((error: unknown) => {
    loading = undefined;
    throw error;
  });
  return loading;
}

async function load(compiled: WebAssembly.Module | undefined): Promise<typeof Glue> {
  const glue = await import("./wasm/admin.js");
  return start(glue, compiled ?? (await readAdminModule()));
}

export function readAdminModule(): Promise<Response | BufferSource> {
  return fileOrEmbedded(
    () => new URL("./wasm/admin.wasm", import.meta.url),
    () => import("#embedded/admin"),
  );
}
