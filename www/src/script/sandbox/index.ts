// Starts a script in its sandbox. See sandbox-frame.html for what confines it.

import adminWasmUrl from "skylark-mq/wasm/admin.wasm?url";
import wasmUrl from "skylark-mq/wasm/client.wasm?url";
import type { StartMessage } from "../protocol.ts";
import frameUrl from "./sandbox-frame.html?url";
import runtimeUrl from "./worker.ts?worker&url";

async function download(url: string, signal: AbortSignal): Promise<Blob> {
  const response = await fetch(url, { signal });
  if (!response.ok) throw new Error(`cannot load ${url}: HTTP ${response.status}; reload the page`);
  return response.blob();
}

/** Returns the port to the script, which runs until `signal` aborts. */
export async function startSandbox(
  start: Omit<StartMessage, "runtime" | "wasm" | "adminWasm">,
  signal: AbortSignal,
): Promise<MessagePort> {
  signal.throwIfAborted();
  const frame = Object.assign(document.createElement("iframe"), { src: frameUrl, hidden: true, title: "Sandbox" });
  const { port1, port2 } = new MessageChannel();
  signal.addEventListener("abort", () => {
    port1.onmessage = null;
    port1.close();
    frame.remove();
  });
  const usesAdmin = start.script.some((part) => typeof part !== "string" && part.module === "skylark-mq/admin");
  const [runtime, wasm, adminWasm] = await Promise.all([
    download(runtimeUrl, signal).then((file) => file.text()),
    download(wasmUrl, signal).then((file) => file.arrayBuffer()),
    usesAdmin ? download(adminWasmUrl, signal).then((file) => file.arrayBuffer()) : undefined,
    new Promise((resolve) => document.body.appendChild(frame).addEventListener("load", resolve)),
  ]);
  signal.throwIfAborted();
  const sandbox = frame.contentDocument?.querySelector("iframe")?.contentWindow;
  sandbox?.postMessage({ ...start, runtime, wasm, adminWasm } satisfies StartMessage, "*", [port2]);
  return port1;
}
