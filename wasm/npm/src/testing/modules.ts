// Creates private instances of the wasm modules.
//
// The glue that wasm-bindgen generates holds one instance, and calls the global clock and timer functions. This file
// evaluates the glue as a function whose parameters shadow those globals. Each test broker thus runs the production
// modules on its own clock, and the main client needs no code for it.

import type { Broker, Client } from "../load.js";
import { builtin } from "../node-link.js";
import type * as Admin from "../wasm/admin.js";

interface Modules {
  admin: typeof Admin;
  client: Client;
  server: Broker;
}

interface FileSystem {
  readFile(path: URL): Promise<Uint8Array<ArrayBuffer>>;
}

interface Compiled {
  readonly module: WebAssembly.Module;
  readonly body: string;
}

const compiled: Record<string, Promise<Compiled>> = {};

/** Returns a new instance of a module, which sees `globals` in place of the globals with the same names. */
export async function instantiate<Name extends keyof Modules>(name: Name, globals: object): Promise<Modules[Name]> {
  const { module, body } = await compile(name);
  const evaluate = new Function(...Object.keys(globals), body);
  const glue: Modules[Name] & { initSync(options: object): void } = evaluate(...Object.values(globals));
  // During an asynchronous instantiation, an otherwise idle Node waits until V8 has optimized the running modules.
  glue.initSync({ module });
  // A panic then throws from the call into the module, but that exception has no details.
  glue.onPanic((message) => console.error(`skylark-mq panicked: ${message}; report this bug`));
  return glue;
}

/** Compiles a module once per process. */
function compile(name: string): Promise<Compiled> {
  compiled[name] ??= Promise.all([read(`../wasm/${name}.wasm`), read(`../wasm/${name}.js`)]).then(([wasm, glue]) => ({
    module: new WebAssembly.Module(wasm),
    body: toFunctionBody(new TextDecoder().decode(glue)),
  }));
  return compiled[name];
}

async function read(path: string): Promise<Uint8Array<ArrayBuffer>> {
  return (await builtin<FileSystem>("node:fs/promises")).readFile(new URL(path, import.meta.url));
}

/** Converts the glue, which may be minified and has no imports, to the body of a function that returns its exports. */
function toFunctionBody(glue: string): string {
  const exports: string[] = [];
  const statements = glue
    .replace(/\bexport (?=(?:class|function) (\w+))/g, (_, name: string) => {
      exports.push(name);
      return "";
    })
    .replace(/\bexport ?\{([^}]*)\}/, (_, list: string) => {
      exports.push(list.replace(/([\w$]+) as (\w+)/g, "$2: $1"));
      return "";
    });
  return `"use strict";${statements}\nreturn { ${exports.join()} };`;
}
