// Workers of any runtime, from both sides: the web's, and Node's threads.

import { SkylarkError, UsageError } from "./errors.js";
import { inPackage, VITE } from "./load.js";
import { withTrustedUrl } from "./trusted-worker.js";

const POLICY = "; if the page has a Content-Security-Policy, allow worker-src 'self' and trusted-types skylark-mq";

/** A worker, as the page sees it. */
export interface Crew<To, From> {
  post(message: To, transfer?: MessagePort[]): void;
  listen(message: (message: From) => void, failed: (why: string) => void): void;
  terminate(): void;
}

/** A page, as its worker sees it. */
export interface Parent<To, From> {
  postMessage(message: From, transfer?: MessagePort[]): void;
  onmessage: ((event: MessageEvent<To>) => void) | null;
}

/**
 * Starts a worker. The caller writes `new Worker(new URL("./x.js", import.meta.url))` down, since that is where bundlers see that they
 * must carry the script along.
 */
export async function hire<To, From>(web: () => Worker, script: () => URL): Promise<Crew<To, From>> {
  if (typeof Worker === "function") {
    try {
      const [there, real] = [script(), inPackage(script())];
      return ofWeb(withTrustedUrl(() => (real.href === there.href ? web() : new Worker(real, { type: "module" }))));
    } catch (cause) {
      const message = "cannot start the tab cluster's worker; load the package as ES modules from the page's own origin" + POLICY;
      throw new SkylarkError(message, -1, "TAB_CLUSTER", false, { cause });
    }
  }
  const { process } = globalThis as { process?: { versions?: { node?: string } } };
  if (process?.versions?.node === undefined) {
    throw new UsageError("cannot start a tab cluster: Worker is unavailable; start it in a page or dedicated worker, and connect through cluster.port()");
  }
  // Not a literal, so that bundlers for browsers do not look for it.
  const name = "node:worker_threads";
  const threads = (await import(/* @vite-ignore */ /* webpackIgnore: true */ name)) as NodeThreads;
  return ofNode(new threads.Worker(script(), { execArgv: [] }));
}

/** Calls a worker's script with the one who started it. */
export function attend<To, From>(serve: (parent: Parent<To, From>) => void): void {
  const { process } = globalThis as { process?: { versions?: { node?: string } } };
  if (typeof (globalThis as { postMessage?: unknown }).postMessage === "function") {
    serve(globalThis as unknown as Parent<To, From>);
  } else if (process?.versions?.node !== undefined) {
    const name = "node:worker_threads";
    // Not awaited here: bundlers that make a worker one classic script, as Vite does unless it is told, refuse that.
    const threads = import(/* @vite-ignore */ /* webpackIgnore: true */ name) as Promise<{ parentPort: Parent<To, From> }>;
    void threads.then(({ parentPort }) => serve(parentPort));
  }
}

function ofWeb<To, From>(worker: Worker): Crew<To, From> {
  return {
    post: (message, transfer = []) => worker.postMessage(message, transfer),
    listen: (message, failed) => {
      worker.onmessage = ({ data }: MessageEvent<From>) => message(data);
      worker.onerror = (event) => failed(event.message || "cannot load the worker script; serve the package's worker scripts next to tab.js" + POLICY + VITE);
    },
    terminate: () => worker.terminate(),
  };
}

interface NodeWorker {
  postMessage(message: unknown, transfer: MessagePort[]): void;
  on(event: "message", listener: (message: unknown) => void): void;
  on(event: "error", listener: (error: Error) => void): void;
  terminate(): Promise<number>;
}

interface NodeThreads {
  readonly Worker: new (url: URL, options: { execArgv: string[] }) => NodeWorker;
}

function ofNode<To, From>(worker: NodeWorker): Crew<To, From> {
  return {
    post: (message, transfer = []) => worker.postMessage(message, transfer),
    listen: (message, failed) => {
      worker.on("message", (data) => message(data as From));
      worker.on("error", (error) => failed(error.message));
    },
    terminate: () => void worker.terminate(),
  };
}
