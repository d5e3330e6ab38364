// The source text of each module's glue in CommonJS form, which xtask/src/commonjs.mjs generates.

export declare const GLUE_SOURCES: Readonly<Record<"admin" | "client" | "server", string>>;
