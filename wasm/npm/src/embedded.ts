// Reads a wasm module in a server-side bundle. Bundlers for servers omit or move wasm files, but include every script.

import { bytes } from "./load.js";

/** Returns the module's file or, if that cannot be read, the copy in its `#embedded/*` script. */
export async function fileOrEmbedded(
  file: () => URL,
  script: () => Promise<{ default: (() => Promise<BufferSource>) | undefined }>,
): Promise<Response | BufferSource> {
  try {
    return await bytes(file);
  } catch (error) {
    // A page without a bundler cannot resolve the script's name.
    const decompress = (await script().catch(() => undefined))?.default;
    if (decompress === undefined) throw error;
    return decompress();
  }
}
