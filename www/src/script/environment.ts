// The modules and global variables of the sandbox. The build also reads this file, so it imports nothing.

export const MODULES = [
  "skylark-mq",
  "skylark-mq/tab",
  "skylark-mq/admin",
  "skylark-mq/typed",
  "skylark-mq/history",
] as const;
export type ModuleName = (typeof MODULES)[number];

/** The common global variables that work in the sandbox. Others, such as `fetch`, exist but always fail. */
export const GLOBALS: readonly string[] = `
  AbortController AbortSignal Array ArrayBuffer BigInt Blob Boolean DataView Date Error Infinity JSON Map Math NaN Number
  Object Promise RangeError RegExp Set String Symbol TextDecoder TextEncoder TypeError URL Uint8Array WeakMap atob btoa
  clearInterval clearTimeout console decodeURIComponent encodeURIComponent parseFloat parseInt performance queueMicrotask
  setInterval setTimeout structuredClone undefined`
  .trim()
  .split(/\s+/);
