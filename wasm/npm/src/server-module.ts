// Loads the wasm module of the embedded broker.

import { bytes, start } from "./load.js";
import * as glue from "./wasm/server.js";

/** Instantiates the module. `compiled` is for runtimes that cannot fetch or compile one. */
export async function startServerModule(compiled: WebAssembly.Module | undefined): Promise<void> {
  await start(glue, compiled ?? (await bytes(() => new URL("./wasm/server.wasm", import.meta.url))));
}
