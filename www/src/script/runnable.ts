// Decides which of the manual's code blocks can be opened in the editor. The build calls it in Node.

import type { SyntaxNode } from "@lezer/common";
import { parser } from "@lezer/javascript";
import { GLOBALS, MODULES } from "./environment.ts";
import { variablesAt } from "./scope.ts";

/** Whether `source` is a complete script that uses the package, and needs nothing that the sandbox lacks. */
export function isRunnable(source: string): boolean {
  const tree = parser.configure({ dialect: "ts" }).parse(source);
  const text = (node: SyntaxNode | null): string => (node ? source.slice(node.from, node.to) : "");
  const isDefined = (node: SyntaxNode): boolean =>
    GLOBALS.includes(text(node)) || text(node.parent) === "process.env" || variablesAt(node, source).has(text(node));
  const isSupported = (node: SyntaxNode): boolean => {
    switch (node.name) {
      // A module with exports is one part of a larger program.
      case "ExportDeclaration":
        return false;
      case "ImportDeclaration":
      case "DynamicImport":
        return MODULES.some((name) => name === text(node.getChild("String")).slice(1, -1));
      case "VariableName":
        return node.parent?.name === "ImportGroup" || isDefined(node);
      case "PropertyDefinition":
        return node.parent?.name !== "Property" || node.nextSibling !== null || isDefined(node);
      default:
        return !node.type.isError;
    }
  };
  const cursor = tree.cursor();
  while (cursor.next()) if (!isSupported(cursor.node)) return false;
  return tree.topNode.getChild("ImportDeclaration") !== null;
}
