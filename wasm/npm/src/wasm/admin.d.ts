// What the bindings in Rust offer: the contract between wasm/src/commands.rs and this package. See client.d.ts.

/** Brings a frame to the server at host:port, and its answer back. An isolated frame must be sent as it is, on a connection of its own. */
export type Exchange = (address: string, frame: Uint8Array, isIsolated: boolean) => Promise<Uint8Array>;

/** Runs a command. `flags` are names and values in turn. Answers JSON: `{answer, planned, notes}`, or `{failure, usage, refusal}`. */
export function run(command: string, flags: string[], namesrvs: string[], dryRun: boolean, exchange: Exchange): Promise<string>;

/** Runs an operation of wasm/src/operator. `args` and the result are JSON. */
export function operate(
  operation: string, args: string, namesrvs: string[], exchange: Exchange, bodies: Uint8Array[], progress: (resent: number, selected: number) => boolean,
): Promise<string>;

/** Parses a settings file and the `SKYLARK_*` variables in `env`. Returns `{values, warnings, errors}` as JSON. */
export function readSettings(text: string, file: string, env: object): string;

/** All commands as JSON. */
export function commands(): string;

/** Where panics are told, as sentences. */
export function onPanic(listener: (message: string) => void): void;

/** Starts the module. */
export default function init(options: { module_or_path: Response | BufferSource | WebAssembly.Module }): Promise<unknown>;
