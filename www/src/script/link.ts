// Converts between a script and the `script` parameter of a link: zlib, whose checksum detects damage, in base64url.

export const MAX_SCRIPT_BYTES = 64 << 10;
/** Chat and mail programs cut longer links. */
export const MAX_LINK_LENGTH = 8_000;

export class LinkError extends Error {
  readonly reason: "oversized" | "damaged";

  constructor(reason: LinkError["reason"]) {
    super(`the link is ${reason}`);
    this.reason = reason;
  }
}

export async function encodeScript(script: string): Promise<string> {
  const source = new Blob([script]);
  if (source.size > MAX_SCRIPT_BYTES) throw new LinkError("oversized");
  const packed = await new Response(source.stream().pipeThrough(new CompressionStream("deflate"))).arrayBuffer();
  const text = btoa(Array.from(new Uint8Array(packed), (byte) => String.fromCharCode(byte)).join(""));
  if (text.length > MAX_LINK_LENGTH) throw new LinkError("oversized");
  return text.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

export async function decodeScript(text: string): Promise<string> {
  // This limit also bounds the decompressed size, to about 6 MB.
  if (text.length > MAX_LINK_LENGTH) throw new LinkError("oversized");
  const bytes = await inflate(text).catch(() => Promise.reject(new LinkError("damaged")));
  if (bytes.byteLength > MAX_SCRIPT_BYTES) throw new LinkError("oversized");
  return new TextDecoder().decode(bytes);
}

async function inflate(text: string): Promise<ArrayBuffer> {
  const packed = Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), (char) => char.charCodeAt(0));
  return new Response(new Blob([packed]).stream().pipeThrough(new DecompressionStream("deflate"))).arrayBuffer();
}
