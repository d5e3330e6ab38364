// Requests signed as a user, where servers have users: on their way from the module to a WebSocket, as RocketMQ's clients do.
//
// The secret is handed to WebCrypto, which gives it to nobody again. Must stay true: frames leave in the order in which
// they came; a socket closes after the last of them.

import { UsageError } from "./errors.js";

interface Socket {
  send(piece: ArrayBuffer): void;
  close(): void;
}

/** Maximum size of a WebSocket message, as in wasm/src/driver.rs. */
const MAX_MESSAGE_BYTES = 1 << 20;
const encoder = new TextEncoder();

/** What makes a WebSocket sign the requests that are sent through it. */
export async function signer(accessKey: string, secretKey: string): Promise<(socket: object) => object> {
  const subtle = (globalThis.crypto as Partial<Crypto>).subtle;
  if (subtle === undefined) throw new UsageError("cannot sign requests: WebCrypto is unavailable; serve the page from HTTPS or localhost");
  const key = await subtle.importKey("raw", encoder.encode(secretKey), { name: "HMAC", hash: "SHA-1" }, false, ["sign"]);

  // A frame: its length, the header's, the header as JSON, the body.
  async function sign(frame: Uint8Array): Promise<ArrayBuffer> {
    const end = 8 + new DataView(frame.buffer, frame.byteOffset).getUint32(4);
    const header = JSON.parse(new TextDecoder().decode(frame.subarray(8, end))) as { flag: number; extFields?: Record<string, string> };
    const body = frame.subarray(end);
    if ((header.flag & 1) === 0) {
      const fields: Record<string, string> = { ...header.extFields, AccessKey: accessKey };
      const values = Object.keys(fields).sort().map((name) => fields[name]).join("");
      const signature = new Uint8Array(await subtle!.sign("HMAC", key, joined(encoder.encode(values), body)));
      header.extFields = { ...fields, Signature: btoa(String.fromCharCode(...signature)) };
    }
    const text = encoder.encode(JSON.stringify(header));
    const lengths = new DataView(new ArrayBuffer(8));
    lengths.setUint32(0, 4 + text.length + body.length);
    lengths.setUint32(4, text.length);
    return joined(new Uint8Array(lengths.buffer), text, body).buffer;
  }

  return (socket) => {
    const { send, close } = socket as Socket;
    let rest = new Uint8Array(0);
    let last: Promise<unknown> = Promise.resolve();
    return Object.assign(socket, {
      // This `send` takes an ArrayBuffer, even if the socket's own also takes a view.
      sendCopies: false,
      send(piece: ArrayBuffer) {
        rest = joined(rest, new Uint8Array(piece));
        while (rest.length >= 4) {
          const size = 4 + new DataView(rest.buffer, rest.byteOffset).getUint32(0);
          if (rest.length < size) break;
          const signed = sign(rest.subarray(0, size));
          rest = rest.subarray(size);
          // A socket that cannot send says so by its end.
          last = last.then(async () => {
            const frame = await signed;
            if (frame.byteLength <= MAX_MESSAGE_BYTES) return send.call(socket, frame);
            for (let at = 0; at < frame.byteLength; at += MAX_MESSAGE_BYTES) send.call(socket, frame.slice(at, at + MAX_MESSAGE_BYTES));
          }).catch(() => undefined);
        }
      },
      close: () => void last.then(() => close.call(socket)),
    });
  };
}

function joined(...parts: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  const all = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  let at = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
  }
  return all;
}
