// Creates private instances of the wasm modules.
//
// The glue that wasm-bindgen generates holds one instance, and calls the global clock and timer functions. This file
// evaluates the glue as a function whose parameters shadow those globals. Each test broker thus runs the production
// modules on its own clock, and the main client needs no code for it.

import { readAdminModule } from "../admin-module.js";
import { type Broker, bytes, bytesOf, type Client } from "../load.js";
import { readServerModule } from "../server/module.js";
import type * as Admin from "../wasm/admin.js";
import { GLUE_SOURCES } from "../wasm/glue-sources.js";

interface Modules {
  admin: typeof Admin;
  client: Client;
  server: Broker;
}

const READERS = { admin: readAdminModule, client: readClientModule, server: readServerModule };

const compiled: Record<string, Promise<WebAssembly.Module>> = {};

/** Returns a new instance of a module, which sees `globals` in place of the globals with the same names. */
export async function instantiate<Name extends keyof Modules>(name: Name, globals: object): Promise<Modules[Name]> {
  const module = await compile(name);
  const glue = {} as Modules[Name] & { initSync(options: object): void };
  // The CommonJS form imports the two text classes, because Jest's jsdom environment lacks them.
  const scope = { ...globals, exports: glue, TextDecoder, TextEncoder };
  new Function(...Object.keys(scope), GLUE_SOURCES[name])(...Object.values(scope));
  // During an asynchronous instantiation, an otherwise idle Node waits until V8 has optimized the running modules.
  glue.initSync({ module });
  // A panic then throws from the call into the module, but that exception has no details.
  glue.onPanic((message) => console.error(`skylark-mq panicked: ${message}; report this bug`));
  return glue;
}

/** Compiles a module once per process. */
function compile(name: keyof Modules): Promise<WebAssembly.Module> {
  compiled[name] ??= READERS[name]().then(
    async (source) => new WebAssembly.Module("arrayBuffer" in source ? await source.arrayBuffer() : source),
  );
  return compiled[name];
}

function readClientModule(): Promise<Response | BufferSource> {
  return bytes(() => new URL("../wasm/client.wasm", import.meta.url)).catch(async () =>
    bytesOf((await import("../wasm/client.inline.js")).base64),
  );
}
