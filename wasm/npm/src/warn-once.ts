// This is separate from unknown-options.ts, whose `import()` bundlers refuse in a worker.

const reported = new Set<string>();

/** Prints a warning about options, unless it was printed before. */
export function warnOnce(warning: string): void {
  if (reported.has(warning)) return;
  reported.add(warning);
  console.warn(`skylark-mq: ${warning}`);
}
