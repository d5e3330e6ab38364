// The running script and its output. A script keeps running while the user looks at other views.

import { createEffect, createRoot, createSignal, on } from "solid-js";
import { describe, type Session } from "../data/session.ts";
import { defineStrings } from "../i18n/strings.ts";
import { type FromScript, MAX_LINE_LENGTH, type OutputLine, type ToScript } from "./protocol.ts";
import { Relay } from "./relay.ts";
import { startSandbox } from "./sandbox/index.ts";

export const MAX_LINES = 500;
const RENDER_MS = 50;
const START_TIMEOUT_MS = 30_000;
/** The time that a stopped script has to commit its offsets. A script in an endless loop uses all of it. */
const CLOSE_TIMEOUT_MS = 1_000;
/** The maximum number of `kill`, `stop` and `start` calls in progress. */
const MAX_ACTIONS = 16;

const s = defineStrings({
  en: {
    finished: "The script reached its last line. Its clients and timers run until you stop it.",
    stopped: "Stopped.",
    left: "The script ended, because you left its cluster or reset it.",
    throttled: "Some output was omitted, because the script prints more than 1,000 lines per second.",
    blocked:
      "The sandbox did not start. The site must allow its own frames, and must not add a policy to sandbox-frame.",
  },
  zh: {
    finished: "脚本已执行到最后一行，其客户端和定时器会继续运行，直到你停止它。",
    stopped: "已停止。",
    left: "你已离开或重置了脚本所在的集群，脚本随之结束。",
    throttled: "脚本每秒输出超过 1,000 行，部分输出已省略。",
    blocked: "沙箱未能启动。站点须允许同源 frame，且不能给 sandbox-frame 附加安全策略。",
  },
});

const [output, setOutput] = createSignal<readonly OutputLine[]>([]);
const [state, setState] = createSignal<"idle" | "starting" | "running" | "finished">("idle");
let current = new AbortController();
/** Resolves when the sandbox of the last script is gone. */
let removed: Promise<unknown> = Promise.resolve();
let unrendered: OutputLine[] = [];

export { output, state };

function render(): void {
  setOutput((lines) => [...lines, ...unrendered.splice(0)].slice(-MAX_LINES));
}

function print({ level, text, line }: OutputLine): void {
  const whole = String(text);
  const shown = whole.length > MAX_LINE_LENGTH ? `${whole.slice(0, MAX_LINE_LENGTH)}…` : whole;
  if (unrendered.push({ level, text: shown, line: Number(line) || undefined }) === 1) setTimeout(render, RENDER_MS);
}

export function stopScript(): void {
  if (state() !== "idle") print({ level: "status", text: s().stopped });
  current.abort();
  render();
  setState("idle");
}

export function clearScript(): void {
  stopScript();
  unrendered = [];
  setOutput([]);
}

/** Replaces the running script. */
export async function runScript(source: string, session: Session): Promise<void> {
  clearScript();
  current = new AbortController();
  const { signal } = current;
  const fail = (error: unknown): void => {
    if (signal.aborted) return;
    print({ level: "error", text: describe(error), line: (error as { line?: number }).line });
    stopScript();
  };
  setState("starting");
  await start(source, session, signal, fail).catch(fail);
}

async function start(
  source: string,
  { tab, choice }: Session,
  signal: AbortSignal,
  fail: (error: unknown) => void,
): Promise<void> {
  let port: MessagePort | undefined;
  const post = (message: ToScript): void => port?.postMessage(message);
  const relay = new Relay();
  const sandbox = new AbortController();
  const previous = removed;
  removed = new Promise((resolve) => sandbox.signal.addEventListener("abort", resolve)).then(() => previous);
  sandbox.signal.addEventListener("abort", () => relay.close());
  // Without a last commit, a stopped script's groups would lag, and its next run would repeat messages.
  signal.addEventListener("abort", () => {
    post({ kind: "close" });
    setTimeout(() => sandbox.abort(), port ? CLOSE_TIMEOUT_MS : 0);
  });
  createRoot((dispose) => {
    signal.addEventListener("abort", dispose);
    const leave = (): void => {
      print({ level: "status", text: s().left });
      stopScript();
    };
    createEffect(on(choice, leave, { defer: true }));
    createEffect(() => post({ kind: "nodes", nodes: tab.nodes() }));
  });
  const script = await (await import("./compile.ts")).compile(source);
  await previous;
  const cluster = await tab.cluster();
  port = await startSandbox({ script, mode: tab.mode(), nodes: tab.nodes() }, sandbox.signal);
  post({ kind: "nodes", nodes: tab.nodes() });
  setTimeout(() => state() === "starting" && fail(s().blocked), START_TIMEOUT_MS);

  let actions = 0;
  const handle = async ({ data, ports: [client] }: MessageEvent<FromScript>): Promise<void> => {
    if (signal.aborted) {
      if (data.kind === "closed") sandbox.abort();
    } else if (data.kind === "output") print(data);
    else if (data.kind === "started") setState("running");
    else if (data.kind === "throttled") print({ level: "status", text: s().throttled });
    else if (data.kind === "failed") stopScript();
    else if (data.kind === "finished") {
      print({ level: "status", text: s().finished });
      render();
      setState("finished");
    } else if (data.kind === "connect" && client) relay.addClient(client, cluster.port() as MessagePort);
    else if (data.kind === "act" && ["kill", "stop", "start"].includes(data.action)) {
      if (++actions > MAX_ACTIONS)
        throw new Error(`more than ${MAX_ACTIONS} nodes are starting or stopping; await each call`);
      post({ kind: "acted", id: data.id, error: await tab.act(data.address, data.action).then(() => "", describe) });
      actions--;
    }
  };
  port.onmessage = (event) => void handle(event).catch(fail);
}
