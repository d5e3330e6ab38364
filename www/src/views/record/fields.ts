// Splits a record and a ConsumeQueue entry into labeled fields, and decodes their values.

import type { ConsumeQueueEntry, MessageStorage } from "skylark-mq/admin";

/** A longer body shows only its start. */
const MAX_SHOWN_BYTES = 192;
const ENTRY_FIELDS = [
  ["commitLogOffset", 8],
  ["size", 4],
  ["tagsCode", 8],
] as const;

export interface Field {
  readonly name: string;
  readonly length: number;
  readonly hex: string;
  readonly value: string;
}

const hexOf = (bytes: Uint8Array): string[] => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0"));
const integerOf = (bytes: Uint8Array): bigint => BigInt.asIntN(8 * bytes.length, BigInt(`0x${hexOf(bytes).join("")}`));

export function recordFields({ record, fields }: Pick<MessageStorage, "record" | "fields">): readonly Field[] {
  let end = 0;
  return fields.map(({ name, length }) => {
    const bytes = record.subarray(end, end + (name === "body" ? Math.min(length, MAX_SHOWN_BYTES) : length));
    const more = bytes.length < length ? " …" : "";
    end += length;
    return { name, length, hex: hexOf(bytes).join(" ") + more, value: decode(name, bytes) + more };
  });
}

export function entryFields(entry: ConsumeQueueEntry): readonly Field[] {
  return ENTRY_FIELDS.map(([name, length]) => {
    const digits = BigInt.asUintN(8 * length, BigInt(entry[name]))
      .toString(16)
      .padStart(2 * length, "0");
    return { name, length, hex: digits.replace(/..(?!$)/g, "$& "), value: `${entry[name]}` };
  });
}

function decode(name: string, bytes: Uint8Array): string {
  const text = new TextDecoder().decode(bytes);
  if (name === "properties") return text.replaceAll("\x01", "=").replaceAll("\x02", "; ");
  if (name === "body" || name === "topic") return text.replace(/[\p{Cc}\ufffd]/gu, "·");
  if (name === "sysFlag") return decodeFlags(Number(integerOf(bytes)));
  if (name === "magicCode") return bytes[3] === 0xab ? "V2" : "V1";
  if (name.endsWith("Timestamp")) return new Date(Number(integerOf(bytes))).toJSON() ?? `${integerOf(bytes)}`;
  if (!name.endsWith("Host")) return `${integerOf(bytes)}`;
  const ip = bytes.subarray(0, -4);
  const host =
    ip.length === 4
      ? ip.join(".")
      : `[${hexOf(ip)
          .join("")
          .replace(/.{4}(?!$)/g, "$&:")}]`;
  return `${host}:${integerOf(bytes.subarray(-4))}`;
}

function decodeFlags(flags: number): string {
  const codec = flags & 1 && ["zlib", "LZ4", "Zstandard", "zlib"][(flags >> 8) & 7];
  const transaction = ["", "PREPARED", "COMMIT", "ROLLBACK"][(flags >> 2) & 3];
  return [`${flags}`, codec, transaction].filter(Boolean).join(" · ");
}
