// Keeps retries prompt in a page that is hidden, frozen or offline for a while.

const page = globalThis as Partial<EventTarget> & { document?: EventTarget & { visibilityState: string } };

/**
 * In a hidden page, runs a timer's `callback` in a task of its own and returns true. Chromium runs a hidden page's
 * chained timers, each set by the previous one, only once a minute. A message event breaks the chain.
 */
export function deferIfHidden(callback: () => void): boolean {
  if (page.document?.visibilityState !== "hidden") return false;
  const { port1, port2 } = new MessageChannel();
  port1.onmessage = () => {
    port1.close();
    callback();
  };
  port2.postMessage(0);
  return true;
}

/** Calls `wake` when the page is online, shown or resumed again. Returns a function that removes the listeners. */
export function onPageWake(wake: () => void): () => void {
  const shown = (): void => {
    if (page.document?.visibilityState === "visible") wake();
  };
  const listen = (method: "addEventListener" | "removeEventListener"): void => {
    page[method]?.("online", wake);
    page.document?.[method]("resume", wake);
    page.document?.[method]("visibilitychange", shown);
  };
  listen("addEventListener");
  return () => listen("removeEventListener");
}
