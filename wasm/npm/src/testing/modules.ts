// Creates private instances of the wasm modules.
//
// The glue that wasm-bindgen generates holds one instance, and calls the global clock and timer functions. This file
// evaluates the glue as a function whose parameters shadow those globals. Each test broker thus runs the production
// modules on its own clock, and the main client needs no code for it.

import type { Broker, Client } from "../load.js";
import { builtin } from "../node-link.js";

interface Modules {
  broker: Broker;
  client: Client;
}

interface FileSystem {
  readFile(path: URL): Promise<Uint8Array<ArrayBuffer>>;
}

interface Compiled {
  readonly module: WebAssembly.Module;
  readonly body: string;
}

const compiled: Partial<Record<keyof Modules, Promise<Compiled>>> = {};

/** Returns a new instance of a module, which sees `globals` in place of the globals with the same names. */
export async function instantiate<Name extends keyof Modules>(name: Name, globals: object): Promise<Modules[Name]> {
  compiled[name] ??= compile(name);
  const { module, body } = await compiled[name];
  // The glue checks for these classes, and their first use makes Node load its whole implementation of `fetch`.
  const scope = { ...globals, Request: undefined, Response: undefined };
  const glue = new Function(...Object.keys(scope), body)(...Object.values(scope)) as Modules[Name];
  await glue.default({ module_or_path: module });
  // A panic then throws from the call into the module, but that exception has no details.
  glue.onPanic((message) => console.error(`skylark-mq panicked: ${message}; report this bug`));
  return glue;
}

async function compile(name: keyof Modules): Promise<Compiled> {
  const fs = await builtin<FileSystem>("node:fs/promises");
  const read = (path: string): Promise<Uint8Array<ArrayBuffer>> => fs.readFile(new URL(path, import.meta.url));
  const [module, glue] = await Promise.all([
    read(`../wasm/${name}.wasm`).then((bytes) => WebAssembly.compile(bytes)),
    read(`../wasm/${name}.js`),
  ]);
  return { module, body: toFunctionBody(new TextDecoder().decode(glue)) };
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
