// The public types of a bridge, which copies topics between an embedded broker and a remote cluster.

import type { TokenProvider } from "../token-types.js";
import type { ConnectOptions } from "../types.js";

/** The settings of a bridge. The connection options apply to the remote cluster, as in `connect`. */
export interface BridgeOptions
  extends Pick<ConnectOptions, "accessKey" | "secretKey" | "tls" | "ca" | "resolve" | "WebSocket"> {
  /** The bridge's name: 1 to 64 letters, digits, `-` or `_`. Each device needs its own name, which must not change. */
  name: string;
  /** The URL of the remote cluster's NameServer or gateway, or a list of them, as for `connect`. */
  to: string | readonly string[];
  /**
   * The topics to copy to the remote cluster. `"a:b"` copies `a` to `b`, and `"a/b"` is the lite topic `b` of `a`. A new
   * entry starts at the oldest message, unless it ends with `@latest` or with an age such as `@24h`.
   */
  out?: readonly string[] | undefined;
  /** The topics to copy from the remote cluster, in the same notation as `out`. */
  in?: readonly string[] | undefined;
  /**
   * A JWT for the remote cluster, or a function that returns one. The remote cluster tracks the bridge's progress per
   * `sub` claim, so the claim must identify the device and must not change.
   */
  token?: string | TokenProvider | undefined;
  /**
   * The action when unsent messages fill `maxLogBytes` or the disk: refuse new sends (the default), or delete the
   * oldest unsent messages.
   */
  whenFull?: "refuse" | "dropOldest" | undefined;
  /**
   * The time after which the bridge sends a request on an idle connection, in ms (1,000 to 110,000). Keep it below the
   * idle timeout of any proxy. Default: 48,000.
   */
  keepaliveInterval?: number | undefined;
}

/** The settings of a tab cluster's bridge. It runs in a worker, which cannot call `resolve` or a `WebSocket` class. */
export type TabBridgeOptions = Omit<BridgeOptions, "resolve" | "WebSocket">;

/** A snapshot of a bridge's state. */
export interface BridgeStatus {
  /** The bridge's name. */
  readonly name: string;
  /** The address of the remote cluster, without credentials. */
  readonly remote: string;
  /** One entry for each topic in `out` and `in`. */
  readonly topics: readonly BridgedTopic[];
}

/** The state of one copied topic, summed over its queues. The counts start at 0 whenever the bridge starts. */
export interface BridgedTopic {
  /** `"out"` is from the embedded broker to the remote cluster. */
  readonly direction: "out" | "in";
  /** The topic that is read. A lite topic has the form `parent/name`. */
  readonly source: string;
  /** The topic that is written, in the same form. */
  readonly destination: string;
  /**
   * - `synced`: the destination has every message.
   * - `copying`: messages are being copied.
   * - `connecting`: the bridge is starting, and no attempt has failed yet.
   * - `offline`: a cluster is unreachable, or the token function fails. The bridge keeps retrying.
   * - `paused`: a cluster refuses requests, for example because a permission is missing. The bridge keeps retrying.
   * - `conflict`: another running bridge has the same name.
   * - `stopped`: the bridge is not running, for example because its files cannot be downloaded.
   */
  readonly state: "synced" | "copying" | "connecting" | "offline" | "paused" | "conflict" | "stopped";
  /** Whether the destination prevents duplicates. Absent until the bridge has reached the destination. */
  readonly exactlyOnce?: boolean;
  /** The number of messages that the destination does not have yet. Absent while it is unknown. */
  readonly lag?: number;
  /** The age of the oldest of those messages, in ms. Absent if there is none or its age is unknown. */
  readonly ageMs?: number;
  /** The most recent error, with its remedy. It can outlast its cause, so check `state` first. */
  readonly error?: string;
  /** The number of copied messages. */
  readonly copied: number;
  /** The number of messages that were not copied because they had already passed this bridge. */
  readonly skipped: number;
  /** The number of messages that the destination refused permanently. They are in the bridge's dead-letter queue. */
  readonly deadLettered: number;
  /** The number of messages that the source deleted before they were copied. */
  readonly lost: number;
}
