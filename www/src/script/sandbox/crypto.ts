// The sandbox is not a secure context, so browsers give it no WebCrypto. `liteName` needs its SHA-256.

import { sha256 } from "@noble/hashes/sha2.js";

async function digest(algorithm: string, data: BufferSource): Promise<ArrayBufferLike> {
  if (algorithm !== "SHA-256") throw new Error(`cannot compute ${algorithm}: the sandbox supports only SHA-256`);
  const bytes = ArrayBuffer.isView(data)
    ? new Uint8Array(data.buffer, data.byteOffset, data.byteLength)
    : new Uint8Array(data);
  return sha256(bytes).buffer;
}

export function installDigest(): void {
  if (!crypto.subtle) Object.defineProperty(crypto, "subtle", { value: { digest } });
}
