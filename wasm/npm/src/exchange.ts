// One question to a server over a link of its own, which is a WebSocket or a MessagePort.

import { ConnectionError, TimeoutError } from "./errors.js";
import { withTlsRemedy } from "./tls-errors.js";

interface Link {
  binaryType?: string;
  onopen?: ((event: object) => void) | null;
  onmessage?: ((event: { data?: unknown }) => void) | null;
  onclose?: ((event: { reason?: string }) => void) | null;
  onerror?: ((event: { message?: string }) => void) | null;
  send?(bytes: ArrayBuffer): void;
  postMessage?(bytes: ArrayBuffer): void;
  close(): void;
}

/** Avoids `instanceof`, which is false for a buffer of another realm. */
function isBinary(data: unknown): data is ArrayBuffer | Uint8Array {
  return typeof (data as { byteLength?: unknown } | undefined)?.byteLength === "number";
}

/** Sends a frame when the link is open, and resolves with the frame that comes back. */
export function exchange(link: object, frame: Uint8Array, timeout: number): Promise<Uint8Array> {
  const end = link as Link;
  return new Promise<Uint8Array>((resolve, reject) => {
    const timer = setTimeout(() => reject(new TimeoutError(`request timed out after ${timeout} ms`, 10002, "ACCESS_BROKER_TIMEOUT", true)), timeout);
    const fail = (why?: string): void => {
      clearTimeout(timer);
      reject(new ConnectionError(withTlsRemedy(why || "the connection closed before the response arrived"), 10001, "CONNECT_BROKER", true));
    };
    const send = (): void => {
      const bytes = frame.slice().buffer;
      if (end.send === undefined) end.postMessage?.(bytes);
      else end.send(bytes);
    };
    let came = new Uint8Array(0);
    end.binaryType = "arraybuffer";
    end.onopen = send;
    end.onclose = ({ reason }) => fail(reason);
    end.onerror = ({ message }) => fail(message);
    end.onmessage = ({ data }) => {
      // A port says null when its other end listens, and a text when it is gone.
      if (data === null) return send();
      // The connections that this package implements for Node pass a Uint8Array.
      if (!isBinary(data)) return fail(typeof data === "string" ? data : undefined);
      const all = new Uint8Array(came.length + data.byteLength);
      all.set(came);
      all.set(new Uint8Array(data), came.length);
      came = all;
      const length = came.length < 4 ? Infinity : 4 + new DataView(came.buffer).getUint32(0);
      if (came.length < length) return;
      clearTimeout(timer);
      resolve(came.subarray(0, length));
    };
  }).finally(() => {
    end.onclose = end.onmessage = null;
    // One stays: a WebSocket that is closed while it connects reports an error.
    end.onerror = () => undefined;
    end.close();
  });
}
