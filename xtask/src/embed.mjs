// Writes NAME.embedded.cjs, a script that contains a Brotli-compressed wasm module. The script is CommonJS so
// that both module formats can load the same file. Usage: `node embed.mjs NAME.wasm BROTLI_QUALITY`

import { readFileSync, writeFileSync } from "node:fs";
import { brotliCompressSync, constants } from "node:zlib";

const [path, quality] = process.argv.slice(2);
const params = { [constants.BROTLI_PARAM_QUALITY]: Number(quality) };
const base64 = brotliCompressSync(readFileSync(path), { params }).toString("base64");
// An ES module bundle of esbuild cannot `require` a built-in module.
const script = `module.exports = () =>
  import("node:zlib").then((zlib) => zlib.brotliDecompressSync(Buffer.from("${base64}", "base64")));
`;
writeFileSync(path.replace(/\.wasm$/, ".embedded.cjs"), script);
