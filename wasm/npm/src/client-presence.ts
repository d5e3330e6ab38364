// Lets a broker in a tab find out whether a client still exists, so that it can release that client's queue locks.
//
// The page that gave out a client's port holds a Web Lock for it. The browser releases that lock when the page unloads.

import { watchSuspension } from "./page-lifecycle.js";

const lockName = (clientId: string): string => `skylark-client ${clientId}`;

/** Announces a client, except while the page is suspended. Returns a function that ends the announcement. */
export function announceClient(clientId: string): () => void {
  let release = (): void => undefined;
  const hold = (): void => {
    const released = new Promise<void>((resolve) => {
      release = resolve;
    });
    void navigator.locks.request(lockName(clientId), { mode: "shared" }, () => released);
  };
  hold();
  const unwatch = watchSuspension((isSuspended) => (isSuspended ? release() : hold()));
  return () => {
    unwatch();
    release();
  };
}

export async function isClientGone(clientId: string): Promise<boolean> {
  const { held = [] } = await navigator.locks.query();
  return !held.some(({ name = "" }) => name === lockName(clientId));
}
