// Loads the wasm modules of the embedded broker and its bridge.

import { fileOrEmbedded } from "../embedded.js";
import { type Broker, start } from "../load.js";
import * as glue from "../wasm/server.js";

/** The modules for a runtime that cannot fetch or compile them. */
export interface CompiledModules extends Readonly<Record<"broker" | "bridge" | "client", WebAssembly.Module>> {
  loadAdmin(): Promise<WebAssembly.Module>;
}

/** Instantiates the broker's module, and returns its bindings. */
export async function startServerModule(compiled: CompiledModules | undefined): Promise<Broker> {
  return start(glue, compiled?.broker ?? (await readServerModule()));
}

export function readServerModule(): Promise<Response | BufferSource> {
  return fileOrEmbedded(
    () => new URL("../wasm/server.wasm", import.meta.url),
    () => import("#embedded/server"),
  );
}

/** bridge.ts cannot import the embedded copy itself, because a tab cluster's worker uses that file. */
export function readBridgeModule(): Promise<Response | BufferSource> {
  return fileOrEmbedded(
    () => new URL("../wasm/bridge.wasm", import.meta.url),
    () => import("#embedded/bridge"),
  );
}
