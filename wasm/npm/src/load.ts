// Brings a wasm module into memory.
//
// A page or worker fetches the file that lies beside its script; in Node it is read from disk. Bundlers know
// `new URL(…, import.meta.url)` and carry the file along. Where neither works there is "skylark-mq/inline". Which module
// it is, is said elsewhere (client-module.ts, tab-worker.ts, preset.ts), so that a bundle carries only what it uses.

import { ConnectionError, SkylarkError } from "./errors.js";
import type * as AdminGlue from "./wasm/admin.js";
import type * as BridgeGlue from "./wasm/bridge.js";
import type * as BrokerGlue from "./wasm/broker.js";
import type * as ClientGlue from "./wasm/client.js";

export type Client = typeof ClientGlue;
export type Broker = typeof BrokerGlue;
/** `given` is a compiled module, for runtimes in which programs may not fetch or compile one. */
export type Load = (given?: WebAssembly.Module) => Promise<Client>;

/** Runs a module. Its panics become errors that a person can read, for whoever listens. */
export async function start<Glue extends Client | Broker | typeof AdminGlue | typeof BridgeGlue>(glue: Glue, module: Response | BufferSource | WebAssembly.Module): Promise<Glue> {
  await explained(module, () => glue.default({ module_or_path: module }));
  glue.onPanic((message: string) => {
    for (const listener of [...listeners]) listener(broken(message));
  });
  return glue;
}

/** Compiles a module once for several workers. */
export function compile(module: Response | BufferSource): Promise<WebAssembly.Module> {
  return explained(module, async () => WebAssembly.compile(module instanceof Response ? await module.arrayBuffer() : module));
}

async function explained<T>(module: unknown, load: () => Promise<T>): Promise<T> {
  try {
    return await load();
  } catch (cause) {
    if (module instanceof Response && !(await isWasm(module.url))) {
      throw missing(`${module.url} is not a wasm module`, cause, VITE);
    }
    throw new SkylarkError(
      "cannot start the wasm module; if the page has a Content-Security-Policy, allow script-src 'wasm-unsafe-eval'",
      -1, "WASM", false, { cause },
    );
  }
}

/** Those who must know when the module breaks. */
export const listeners = new Set<(error: SkylarkError) => void>();

function broken(message: string): SkylarkError {
  return new SkylarkError(`skylark-mq panicked: ${message}; reload, and report this bug`, -1, "PANIC", false);
}

/** In a workspace whose packages are installed elsewhere, `inPackage` does not find them. */
export const VITE = '; Vite 5 to 7 may need optimizeDeps: { exclude: ["skylark-mq"] }';

/** Where a file of this package lies. `vite dev` of Vite 5 to 7 moves scripts to a folder of its own, without the files beside them. */
export function inPackage(file: URL): URL {
  // In Next.js, `file.href` is relative to the page, so `new URL` would throw.
  // A script from a subdirectory refers to "../", which is then the parent of "deps".
  const href = file.href.replace(/\/node_modules\/\.vite\/(deps\/)?/, "/node_modules/skylark-mq/");
  return href === file.href ? file : new URL(href);
}

/** Whether a file begins as wasm modules do. Servers like to answer with a page what they do not have. */
async function isWasm(url: string): Promise<boolean> {
  const begin = new Uint8Array(await (await fetch(url)).arrayBuffer()).subarray(0, 4);
  return String.fromCharCode(...begin) === "\0asm";
}

/** A module that a script holds. */
export function bytesOf(base64: string): Uint8Array<ArrayBuffer> {
  return Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
}

/** The file of a module. Its place is asked for in here, since a bundle that is no ES module has no `import.meta.url`. */
export async function bytes(place: () => URL): Promise<Response | BufferSource> {
  let url: URL | undefined;
  try {
    // Next.js replaces the URL with an object whose `href` is relative to the page.
    url = inPackage(new URL(place().href, globalThis.location?.href));
    if (url.protocol === "file:") {
      // Not a literal, so that bundlers for browsers do not look for it.
      const name = "node:fs/promises";
      const fs = (await import(/* @vite-ignore */ /* webpackIgnore: true */ name)) as { readFile(path: URL): Promise<Uint8Array<ArrayBuffer>> };
      return await fs.readFile(url);
    }
    const response = await fetch(url);
    if (!response.ok) throw new Error(`HTTP ${response.status}`);
    return response;
  } catch (cause) {
    throw missing(`cannot load ${url?.href ?? "the wasm module from a non-ESM bundle"}`, cause, "; if the page has a Content-Security-Policy, allow connect-src 'self'");
  }
}

function missing(what: string, cause: unknown, more = ""): ConnectionError {
  return new ConnectionError(
    `${what}; serve the package's "wasm" directory next to its scripts, or import "skylark-mq/inline"${more}`,
    -1, "WASM", true, { cause },
  );
}
