// The messages between the page and a script's sandbox. The page must not trust those that it receives.

import type { Mode, NodeAction, NodeState } from "../data/demo-nodes.ts";
import type { ModuleName } from "./environment.ts";

/** The global function that records the line of each `await`, because an asynchronous error's stack lacks it. */
export const MARK_LINE = "__markLine";
export const MAX_LINE_LENGTH = 2_000;

/** A script's text, split at its imports. Line numbers are those of the editor. */
export type CompiledScript = readonly (string | { readonly module: ModuleName })[];

export interface StartMessage {
  /** The source of sandbox/worker.ts. */
  readonly runtime: string;
  readonly wasm: ArrayBuffer;
  /** Present if the script imports skylark-mq/admin. */
  readonly adminWasm: ArrayBuffer | undefined;
  readonly script: CompiledScript;
  readonly mode: Mode;
  readonly nodes: readonly NodeState[];
}

export interface OutputLine {
  readonly level: "log" | "warn" | "error" | "status";
  readonly text: string;
  readonly line?: number | undefined;
}

export type FromScript =
  | ({ readonly kind: "output" } & OutputLine)
  | { readonly kind: "started" | "finished" | "failed" | "throttled" | "closed" }
  /** Carries the port of a new client. */
  | { readonly kind: "connect" }
  | { readonly kind: "act"; readonly id: number; readonly address: string; readonly action: NodeAction };

export type ToScript =
  /** Asks the script to close its clients, and to answer "closed". */
  | { readonly kind: "close" }
  | { readonly kind: "nodes"; readonly nodes: readonly NodeState[] }
  | { readonly kind: "acted"; readonly id: number; readonly error: string };
