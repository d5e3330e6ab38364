// Loads the wasm modules of a Durable Object's broker.
//
// A bundler finds the modules by their imports. A workerd configuration lists them by hand instead, and may have
// broker.wasm in place of server.wasm and admin.wasm. That broker has no HTTP API and no operator.

import { UsageError } from "./errors.js";
import type { CompiledModules } from "./server-module.js";
import bridge from "./wasm/bridge.wasm";
import * as brokerGlue from "./wasm/broker.js";
import client from "./wasm/client.wasm";

export async function loadModules(): Promise<CompiledModules> {
  const others = { bridge, client, loadAdmin };
  try {
    return { ...others, broker: (await import("./wasm/server.wasm")).default };
  } catch (error) {
    // The bundler has chosen the path. A literal import would add broker.wasm to every bundle.
    const directory = /No such module "\/?(.*)server\.wasm"/.exec(String(error))?.[1];
    if (directory === undefined) throw error;
    const path = `/${directory}broker.wasm`;
    const loaded = await import(/* @vite-ignore */ /* webpackIgnore: true */ path).catch(() => Promise.reject(error));
    return { ...others, broker: loaded.default, glueWithoutHttp: brokerGlue };
  }
}

async function loadAdmin(): Promise<WebAssembly.Module> {
  try {
    return (await import("./wasm/admin.wasm")).default;
  } catch (cause) {
    throw new UsageError(`cannot open the operator: ${cause} Add skylark-mq/wasm/admin.wasm to the Worker's modules`);
  }
}
