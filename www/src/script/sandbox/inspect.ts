// Formats a value for a script's output.

const MAX_DEPTH = 3;
const MAX_ITEMS = 100;

export function inspect(value: unknown, depth = 0): string {
  if (typeof value === "string") return depth === 0 ? value : JSON.stringify(value);
  if (typeof value === "bigint") return `${value}n`;
  if (typeof value === "function") return `[Function ${value.name}]`;
  if (typeof value !== "object" || value === null || value instanceof Error || value instanceof RegExp)
    return String(value);
  if (value instanceof Date) return value.toJSON();
  if (depth >= MAX_DEPTH) return "…";
  const list = <T>(items: readonly T[], format: (item: T) => string): string =>
    [...items.slice(0, MAX_ITEMS).map(format), ...(items.length > MAX_ITEMS ? ["…"] : [])].join(", ");
  if (Array.isArray(value) || value instanceof Set || value instanceof Uint8Array) {
    return `${Array.isArray(value) ? "" : `${value.constructor.name} `}[${list([...value], (item) => inspect(item, depth + 1))}]`;
  }
  const plain = (value as { toJSON?(): unknown }).toJSON?.() ?? value;
  if (typeof plain !== "object") return String(plain);
  const entries = plain instanceof Map ? [...plain] : Object.entries(plain);
  return `${plain instanceof Map ? "Map " : ""}{ ${list(entries, ([key, item]) => `${String(key)}: ${inspect(item, depth + 1)}`)} }`;
}
