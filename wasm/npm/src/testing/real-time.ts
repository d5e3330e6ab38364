// Real time, from the parts of Node that the fake timers of Vitest and node:test leave alone.

import { builtin } from "../node-link.js";

export interface RealTime {
  /** Resolves in the next iteration of the event loop. */
  yield(): Promise<void>;
  /** Blocks the thread for 0.1 ms. */
  pause(): void;
  /** Returns a monotonic time in ms. */
  now(): number;
}

export async function realTime(): Promise<RealTime> {
  const { scheduler } = await builtin<{ scheduler: { yield(): Promise<void> } }>("node:timers/promises");
  const process = await builtin<{ uptime(): number }>("node:process");
  const cell = new Int32Array(new SharedArrayBuffer(4));
  return {
    yield: () => scheduler.yield(),
    // Test runners can fake every timer function. Blocking briefly keeps a wait from using a whole CPU core.
    pause: () => void Atomics.wait(cell, 0, 0, 0.1),
    now: () => process.uptime() * 1000,
  };
}
