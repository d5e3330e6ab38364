// Answers the editor's two questions: what can be typed at a position, and what the name at a position means.

import type { SyntaxNode, Tree } from "@lezer/common";
import { parser } from "@lezer/javascript";
import { calleeOf, Inference } from "./infer.ts";
import {
  callsOf,
  formatMember,
  formatSignature,
  type Library,
  type Member,
  type Members,
  membersOf,
  type Signature,
  type Union,
} from "./types.ts";

export interface Description {
  readonly declaration: string;
  /** Paragraphs, with code between backticks. */
  readonly doc: string | undefined;
}

export interface Suggestion {
  readonly label: string;
  /** Whether the suggestion is a required option, or another likely choice. */
  readonly isPreferred?: boolean;
  describe?(): Description;
}

export interface Suggestions {
  /** The start of the text that a suggestion replaces. */
  readonly from: number;
  /** Whether the list is specific enough to open before the user has started a word. */
  readonly isSpecific: boolean;
  readonly options: readonly Suggestion[];
}

const PARSER = parser.configure({ dialect: "ts" });
const CLOSERS: Readonly<Record<string, string>> = { "(": ")", "[": "]", "{": "}", InterpolationStart: "}`" };
const KEYWORDS =
  `async await break catch const continue else false finally for from function if import interface let new
  null of return switch throw true try type typeof while`.split(/\s+/);

function hasError(tree: Tree): boolean {
  const cursor = tree.cursor();
  while (cursor.next()) if (cursor.type.isError) return true;
  return false;
}

/** Closes the string and the brackets that are open at the end of `prefix`. */
function close(prefix: string): string {
  const open: string[] = [];
  PARSER.parse(prefix).iterate({
    enter({ name, from, to }) {
      if (CLOSERS[name]) open.unshift(CLOSERS[name]);
      else if (/^([)\]}]|InterpolationEnd)$/.test(name)) open.shift();
      else if (name === "String" && to === prefix.length) open.unshift(prefix.charAt(from));
    },
  });
  return prefix + open.join("");
}

function describeMember(name: string, member: Member, signature?: Signature): Description {
  const call = signature ?? (member.isOptional ? undefined : callsOf(member.type()).at(-1));
  return call
    ? { declaration: name + formatSignature(call, ":"), doc: call.doc ?? member.doc }
    : { declaration: formatMember(name, member), doc: member.doc };
}

/** Returns the names that can stand in the place of `node`. */
function candidates(inference: Inference, node: SyntaxNode): Members | undefined {
  const { parent, name } = node;
  const owner = parent?.parent;
  if (parent?.name === "ImportGroup")
    return new Map([...inference.exports(owner, "types"), ...inference.exports(owner, "values")]);
  if (parent?.name === "PatternProperty" && !node.prevSibling) return membersOf(inference.typeOf(owner));
  if (name === "PropertyName" && parent?.name === "MemberExpression")
    return membersOf(inference.typeOf(parent.firstChild));
  if (name === "PropertyDefinition" && owner?.name === "ObjectExpression") {
    const options = optionsOf(inference.expectedType(owner));
    return options.size > 0 || node.nextSibling ? options : inference.variables(node);
  }
  if (name === "TypeName") return inference.typeNames(node);
  return name === "VariableName" ? inference.variables(node) : undefined;
}

/** An object literal cannot stand for these types, although they have members. */
const NOT_OPTIONS = /^(undefined|string|number|bigint|Date|Uint8Array|".*"|.*\[\])$/;

/** Returns the keys that an object literal may have. Only the first alternative, the most likely one, requires any. */
function optionsOf(expected: Union): Members {
  const types = expected.filter((type) => !NOT_OPTIONS.test(type.name()));
  const all = [...membersOf(types)].map(([key, member]) => [key, { ...member, isOptional: true }] as const);
  return new Map([...all, ...membersOf(types.slice(0, 1))]);
}

export function suggest(library: Library, script: string, position: number): Suggestions | undefined {
  // The placeholder turns `client.` and `{ }` into complete syntax.
  const prefix = `${script.slice(0, position)}x`;
  let source = prefix + script.slice(position);
  let tree = PARSER.parse(source);
  if (hasError(tree) && tree.resolveInner(position, 1).parent?.name !== "ImportGroup") {
    source = close(prefix);
    tree = PARSER.parse(source);
  }
  const [node, inference] = [tree.resolveInner(position, 1), new Inference(library, source)];
  if (node.name === "String") {
    const labels = /Import/.test(node.parent?.name ?? "")
      ? Object.keys(library.table.modules)
      : inference.expectedType(node).flatMap((type) => /^"(.*)"$/.exec(type.name())?.[1] ?? []);
    return { from: node.from + 1, isSpecific: true, options: [...new Set(labels)].map((label) => ({ label })) };
  }
  const members = candidates(inference, node);
  if (!members) return undefined;
  const siblings = node.parent?.name === "Property" ? node.parent.parent?.getChildren("Property") : undefined;
  const used = new Set(siblings?.filter(({ from }) => from !== node.from).map((it) => inference.text(it.firstChild)));
  const options: Suggestion[] = [...members]
    .filter(([label]) => !used.has(label))
    .map(([label, member]) => ({
      label,
      isPreferred: siblings !== undefined && !member.isOptional,
      describe: () => describeMember(label, member),
    }));
  if (node.name === "VariableName") options.push(...KEYWORDS.map((label) => ({ label })));
  return { from: node.from, isSpecific: node.name === "PropertyName", options };
}

/** Describes the name that starts at or contains `position`. */
export function describe(
  library: Library,
  source: string,
  position: number,
): (Description & { readonly from: number; readonly to: number }) | undefined {
  const [node, inference] = [PARSER.parse(source).resolveInner(position, 1), new Inference(library, source)];
  const name = inference.text(node);
  const member =
    candidates(inference, node)?.get(name) ??
    (node.name === "VariableDefinition" ? inference.variables(node).get(name) : undefined);
  if (!member || member.type().length === 0) return undefined;
  const range = { from: node.from, to: node.to };
  if (node.name === "TypeName") return { ...range, declaration: `type ${name}`, doc: member.doc };
  let call = node.parent;
  while (call?.name === "MemberExpression" || call?.name === "InstantiationExpression") call = call.parent;
  const isCalled = call?.name === "CallExpression" && calleeOf(call)?.to === node.to;
  return { ...range, ...describeMember(name, member, isCalled ? inference.overloads(call)[0] : undefined) };
}
