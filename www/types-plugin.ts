// Provides the module "virtual:script-types": the types and doc comments behind the editor's completion and hover text.

import { createRequire } from "node:module";
import { join } from "node:path";
import type TS from "typescript";
import type { Plugin } from "vite";
import type {
  DocId,
  MemberEntry,
  Namespace,
  SignatureEntry,
  TypeEntry,
  TypeId,
  TypeTable,
} from "./src/script/assist/table.ts";
import { GLOBALS, MODULES } from "./src/script/environment.ts";

const MODULE_ID = "virtual:script-types";
/** The built-in types whose members the table lists. The others would multiply its size. */
const BUILT_IN =
  /^(Abort(Controller|Signal)|(Readonly)?(Array|Map|Set)|(Array|Date|Object|Promise)Constructor|Console|Date|Error|JSON|Math|Number|Promise|String)$/;

export function scriptTypes(www: string): Plugin {
  return {
    name: "script-types",
    resolveId: (id) => (id === MODULE_ID ? `\0${id}` : undefined),
    load: (id) => (id === `\0${MODULE_ID}` ? `export default ${JSON.stringify(extractTypes(www))}` : undefined),
  };
}

/** `www` is the playground's directory, whose tsconfig.json locates the package's declaration files. */
export function extractTypes(www: string): TypeTable {
  // The repository's root has a TypeScript version without this API.
  const ts: typeof TS = createRequire(join(www, "package.json"))("typescript");
  const { paths } = ts.readConfigFile(join(www, "tsconfig.json"), ts.sys.readFile).config.compilerOptions;
  const files = MODULES.map((name) =>
    join(www, name === "skylark-mq/tab" ? "src/script/sandbox/tab.d.ts" : paths[name][0]),
  );
  const lib = ["lib.es2023.d.ts", "lib.esnext.disposable.d.ts", "lib.webworker.d.ts"];
  const program = ts.createProgram(files, { strict: true, lib, types: [] });
  const checker = program.getTypeChecker();
  const extractor = new Extractor(ts, checker);
  const modules = files.map((file, index) => {
    const source = program.getSourceFile(file);
    const module = source && checker.getSymbolAtLocation(source);
    if (!module) throw new Error(`cannot read the types in ${file}; build the npm package first`);
    return [MODULES[index], extractor.namespace(checker.getExportsOfModule(module))];
  });
  const meaning = ts.SymbolFlags.Value | ts.SymbolFlags.Type;
  const globals = GLOBALS.flatMap((name) => checker.resolveName(name, undefined, meaning, false) ?? []);
  const { types, docs } = extractor;
  return { globals: extractor.namespace(globals), modules: Object.fromEntries(modules), types, docs };
}

const nonEmpty = <T>(items: readonly T[] | undefined): readonly T[] | undefined => (items?.length ? items : undefined);

class Extractor {
  readonly types: TypeEntry[] = [];
  readonly docs: string[] = [];
  readonly #ids = new Map<TS.Type, TypeId>();
  readonly #ts: typeof TS;
  readonly #checker: TS.TypeChecker;

  constructor(ts: typeof TS, checker: TS.TypeChecker) {
    [this.#ts, this.#checker] = [ts, checker];
  }

  namespace(symbols: readonly TS.Symbol[]): Namespace {
    const { Alias, Type, Value } = this.#ts.SymbolFlags;
    const [values, types]: [Record<string, MemberEntry>, Record<string, MemberEntry>] = [{}, {}];
    for (const exported of symbols) {
      const symbol = exported.flags & Alias ? this.#checker.getAliasedSymbol(exported) : exported;
      if (symbol.flags & Value) values[exported.name] = this.#member(symbol);
      if (symbol.flags & Type)
        types[exported.name] = {
          type: this.#id(this.#checker.getDeclaredTypeOfSymbol(symbol)),
          doc: this.#doc(symbol),
        };
    }
    return { values, types };
  }

  #id(type: TS.Type): TypeId {
    let id = this.#ids.get(type);
    if (id === undefined) {
      // The ID is reserved first, because a type can refer to itself.
      id = this.types.push({}) - 1;
      this.#ids.set(type, id);
      this.types[id] = this.#entry(type);
    }
    return id;
  }

