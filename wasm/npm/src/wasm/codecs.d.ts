// The contract between wasm/codecs/src/lib.rs and this package.

/** Returns the decompressed bytes, or undefined if they exceed `limit`. Throws if the input is invalid. */
export function lz4(input: Uint8Array, limit: number): Uint8Array | undefined;

/** Like `lz4`, for Zstandard. */
export function zstd(input: Uint8Array, limit: number): Uint8Array | undefined;

/** Instantiates the module. */
export default function init(options: { module_or_path: BufferSource | WebAssembly.Module }): Promise<unknown>;
