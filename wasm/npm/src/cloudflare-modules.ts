// Loads the wasm modules of a Durable Object's broker.
//
// A bundler finds the modules by their imports. A workerd configuration lists them by hand instead.

import { UsageError } from "./errors.js";
import type { CompiledModules } from "./server/module.js";
import bridge from "./wasm/bridge.wasm";
import client from "./wasm/client.wasm";

export async function loadModules(): Promise<CompiledModules> {
  try {
    return { bridge, client, loadAdmin, broker: (await import("./wasm/server.wasm")).default };
  } catch (cause) {
    throw new UsageError(`cannot start the broker: ${cause} Add skylark-mq/wasm/server.wasm to the Worker's modules`);
  }
}

async function loadAdmin(): Promise<WebAssembly.Module> {
  try {
    return (await import("./wasm/admin.wasm")).default;
  } catch (cause) {
    throw new UsageError(`cannot open the operator: ${cause} Add skylark-mq/wasm/admin.wasm to the Worker's modules`);
  }
}
