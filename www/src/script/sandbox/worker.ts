// Runs a script in the sandbox's worker, and reports its output and its errors to the page.

import { MARK_LINE, MAX_LINE_LENGTH, type OutputLine, type StartMessage, type ToScript } from "../protocol.ts";
import { installDigest } from "./crypto.ts";
import { inspect } from "./inspect.ts";
import { createModules, type Post } from "./modules.ts";

/** More output would keep the page too busy to handle Stop. */
const MAX_LINES_PER_SECOND = 1_000;
const LEVELS = {
  log: "log",
  info: "log",
  debug: "log",
  dir: "log",
  table: "log",
  warn: "warn",
  error: "error",
} as const;

const toUrl = (source: string): string => URL.createObjectURL(new Blob([source], { type: "text/javascript" }));

function createPrinter(post: Post): (line: OutputLine) => void {
  let [since, count] = [0, 0];
  return (line) => {
    if (performance.now() - since > 1000) [since, count] = [performance.now(), 0];
    if (++count <= MAX_LINES_PER_SECOND)
      post({ kind: "output", ...line, text: line.text.slice(0, MAX_LINE_LENGTH + 1) });
    else if (count === MAX_LINES_PER_SECOND + 1) post({ kind: "throttled" });
  };
}

/** Returns a function that cancels every later `setInterval`. A client can close without its own intervals. */
function trackIntervals(): () => void {
  const [ids, start] = [[] as number[], self.setInterval.bind(self)];
  const setInterval = (...args: Parameters<typeof start>): number | undefined => ids[ids.push(start(...args)) - 1];
  Object.assign(globalThis, { setInterval });
  return () => ids.forEach(clearInterval);
}

async function run(start: StartMessage, page: MessagePort): Promise<void> {
  const post = page.postMessage.bind(page) as Post;
  const modules = createModules(start, await WebAssembly.compile(start.wasm), post);
  const clearIntervals = trackIntervals();
  page.onmessage = ({ data }: MessageEvent<ToScript>) => {
    // A script that sends periodically must stop first, or its consumers would leave its last message unread.
    if (data.kind === "close") clearIntervals();
    modules.onMessage(data);
  };
  const parts = start.script.map((part) => {
    if (typeof part === "string") return part;
    return `"${toUrl(`export const { ${Object.keys(modules.byName[part.module])} } = __modules["${part.module}"];`)}"`;
  });
  const url = toUrl(parts.join(""));

  const awaitLines = new WeakMap<object, number>();
  const markLine = (line: number, value: unknown): unknown => {
    if (value instanceof Promise) value.catch((error) => awaitLines.has(error) || awaitLines.set(Object(error), line));
    return value;
  };
  const lineOf = (error: unknown): number | undefined =>
    error instanceof Error
      ? Number.parseInt(error.stack?.split(`${url}:`)[1] ?? "", 10) || awaitLines.get(error)
      : undefined;
  // The frame shares a thread with the page in some browsers, so the script gets no way to send it messages.
  Object.assign(globalThis, { __modules: modules.byName, [MARK_LINE]: markLine, postMessage: undefined });
  // The manual's examples read their address from the environment.
  Object.assign(globalThis, { process: { env: {} } });
  installDigest();

  const print = createPrinter(post);
  for (const [name, level] of Object.entries(LEVELS)) {
    console[name as keyof typeof LEVELS] = (...values: unknown[]): void =>
      print({ level, text: values.map((value) => inspect(value)).join(" "), line: values.map(lineOf).find(Boolean) });
  }
  const fail = (error: unknown, event?: Event): void => {
    event?.preventDefault();
    const text = inspect(error).replace(/ '?blob:[\w/:.-]+'?/g, "");
    post({ kind: "output", level: "error", text, line: lineOf(error) });
    post({ kind: "failed" });
  };
  addEventListener("error", (event) => fail(event.error ?? event.message, event));
  addEventListener("unhandledrejection", (event) => fail(event.reason, event));
  post({ kind: "started" });
  await import(/* @vite-ignore */ url).then(() => post({ kind: "finished" }), fail);
}

self.onmessage = ({ data, ports: [page] }: MessageEvent<StartMessage>): void => {
  self.onmessage = null;
  if (page) void run(data, page);
};
