// What the bindings in Rust offer: the contract between wasm/src/commands.rs and this package. See client.d.ts.

/** Brings a frame to the server at host:port, and its answer back. */
export type Exchange = (address: string, frame: Uint8Array) => Promise<Uint8Array>;

/** Runs a command. `flags` are names and values in turn. Answers JSON: `{answer, planned, notes}`, or `{failure, usage, refusal}`. */
export function run(command: string, flags: string[], namesrvs: string[], dryRun: boolean, exchange: Exchange): Promise<string>;

/** All commands as JSON. */
export function commands(): string;

/** Where panics are told, as sentences. */
export function onPanic(listener: (message: string) => void): void;

/** Starts the module. */
export default function init(options: { module_or_path: Response | BufferSource | WebAssembly.Module }): Promise<unknown>;