  #list(types: readonly TS.Type[] | undefined): readonly TypeId[] | undefined {
    return nonEmpty(types?.map((type) => this.#id(type)));
  }

  #entry(type: TS.Type): TypeEntry {
    const [{ TypeFlags, ObjectFlags }, checker] = [this.#ts, this.#checker];
    const name = checker.typeToString(type);
    if (type.flags & TypeFlags.TypeParameter) {
      const constraint = type.getConstraint();
      return { union: [this.#id(constraint ?? checker.getUnknownType())] };
    }
    if (type.isUnion()) {
      const keepsName = type.aliasSymbol && !type.aliasTypeArguments && !type.types.every((it) => it.isLiteral());
      return { name: keepsName ? name : undefined, union: this.#list(type.types) };
    }
    if (!(type.flags & (TypeFlags.Object | TypeFlags.Intersection))) {
      const isPrimitive = type.flags & (TypeFlags.StringLike | TypeFlags.NumberLike | TypeFlags.BigIntLike);
      return { name, wrapper: isPrimitive ? this.#id(checker.getApparentType(type)) : undefined };
    }
    // A mapped type such as the result of `Promise.all` depends on type inference, which the editor does not do.
    if (!type.aliasSymbol && name.includes(" in keyof ")) return { name: "unknown" };
    if (type.isIntersection() && type.types.some((it) => it.flags & TypeFlags.String))
      return { union: [this.#id(checker.getStringType())] };
    const reference = type as TS.TypeReference;
    const isInstance = reference.objectFlags & ObjectFlags.Reference && reference.target !== type;
    if (checker.isTupleType(type)) return { name, element: this.#element(type) };
    if (isInstance) {
      const typeArguments = checker.getTypeArguments(reference).slice(0, reference.target.typeParameters?.length ?? 0);
      return { target: this.#id(reference.target), typeArguments: this.#list(typeArguments) };
    }
    if (!type.isClassOrInterface()) {
      const isFunction = type.getCallSignatures().length > 0;
      return { name: isFunction ? undefined : name, ...this.#structure(type) };
    }
    const common = { name: type.symbol.name, typeParameters: this.#list(type.typeParameters) };
    return { ...common, ...this.#structure(type) };
  }

  #structure(type: TS.Type): TypeEntry {
    const { TypeFlags, ModifierFlags, getCombinedModifierFlags } = this.#ts;
    const isUsable = (symbol: TS.Symbol): boolean =>
      /^(?!prototype$)[a-z]\w*$/i.test(symbol.name) &&
      this.#isListed(symbol.declarations?.[0]) &&
      !(this.#checker.getTypeOfSymbol(symbol).flags & (TypeFlags.Undefined | TypeFlags.Never)) &&
      !symbol.declarations?.some((it) => getCombinedModifierFlags(it) & ModifierFlags.NonPublicAccessibilityModifier) &&
      !symbol.getJsDocTags().some(({ name }) => name === "deprecated");
    const members = nonEmpty(type.getProperties().filter(isUsable));
    return {
      members: members && Object.fromEntries(members.map((symbol) => [symbol.name, this.#member(symbol)])),
      calls: nonEmpty(type.getCallSignatures().map((it) => this.#signature(it))),
      constructors: nonEmpty(type.getConstructSignatures().map((it) => this.#signature(it))),
      element: this.#element(type),
    };
  }

  #element(type: TS.Type): TypeId | undefined {
    const method = type.getProperties().find(({ name }) => /^__@(asyncIterator|iterator)@/.test(name));
    const iterator = method && this.#checker.getTypeOfSymbol(method).getCallSignatures()[0]?.getReturnType();
    const element = iterator
      ? this.#checker.getTypeArguments(iterator as TS.TypeReference)[0]
      : type.getStringIndexType();
    return element && this.#id(element);
  }

  #member(symbol: TS.Symbol): MemberEntry {
    const { Optional, Method, Function: Func } = this.#ts.SymbolFlags;
    return {
      type: this.#id(this.#checker.getTypeOfSymbol(symbol)),
      // Each overload of a function has its own comment.
      doc: symbol.flags & (Method | Func) ? undefined : this.#doc(symbol),
      isOptional: symbol.flags & Optional ? true : undefined,
    };
  }

  #signature(signature: TS.Signature): SignatureEntry {
    const parameters = signature.parameters.map((symbol) => {
      const declaration = symbol.valueDeclaration as TS.ParameterDeclaration | undefined;
      return {
        name: `${declaration?.dotDotDotToken ? "..." : ""}${symbol.name}`,
        type: this.#id(this.#checker.getTypeOfSymbol(symbol)),
        isOptional: declaration?.questionToken ? (true as const) : undefined,
      };
    });
    return {
      typeParameters: this.#list(signature.typeParameters),
      parameters,
      returns: this.#id(signature.getReturnType()),
      doc: this.#doc(signature),
    };
  }

  /** Stores a doc comment with one line per paragraph. The comments of built-ins would double the table's size. */
  #doc(owner: TS.Symbol | TS.Signature): DocId | undefined {
    const text = owner
      .getDocumentationComment(this.#checker)
      .map(({ kind, text }) => (kind === "link" ? "`" : text))
      .join("")
      .replace(/(?<!\n)\n(?!\n)/g, " ");
    const declaration = "getDeclaration" in owner ? owner.declaration : owner.declarations?.[0];
    if (!text || this.#isBuiltIn(declaration)) return undefined;
    return this.docs.includes(text) ? this.docs.indexOf(text) : this.docs.push(text) - 1;
  }

  #isListed(member: TS.Declaration | undefined): boolean {
    if (!member || !this.#isBuiltIn(member)) return true;
    return this.#ts.isInterfaceDeclaration(member.parent) && BUILT_IN.test(member.parent.name.text);
  }

  #isBuiltIn(declaration: TS.Node | undefined): boolean {
    return /\/(typescript\/lib|@types|undici-types)\//.test(declaration?.getSourceFile().fileName ?? "");
  }
}
