// The client for Cloudflare Workers, where sockets and timers belong to the request that created them. In any other
// request, the runtime rejects the client's writes and never fires its timers, so a call would hang.

import { WasmClient } from "./client.js";
import { UsageError } from "./errors.js";

interface WorkersGlobals {
  readonly WebSocketPair?: new () => { readonly 0: { readonly readyState: number } };
}

const { WebSocketPair } = globalThis as WorkersGlobals;

/** The consumer methods that wait for I/O. */
const WAITING_METHODS = ["next", "run", "runBatch", "close"];

/** Rejects calls from other requests. The request that connected can keep using the client. */
export class RequestBoundClient extends WasmClient {
  /** An I/O object of the request that connected. Reading its state throws in any other request. */
  readonly #probe = WebSocketPair && new WebSocketPair()[0];

  override get driver(): WasmClient["driver"] {
    this.#checkRequest();
    return super.driver;
  }

  override consumer(...args: Parameters<WasmClient["consumer"]>): ReturnType<WasmClient["consumer"]> {
    const consumer = super.consumer(...args);
    for (const name of WAITING_METHODS) {
      const method = Reflect.get(consumer, name) as (...args: unknown[]) => Promise<unknown>;
      Reflect.set(consumer, name, async (...args: unknown[]) => {
        this.#checkRequest();
        return method.apply(consumer, args);
      });
    }
    return consumer;
  }

  override async close(...args: Parameters<WasmClient["close"]>): Promise<void> {
    this.#checkRequest();
    return super.close(...args);
  }

  #checkRequest(): void {
    try {
      void this.#probe?.readyState;
    } catch {
      throw new UsageError(
        "cannot use the client: another request created it, and Cloudflare Workers do not share connections between " +
          "requests; connect once per request, or keep the client in a Durable Object",
      );
    }
  }
}
