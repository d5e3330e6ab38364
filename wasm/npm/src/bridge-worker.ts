// The script of the worker that runs a tab cluster's bridge. See tab/bridge.ts.

import { type RunningBridge, runBridge } from "./bridge/index.js";
import type { BridgeStatus, TabBridgeOptions } from "./bridge/types.js";
import type { Hello } from "./connect-types.js";
import { attend, type Parent } from "./crew.js";
import { UsageError } from "./errors.js";
import { TAB_NAMESRV } from "./way.js";

/** A message from the page to the worker. */
export type ToBridge =
  | { readonly start: Omit<TabBridgeOptions, "token">; readonly usesToken: boolean }
  /** The response to `tokenNeeded`: a token, or the reason that there is none. */
  | { readonly token: string; readonly isToken: boolean }
  | { readonly wake: true };

/** A message from the worker to the page. */
export type FromBridge =
  | { readonly link: Hello }
  | { readonly tokenNeeded: true }
  | { readonly status: BridgeStatus }
  | { readonly failed: string; readonly isPermanent: boolean };

attend((page: Parent<ToBridge, FromBridge>) => {
  let bridge: RunningBridge | undefined;
  let onToken: ((text: string, isToken: boolean) => void) | undefined;

  const fail = (error: unknown): void => {
    const failed = error instanceof Error ? error.message : String(error);
    page.postMessage({ failed, isPermanent: error instanceof UsageError });
  };
  const dialLocal = (address: string): MessagePort => {
    const { port1, port2 } = new MessageChannel();
    page.postMessage({ link: { address, port: port2 } }, [port2]);
    return port1;
  };
  const requestToken = (respond: typeof onToken): void => {
    onToken = respond;
    page.postMessage({ tokenNeeded: true });
  };

  page.onmessage = async ({ data }) => {
    if ("start" in data) {
      bridge = await runBridge(data.start, {
        namesrv: TAB_NAMESRV,
        dialLocal,
        provideToken: data.usesToken ? requestToken : undefined,
        onStatus: (status) => page.postMessage({ status }),
        onFailure: fail,
      }).catch((error: unknown) => void fail(error));
    } else if ("token" in data) {
      onToken?.(data.token, data.isToken);
    } else {
      bridge?.wake();
    }
  };
});
