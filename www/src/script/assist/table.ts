// The types that a script can reach. types-plugin.ts extracts them at build time, so the page needs no compiler.

/** An index into `TypeTable.types`. */
export type TypeId = number;
/** An index into `TypeTable.docs`. Many types share their members' comments. */
export type DocId = number;

export interface MemberEntry {
  readonly type: TypeId;
  readonly doc?: DocId | undefined;
  readonly isOptional?: true | undefined;
}

export interface ParameterEntry {
  /** A rest parameter's name starts with "...". */
  readonly name: string;
  readonly type: TypeId;
  readonly isOptional?: true | undefined;
}

export interface SignatureEntry {
  readonly typeParameters?: readonly TypeId[] | undefined;
  readonly parameters: readonly ParameterEntry[];
  readonly returns: TypeId;
  readonly doc?: DocId | undefined;
}

export interface TypeEntry {
  /** Absent if the name follows from the other fields. */
  readonly name?: string | undefined;
  /** The alternatives of a union. An unbound type parameter stands for its constraint, which is stored here. */
  readonly union?: readonly TypeId[] | undefined;
  /** The generic type that this type instantiates with `typeArguments`. */
  readonly target?: TypeId | undefined;
  readonly typeArguments?: readonly TypeId[] | undefined;
  readonly typeParameters?: readonly TypeId[] | undefined;
  /** The interface that has a primitive's methods. */
  readonly wrapper?: TypeId | undefined;
  readonly members?: Readonly<Record<string, MemberEntry>> | undefined;
  readonly calls?: readonly SignatureEntry[] | undefined;
  readonly constructors?: readonly SignatureEntry[] | undefined;
  /** The result of iterating or indexing. */
  readonly element?: TypeId | undefined;
}

export interface Namespace {
  readonly values: Readonly<Record<string, MemberEntry>>;
  readonly types: Readonly<Record<string, MemberEntry>>;
}

export interface TypeTable {
  readonly types: readonly TypeEntry[];
  readonly docs: readonly string[];
  readonly globals: Namespace;
  readonly modules: Readonly<Record<string, Namespace>>;
}
