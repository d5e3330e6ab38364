// Reads the type table, and substitutes type arguments on demand.

import type { MemberEntry, SignatureEntry, TypeId, TypeTable } from "./table.ts";

/** The alternatives of a value's type. An empty list means that the type is not known. */
export type Union = readonly Type[];

export interface Type {
  /** A literal type's name is its JSON text. */
  name(): string;
  members?(): Members;
  calls?(): readonly Signature[];
  constructors?(): readonly Signature[];
  element?(): Union;
  awaited?: (() => Union) | undefined;
}

export interface Member {
  type(): Union;
  readonly doc?: string | undefined;
  readonly isOptional?: boolean | undefined;
}

export type Members = ReadonlyMap<string, Member>;

export interface Signature {
  readonly parameters: readonly (Member & { readonly name: string })[];
  returns(typeArguments?: readonly Union[]): Union;
  readonly doc: string | undefined;
}

type Bindings = ReadonlyMap<TypeId, Union>;

function bind(outer: Bindings, parameters: readonly TypeId[] = [], values: readonly Union[] = []): Bindings {
  const bindings = new Map(outer);
  for (const [index, id] of parameters.entries()) if (values[index]?.length) bindings.set(id, values[index]);
  return bindings;
}

export class Library {
  readonly table: TypeTable;

  constructor(table: TypeTable) {
    this.table = table;
  }

  members(entries: Readonly<Record<string, MemberEntry>> = {}, bindings: Bindings = new Map()): Members {
    return new Map(Object.entries(entries).map(([name, entry]) => [name, this.#member(entry, bindings)]));
  }

  /** Returns a built-in type, such as `Array`, or a primitive type, such as `string`. */
  builtIn(name: string, typeArguments: readonly Union[] = []): Union {
    const id = this.table.types.findIndex((entry) => entry.name === name);
    return this.#resolve(id, bind(new Map(), this.table.types[id]?.typeParameters, typeArguments));
  }

  #member<T extends MemberEntry>(entry: T, bindings: Bindings): Omit<T, "type" | "doc"> & Member {
    return { ...entry, doc: this.table.docs[entry.doc ?? -1], type: () => this.#resolve(entry.type, bindings) };
  }

  #signature({ typeParameters, parameters, returns, doc }: SignatureEntry, bindings: Bindings): Signature {
    return {
      doc: this.table.docs[doc ?? -1],
      parameters: parameters.map((parameter) => this.#member(parameter, bindings)),
      returns: (typeArguments) => this.#resolve(returns, bind(bindings, typeParameters, typeArguments)),
    };
  }

  #resolve(id: TypeId | undefined, bindings: Bindings): Union {
    const entry = this.table.types[id ?? -1];
    if (id === undefined || !entry) return [];
    const bound = bindings.get(id);
    if (bound) return bound;
    const resolve = (other: TypeId | undefined): Union => this.#resolve(other, bindings);
    const { name, union, target, typeArguments = [], typeParameters = [], wrapper } = entry;
    if (union) return union.flatMap(resolve).map((type) => (name ? { ...type, name: () => name } : type));
    if (target !== undefined) {
      const parameters = this.table.types[target]?.typeParameters;
      // A constraint can refer to its own type parameter, as in `this`.
      const values = typeArguments.map((it, index) =>
        it === parameters?.[index] ? (bindings.get(it) ?? []) : resolve(it),
      );
      return this.#resolve(target, bind(new Map(), parameters, values));
    }
    const calls = (): Signature[] => entry.calls?.map((it) => this.#signature(it, bindings)) ?? [];
    return [
      {
        name: () => (name ? formatGeneric(name, typeParameters.map(resolve)) : formatSignature(calls()[0], " =>")),
        members: () => (wrapper === undefined ? this.members(entry.members, bindings) : membersOf(resolve(wrapper))),
        calls,
        constructors: () => entry.constructors?.map((it) => this.#signature(it, bindings)) ?? [],
        element: () => resolve(entry.element),
        awaited: name === "Promise" ? () => resolve(typeParameters[0]) : undefined,
      },
    ];
  }
}

/** Returns the members of all alternatives. The first alternative that has a member supplies its comment. */
export function membersOf(union: Union): Members {
  const all = new Map<string, Member>();
  for (const [name, member] of union.flatMap((type) => [...(type.members?.() ?? [])])) {
    const first = all.get(name);
    all.set(name, first ? { ...first, type: () => [...first.type(), ...member.type()] } : member);
  }
  return all;
}

export const memberType = (union: Union, name: string): Union => membersOf(union).get(name)?.type() ?? [];
export const callsOf = (union: Union): Signature[] => union.flatMap((type) => type.calls?.() ?? []);
export const elementOf = (union: Union): Union => union.flatMap((type) => type.element?.() ?? []);
export const awaitedOf = (union: Union): Union => union.flatMap((type) => type.awaited?.() ?? type);

export function formatType(union: Union, isOptional = false): string {
  const names = new Set(union.map((type) => type.name()));
  if (isOptional) names.delete("undefined");
  if (names.has("true") && names.delete("false") && names.delete("true")) names.add("boolean");
  if (names.delete("undefined")) names.add("undefined");
  return [...names].join(" | ") || "unknown";
}

function formatGeneric(name: string, typeArguments: readonly Union[]): string {
  const texts = typeArguments.map((union) => formatType(union));
  if (texts.length === 0 || name === "Uint8Array") return name;
  if (name !== "Array" && name !== "ReadonlyArray") return `${name}<${texts.join(", ")}>`;
  return `${name === "Array" ? "" : "readonly "}${/ \| |=>/.test(`${texts}`) ? `(${texts})` : texts}[]`;
}

export const formatMember = (name: string, { type, isOptional }: Member): string =>
  `${name}${isOptional ? "?" : ""}: ${formatType(type(), isOptional)}`;

export function formatSignature(signature: Signature | undefined, arrow: ":" | " =>"): string {
  const parameters = signature?.parameters.map((it) => formatMember(it.name, it)) ?? [];
  return `(${parameters.join(", ")})${arrow} ${formatType(signature?.returns() ?? [])}`;
}
