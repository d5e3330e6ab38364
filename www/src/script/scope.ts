// Resolves variable names in a script's syntax tree. The parser tolerates errors, so the script may be incomplete.

import type { SyntaxNode } from "@lezer/common";

export function children(node: SyntaxNode | null): SyntaxNode[] {
  const all: SyntaxNode[] = [];
  for (let child = node?.firstChild; child; child = child.nextSibling)
    if (!child.name.endsWith("Comment")) all.push(child);
  return all;
}

const SCOPES = /^(Block|ForStatement|CatchClause|ArrowFunction|FunctionExpression|MethodDeclaration|Property)$/;

/** Yields the names that `node` declares for its own scope or its parent's. `var` is treated like `let`. */
function* declarations(node: SyntaxNode): Generator<SyntaxNode> {
  for (const child of children(node)) {
    const isEnum = child.name === "TypeDefinition" && node.name === "EnumDeclaration";
    if (child.name === "VariableDefinition" || isEnum) yield child;
    else if (child.name === "FunctionDeclaration") yield* child.getChildren("VariableDefinition");
    else if (!SCOPES.test(child.name)) yield* declarations(child);
  }
}

/** Returns the declaration of each variable that is visible at `node`. */
export function variablesAt(node: SyntaxNode, source: string): Map<string, SyntaxNode> {
  const variables = new Map<string, SyntaxNode>();
  for (let scope: SyntaxNode | null = node; scope; scope = scope.parent) {
    if (scope.parent && !SCOPES.test(scope.name) && scope.name !== "FunctionDeclaration") continue;
    for (const declaration of declarations(scope)) {
      const name = source.slice(declaration.from, declaration.to);
      if (!variables.has(name)) variables.set(name, declaration);
    }
  }
  return variables;
}
