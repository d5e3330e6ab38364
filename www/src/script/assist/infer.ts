// Infers the types of a script's expressions. It follows values from the package through the script, and checks nothing.

import type { SyntaxNode } from "@lezer/common";
import { children, variablesAt } from "../scope.ts";
import type { Namespace } from "./table.ts";
import {
  awaitedOf,
  callsOf,
  elementOf,
  formatMember,
  type Library,
  type Member,
  type Members,
  membersOf,
  memberType,
  type Signature,
  type Union,
} from "./types.ts";

type MaybeNode = SyntaxNode | null | undefined;

const isOperand = ({ name }: SyntaxNode): boolean => !/^[,()[\]{}]$/.test(name);
const operands = (node: MaybeNode): SyntaxNode[] => children(node ?? null).filter(isOperand);
const indexIn = (list: MaybeNode, node: SyntaxNode): number =>
  children(list ?? null).filter(({ name, to }) => name === "," && to <= node.from).length;

function objectType(members: Members, name?: string): Union {
  const fields = (): string => [...members].map(([key, member]) => formatMember(key, member)).join("; ");
  let isFormatting = false;
  const format = (): string => {
    if (isFormatting) return "…";
    isFormatting = true;
    const text = `{ ${fields()} }`;
    isFormatting = false;
    return text;
  };
  return [{ name: () => name ?? format(), members: () => members }];
}

export class Inference {
  readonly #library: Library;
  readonly #source: string;
  /** The results by node. An entry is empty while it is computed, which ends a cycle such as `const a = a`. */
  readonly #cache = new Map<string, Union>();

