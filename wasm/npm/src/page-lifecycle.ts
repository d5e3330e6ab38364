// Detects that the browser is about to suspend this page. A suspended page can keep its Web Locks and block other pages.

/**
 * Calls `listener` before the page is frozen or enters the back/forward cache, and again when it resumes. Never calls it
 * outside a page. Returns a function that removes the listener.
 */
export function watchSuspension(listener: (isSuspended: boolean) => void): () => void {
  if (typeof document === "undefined" || typeof addEventListener !== "function") return () => undefined;
  let isSuspended = false;
  const onEvent = (event: Event): void => {
    const { type, persisted } = event as PageTransitionEvent;
    // A page that is unloaded releases its locks anyway.
    if (type === "pagehide" && !persisted) return;
    if (isSuspended === (type === "pagehide" || type === "freeze")) return;
    isSuspended = !isSuspended;
    listener(isSuspended);
  };
  const events: [EventTarget, string][] = [
    [globalThis, "pagehide"],
    [globalThis, "pageshow"],
    [document, "freeze"],
    [document, "resume"],
  ];
  for (const [target, type] of events) target.addEventListener(type, onEvent);
  return () => {
    for (const [target, type] of events) target.removeEventListener(type, onEvent);
  };
}
