// Converts message bodies to strings for text nodes. Nothing here produces markup (SEC-15).

import type { Message } from "skylark-mq";

const PREVIEW_CHARACTERS = 160;
const PREVIEW_HEX_BYTES = 24;

export interface Body {
  /** The decompressed bytes, or the stored bytes if `error` is set. */
  readonly bytes: Uint8Array;
  /** The reason that the body cannot be decompressed, or null. */
  readonly error: string | null;
}

/** Returns the body of a message from the client or from the operator API. Any producer can send a corrupt one (SEC-9). */
export function readBody(message: Pick<Message, "body"> & { readonly bodyError?: string | null }): Body {
  try {
    return { bytes: message.body, error: message.bodyError ?? null };
  } catch (error) {
    return { bytes: new Uint8Array(), error: error instanceof Error ? error.message : String(error) };
  }
}

/** Decodes UTF-8, or returns null if the bytes are invalid. With `isPrefix`, the last character may be incomplete. */
export function decodeText(bytes: Uint8Array, isPrefix = false): string | null {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isPrefix });
  } catch {
    return null;
  }
}

const hexByte = (byte: number): string => byte.toString(16).padStart(2, "0");

/** Returns a hex dump with 16 bytes per line: the offset, the bytes, and their printable ASCII characters. */
export function formatHex(bytes: Uint8Array): string {
  const lines: string[] = [];
  for (let offset = 0; offset < bytes.length; offset += 16) {
    const row = [...bytes.subarray(offset, offset + 16)];
    const hex = `${row.slice(0, 8).map(hexByte).join(" ")}  ${row.slice(8).map(hexByte).join(" ")}`;
    const ascii = row.map((byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${offset.toString(16).padStart(8, "0")}  ${hex.padEnd(48)}  ${ascii}`);
  }
  return lines.join("\n");
}

export function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Decodes the Unicode escapes of visible characters in JSON. */
function decodeEscapes(json: string): string {
  return json.replace(/\\\\|\\u[dD][89abAB][\da-fA-F]{2}\\u[\da-fA-F]{4}|\\u[\da-fA-F]{4}/g, (sequence) => {
    const character = JSON.parse(`"${sequence}"`) as string;
    return /[\p{C}\p{Z}"\\]/u.test(character) ? sequence : character;
  });
}

export interface JsonToken {
  readonly kind: "key" | "string" | "literal" | "syntax";
  readonly text: string;
}

/**
 * Indents valid JSON and stops after `limit` characters. It copies the text's own tokens instead of printing the parsed
 * value, so 64-bit integers and repeated keys appear as they were sent.
 */
export function formatJson(json: string, limit: number): { tokens: JsonToken[]; isComplete: boolean } {
  const tokens: JsonToken[] = [];
  let [depth, length] = [0, 0];
  const newline = (): string => `\n${"  ".repeat(depth)}`;
  const layOut = (text: string): JsonToken => {
    if (text === "{" || text === "[") depth++;
    if (text === "{" || text === "[" || text === ",") return { kind: "syntax", text: text + newline() };
    if (text === "}" || text === "]") {
      depth--;
      return { kind: "syntax", text: newline() + text };
    }
    if (text === ":") {
      tokens.push({ kind: "key", text: tokens.pop()?.text ?? "" });
      return { kind: "syntax", text: ": " };
    }
    if (/^[{[]/.test(text)) return { kind: "syntax", text: text.replace(/\s/g, "") };
    return { kind: text.startsWith('"') ? "string" : "literal", text: decodeEscapes(text) };
  };
  for (const match of splitJson(json)) {
    const { kind, text } = layOut(match);
    tokens.push({ kind, text: text.slice(0, limit - length) });
    length += text.length;
    if (length > limit) return { tokens, isComplete: false };
  }
  return { tokens, isComplete: true };
}

/** Splits valid JSON into strings, empty objects and arrays, punctuation marks and literals. */
function* splitJson(json: string): Generator<string> {
  const pattern = /"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;
  for (let match = pattern.exec(json); match !== null; match = pattern.exec(json)) {
    if (match[0] === '"') {
      // A pattern for the whole string would overflow the stack on a million escapes.
      let end = pattern.lastIndex;
      while (end < json.length && json[end] !== '"') end += json[end] === "\\" ? 2 : 1;
      pattern.lastIndex = Math.min(end + 1, json.length);
    }
    yield json.slice(match.index, pattern.lastIndex);
  }
}

/** Returns one short line for a list: the start of the text, or the first bytes in hex. */
export function preview(bytes: Uint8Array): string {
  const head = bytes.subarray(0, PREVIEW_CHARACTERS * 4);
  const text = decodeText(head, head.length < bytes.length);
  if (text === null) {
    const hex = Array.from(bytes.subarray(0, PREVIEW_HEX_BYTES), hexByte).join(" ");
    return bytes.length > PREVIEW_HEX_BYTES ? `${hex} …` : hex;
  }
  const characters = [...(/^\s*[{["]/.test(text) ? decodeEscapes(text) : text).replace(/\s+/g, " ").trim()];
  const isCut = characters.length > PREVIEW_CHARACTERS || head.length < bytes.length;
  return characters.slice(0, PREVIEW_CHARACTERS).join("") + (isCut ? "…" : "");
}

export function toBase64(bytes: Uint8Array): string {
  let binary = "";
  for (let offset = 0; offset < bytes.length; offset += 8_192) {
    binary += String.fromCharCode(...bytes.subarray(offset, offset + 8_192));
  }
  return btoa(binary);
}