  constructor(library: Library, source: string) {
    [this.#library, this.#source] = [library, source];
  }

  text(node: MaybeNode): string {
    return node ? this.#source.slice(node.from, node.to) : "";
  }

  /** Returns the global and local variables that are visible at `node`. */
  variables(node: SyntaxNode): Members {
    const all = new Map(this.#library.members(this.#library.table.globals.values));
    for (const [name, declaration] of variablesAt(node, this.#source))
      all.set(name, this.#imported(declaration, "values") ?? { type: () => this.typeOf(declaration) });
    return all;
  }

  /** Returns the global, imported and declared types that are visible at `node`. */
  typeNames(node: SyntaxNode): Members {
    const all = new Map(this.#library.members(this.#library.table.globals.types));
    for (const [name, declaration] of variablesAt(node, this.#source)) {
      const imported = this.#imported(declaration, "types");
      if (imported) all.set(name, imported);
    }
    for (let scope = node.parent; scope; scope = scope.parent) {
      for (const { lastChild, node: statement } of children(scope)) {
        const name = this.text(statement.getChild("TypeDefinition"));
        const body = statement.getChild("Equals")?.nextSibling ?? lastChild;
        if (name) all.set(name, { type: () => this.typeOf(body).map((type) => ({ ...type, name: () => name })) });
      }
    }
    return all;
  }

  /** Returns what the module of an import declaration exports. */
  exports(declaration: MaybeNode, kind: keyof Namespace): Members {
    const module = this.text(declaration?.getChild("String")).slice(1, -1);
    return this.#library.members(this.#library.table.modules[module]?.[kind]);
  }

  /** Returns the type of an expression, a declared name, a pattern or a type annotation. */
  typeOf(node: MaybeNode): Union {
    if (!node) return [];
    const key = `${node.name} ${node.from} ${node.to}`;
    if (!this.#cache.has(key)) this.#cache.set(key, []).set(key, this.#infer(node));
    return this.#cache.get(key) ?? [];
  }

  /** Returns the type that the surrounding code expects of an expression. */
  expectedType(node: SyntaxNode): Union {
    const { parent } = node;
    switch (parent?.name) {
      case "ArgList":
        return this.overloads(parent.parent).flatMap((it) => parameterType(it, indexIn(parent, node)));
      case "Property":
        return parent.parent ? memberType(this.expectedType(parent.parent), this.text(parent.firstChild)) : [];
      case "ArrayExpression":
        return elementOf(this.expectedType(parent));
      case "ParenthesizedExpression":
      case "ConditionalExpression":
        return this.expectedType(parent);
      case "BinaryExpression":
        return parent.getChild("CompareOp") ? this.typeOf(parent.firstChild) : this.expectedType(parent);
      case "CaseLabel":
        return this.typeOf(parent.parent?.prevSibling);
      case "VariableDeclaration": {
        const annotation = node.prevSibling?.prevSibling;
        return annotation?.name === "TypeAnnotation" ? this.typeOf(annotation) : [];
      }
      default:
        return [];
    }
  }

  /**
   * Returns the signatures that a call may mean, with the best one first. Like the compiler, this prefers the first
   * overload that matches. An incomplete call gets the last one, which is by convention the most general.
   */
  overloads(call: MaybeNode): Signature[] {
    const callee = this.typeOf(calleeOf(call));
    const all = call?.name === "NewExpression" ? callee.flatMap((it) => it.constructors?.() ?? []) : callsOf(callee);
    if (all.length < 2) return all;
    const values = operands(call?.getChild("ArgList"));
    const accepts = (signature: Signature, isComplete: boolean): boolean =>
      values.every((value, index) => this.#fits(value, parameterType(signature, index), isComplete)) &&
      (!isComplete || signature.parameters.slice(values.length).every((it) => it.isOptional || isRest(it)));
    const possible = all.filter((it) => accepts(it, false));
    const best = possible.filter((it) => accepts(it, true)).slice(0, 1);
    return [...new Set([...best, ...(possible.length > 0 ? possible : all).toReversed()])];
  }

  /** Compares only the keys and Boolean values of an object literal, which is how the package's overloads differ. */
  #fits(value: SyntaxNode, expected: Union, isComplete: boolean): boolean {
    if (value.name === "BooleanLiteral") return expected.some((type) => type.name() === this.text(value));
    if (value.name !== "ObjectExpression") return expected.length > 0;
    const properties = new Map(value.getChildren("Property").map((it) => [this.text(it.firstChild), it.lastChild]));
    return expected.some((type) => {
      const members = membersOf([type]);
      // A key without a value may be the one that the user is typing.
      const isKnown = [...properties].every(
        ([key, it]) =>
          !it ||
          key === "..." ||
          it.name === "PropertyDefinition" ||
          this.#fits(it, members.get(key)?.type() ?? [], false),
      );
      return isKnown && (!isComplete || [...members].every(([key, it]) => it.isOptional || properties.has(key)));
    });
  }

  #infer(node: SyntaxNode): Union {
    const { firstChild: first, lastChild: last } = node;
    const library = this.#library;
    switch (node.name) {
      case "VariableName":
      case "PropertyDefinition":
        return this.variables(node).get(this.text(node))?.type() ?? [];
      case "VariableDefinition":
      case "ObjectPattern":
      case "ArrayPattern":
        return this.#declared(node);
      case "MemberExpression": {
        const [object, index] = [this.typeOf(first), node.getChild("[")?.nextSibling];
        const member = membersOf(object).get(index ? this.text(index).slice(1, -1) : this.text(last));
        return member?.type() ?? (index || membersOf(object).size === 0 ? elementOf(object) : []);
      }
      case "CallExpression":
      case "NewExpression": {
        const list = node.getChild("InstantiationExpression")?.lastChild ?? node.getChild("TypeArgList");
        return this.overloads(node)[0]?.returns(this.#typeArguments(list)) ?? [];
      }
      case "DynamicImport":
        return library.builtIn("Promise", [objectType(this.exports(node, "values"), "module")]);
      case "AwaitExpression":
        return awaitedOf(this.typeOf(last));
      case "ParenthesizedExpression":
        return this.typeOf(operands(node)[0]);
      case "PostfixExpression":
        return this.typeOf(first).filter((type) => type.name() !== "undefined");
      case "AssignmentExpression":
      case "TypeAnnotation":
      case "ReadonlyType":
        return this.typeOf(last);
      case "ConditionalExpression":
        return [...this.typeOf(children(node)[2]), ...this.typeOf(last)];
      case "BinaryExpression":
        return this.#binary(node);
      case "ArrowFunction":
      case "FunctionExpression":
        return this.#function(node);
      case "ObjectExpression":
        return objectType(new Map(node.getChildren("Property").flatMap((it) => this.#property(it))));
      case "ArrayExpression": {
        const isSpread = (item: SyntaxNode): boolean => item.prevSibling?.name === "Spread";
        const items = operands(node).flatMap((it) => (isSpread(it) ? elementOf(this.typeOf(it)) : this.typeOf(it)));
        return library.builtIn("Array", [items]);
      }
      case "String":
      case "TemplateString":
        return library.builtIn("string");
      case "Number":
        return library.builtIn(this.text(node).endsWith("n") ? "bigint" : "number");
      case "BooleanLiteral":
        return [{ name: () => "boolean" }];
      case "RegExp":
        return library.builtIn("RegExp");
      case "TypeName":
        return (
          this.typeNames(node).get(this.text(node))?.type() ?? [
            { name: () => this.text(node), ...library.builtIn(this.text(node))[0] },
          ]
        );
      case "ParameterizedType":
        return library.builtIn(this.text(first), this.#typeArguments(last));
      case "ArrayType":
        return library.builtIn("Array", [this.typeOf(first)]);
      case "UnionType":
        return children(node).flatMap((it) => this.typeOf(it));
      case "ObjectType":
        return objectType(new Map(node.getChildren("PropertyType").flatMap((it) => this.#property(it))));
      default:
        return [];
    }
  }

  #typeArguments(list: MaybeNode): Union[] {
    return list?.getChildren("Type").map((it) => this.typeOf(it)) ?? [];
  }

  #property(node: SyntaxNode): [string, Member][] {
    const value = node.lastChild;
    if (node.firstChild?.name === "Spread") return [...membersOf(this.typeOf(value))];
    const type = (): Union => (value?.name === "Block" ? this.#function(node) : this.typeOf(value));
    const key = this.text(node.getChild("PropertyDefinition"));
    return key ? [[key, { type, isOptional: node.getChild("Optional") !== null }]] : [];
  }

  #binary(node: SyntaxNode): Union {
    const [left, operator, right] = children(node);
    if (operator?.name === "as" && this.text(right) !== "const") return this.typeOf(right);
    if (operator?.name === "CompareOp") return [{ name: () => "boolean" }];
    const [a, b] = [this.typeOf(left), this.typeOf(right)];
    if (operator?.name === "LogicOp") return [...a.filter((type) => type.name() !== "undefined"), ...b];
    if (operator?.name === "ArithOp") return b[0]?.name() === "string" && this.text(operator) === "+" ? b : a;
    return /^(as|satisfies)$/.test(operator?.name ?? "") ? a : [];
  }

  #function(node: SyntaxNode): Union {
    const returns = (): Union => {
      const [annotation, body] = [node.getChild("TypeAnnotation"), node.lastChild];
      if (annotation) return this.typeOf(annotation);
      const result = this.typeOf(body?.name === "Block" ? children(body.getChild("ReturnStatement"))[1] : body);
      return node.getChild("async") ? this.#library.builtIn("Promise", [awaitedOf(result)]) : result;
    };
    const parameters = children(node.getChild("ParamList"))
      .filter(({ name }) => /^(VariableDefinition|ObjectPattern|ArrayPattern)$/.test(name))
      .map((it) => ({ name: this.text(it), type: () => this.typeOf(it) }));
    return [{ name: () => "function", calls: () => [{ parameters, returns, doc: undefined }] }];
  }

  #imported(name: SyntaxNode, kind: keyof Namespace): Member | undefined {
    if (name.parent?.name !== "ImportGroup") return undefined;
    const exported = name.prevSibling?.name === "as" ? name.prevSibling.prevSibling : name;
    return this.exports(name.parent.parent, kind).get(this.text(exported));
  }

  /** Returns the type of the value that a name or a pattern is bound to. */
  #declared(node: SyntaxNode): Union {
    const { parent, nextSibling } = node;
    const next = nextSibling?.name === "Optional" ? nextSibling.nextSibling : nextSibling;
    if (parent?.name === "FunctionDeclaration") return this.#function(parent);
    if (next?.name === "TypeAnnotation") return this.typeOf(next);
    const initial = (): Union => (next?.name === "Equals" ? this.typeOf(next.nextSibling) : []);
    switch (parent?.name) {
      case "ImportDeclaration":
        return objectType(this.exports(parent, "values"), "module");
      case "ForOfSpec":
        return elementOf(this.typeOf(parent.getChild("of")?.nextSibling));
      case "PatternProperty":
        return memberType(this.typeOf(parent.parent), this.text(parent.firstChild));
      case "ArrayPattern":
        return node.prevSibling?.name === "Spread" ? this.typeOf(parent) : elementOf(this.typeOf(parent));
      case "ParamList": {
        const owner = parent.parent?.name === "Property" ? parent : parent.parent;
        const [handler] = owner ? callsOf(this.expectedType(owner)) : [];
        return handler ? parameterType(handler, indexIn(parent, node)) : initial();
      }
      default:
        return initial();
    }
  }
}

export function calleeOf(call: MaybeNode): MaybeNode {
  const callee = children(call ?? null).find(({ name }) => name !== "new");
  return callee?.name === "InstantiationExpression" ? callee.firstChild : callee;
}

const isRest = ({ name }: { readonly name: string }): boolean => name.startsWith("...");

function parameterType({ parameters }: Signature, index: number): Union {
  const rest = parameters.slice(0, index + 1).find(isRest);
  return rest ? elementOf(rest.type()) : (parameters[index]?.type() ?? []);
}
