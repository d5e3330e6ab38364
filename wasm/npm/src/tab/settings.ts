// Reconciles the tabs of one cluster that were started with different options.
//
// The owner's options apply. A tab without a bridge is the owner only while no tab with a bridge is open, because it
// would neither send nor hold the other tab's messages.

import type { BridgeOptions } from "../bridge/types.js";
import { UsageError } from "../errors.js";
import { warnOnce } from "../warn-once.js";

/** The options that the tabs of a cluster should agree on, in a form that can be compared. */
export interface SharedSettings {
  /** The `bridge` option as JSON, without credentials. */
  readonly bridge: string | undefined;
  readonly maxLogBytes: number;
  readonly keepUnread?: boolean;
  /** Set from 0.2.0 on. A tab refuses an owner without it. */
  readonly hasDedup?: true;
}

export function sharedSettingsOf(
  bridge: BridgeOptions | undefined,
  maxLogBytes: number,
  keepUnread = true,
): SharedSettings {
  if (typeof keepUnread !== "boolean") throw new UsageError("invalid option keepUnread: expected true or false");
  const sorted = (mappings: readonly string[] = []): string[] => [...mappings].sort();
  const fields = bridge && [bridge.name, bridge.to, sorted(bridge.out), sorted(bridge.in), bridge.whenFull ?? "refuse"];
  return { bridge: JSON.stringify(fields), maxLogBytes, keepUnread, hasDedup: true };
}

/** Returns whether this tab should run the broker in place of the owner. */
export function shouldTakeOver(own: SharedSettings, owner: SharedSettings): boolean {
  return Boolean(own.bridge) && !owner.bridge;
}

/** Warns about options of this tab that do not apply. */
export function warnIfOverridden(own: SharedSettings, owner: SharedSettings | undefined): void {
  for (const option of ["bridge", "maxLogBytes", "keepUnread"] as const) {
    const isDefault = option === "keepUnread" ? own[option] : !own[option];
    if (isDefault || own[option] === owner?.[option]) continue;
    warnOnce(
      `ignoring this tab's ${option} option while another tab owns the cluster with a different one; close or reload the other tab`,
    );
  }
}

/** Announces that this worker's tab has a bridge, until the worker ends. */
export function announceBridge(store: string): void {
  void navigator.locks.request(lockName(store), { mode: "shared" }, () => new Promise(() => undefined));
}

/** Returns true if any tab of the cluster has a bridge. */
export function isBridgeAnnounced(store: string): Promise<boolean> {
  return navigator.locks.request(lockName(store), { ifAvailable: true }, (lock) => lock === null);
}

/** The prefix differs from that of a store's lock, so no cluster name can collide with this name. */
function lockName(store: string): string {
  return `bridge of ${store}`;
}
