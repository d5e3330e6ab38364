// Prepares a script for the sandbox. Browsers report no line for a syntax error in an imported module, so acorn does.

import { type AnyNode, getLineInfo, parse } from "acorn";
import { MODULES } from "./environment.ts";
import { type CompiledScript, MARK_LINE } from "./protocol.ts";

export class CompileError extends Error {
  readonly line: number;

  constructor(message: string, source: string, position: number) {
    super(message);
    this.line = getLineInfo(source, position).line;
  }
}

class ParseError extends CompileError {}

/** A call such as `f<T>(x)` is valid JavaScript too, but means two comparisons there. */
const TYPE_ARGUMENTS = /\w<[^;]*?>\s*\(/;

/** Loads TypeScript support only for a script that may need it. */
export async function compile(source: string): Promise<CompiledScript> {
  try {
    if (!TYPE_ARGUMENTS.test(source)) return compileJavaScript(source);
  } catch (error) {
    if (!(error instanceof ParseError)) throw error;
  }
  const { stripTypes } = await import("./strip-types.ts");
  return compileJavaScript(parseWith(stripTypes, source));
}

function compileJavaScript(source: string): CompiledScript {
  const edits: (readonly [start: number, end: number, part: CompiledScript[number]])[] = [];
  for (const node of descendants(parseWith(parseModule, source))) {
    if (node.type === "AwaitExpression") {
      const { start, end, loc } = node.argument;
      edits.push([start, start, ` ${MARK_LINE}(${loc?.start.line},`], [end, end, ")"]);
    } else if ("source" in node && node.source?.type === "Literal") {
      const { start, end, value } = node.source;
      const module = MODULES.find((name) => name === value);
      if (!module)
        throw new CompileError(
          `cannot import "${value}"; the editor provides only ${MODULES.join(", ")}`,
          source,
          start,
        );
      edits.push([start, end, { module }]);
    }
  }
  edits.sort(([a], [b]) => a - b);
  const parts = edits.flatMap(([start, , part], index) => [source.slice(edits[index - 1]?.[1], start), part]);
  return [...parts, source.slice(edits.at(-1)?.[1])];
}

const parseModule = (source: string): AnyNode =>
  parse(source, { ecmaVersion: "latest", sourceType: "module", locations: true, preserveParens: true });

/** Both parsers put the position of a syntax error in `pos`, and repeat it in the message. */
function parseWith<T>(parser: (source: string) => T, source: string): T {
  try {
    return parser(source);
  } catch (error) {
    throw new ParseError(String(error).replace(/ \(\d+:\d+\)$/, ""), source, (error as { pos?: number }).pos ?? 0);
  }
}

function* descendants(node: AnyNode): Generator<AnyNode> {
  yield node;
  for (const child of Object.values(node).flat()) if (typeof child?.type === "string") yield* descendants(child);
}
