// Shortens the names in a module's glue and leaves its comments out, since pages without a bundler load it as it is. The names of the module's
// imports are shortened in both files, because each ends in a hash that does not compress. `node minify.mjs GLUE.js MODULE.wasm`
import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { minifySync } from "rolldown/utils";

const IMPORT_SECTION = 2;
/** The magic number and the version come before the first section, bytes. */
const PREAMBLE = 8;

const [gluePath, modulePath] = process.argv.slice(2);
const module = readFileSync(modulePath);
const long = WebAssembly.Module.imports(new WebAssembly.Module(module)).map(({ name }) => name).filter((name) => name.startsWith("__wb"));
// One name keeps a hash of them all, so that a module still refuses to start with cached glue that has other imports.
const hash = createHash("sha256").update(long.join()).digest("hex").slice(0, 8);
const short = new Map(long.map((name, at) => [name, `_${at === 0 ? hash : at.toString(36)}`]));

const glue = readFileSync(gluePath, "utf8").replace(/\b__wb\w+(?=:)/g, (name) => short.get(name) ?? name);
const { code, errors } = minifySync(gluePath, glue, { module: true });
if (errors.length > 0) throw new Error(`${gluePath} is no script: ${errors[0].message}`);
const missing = long.find((name) => !glue.includes(` ${short.get(name)}:`));
if (missing !== undefined) throw new Error(`${gluePath} does not define the import ${missing}`);
writeFileSync(gluePath, code);
writeFileSync(modulePath, renamed(module.toString("latin1")), "latin1");

/** The module with short names in its import section. Each character stands for one byte. */
function renamed(bytes) {
  for (let start = PREAMBLE; start < bytes.length; ) {
    let [at, size] = [start + 1, 0];
    for (let shift = 0, byte = 128; byte >= 128; shift += 7) {
      byte = bytes.charCodeAt(at++);
      size |= (byte & 127) << shift;
    }
    if (bytes.charCodeAt(start) === IMPORT_SECTION) {
      const section = long.reduce((section, name) => section.replace(sized(name), sized(short.get(name))), bytes.slice(at, at + size));
      return bytes.slice(0, start + 1) + sized(section) + bytes.slice(at + size);
    }
    start = at + size;
  }
  return bytes;
}

/** The bytes with their length before them, in LEB128. */
function sized(bytes) {
  let [prefix, rest] = ["", bytes.length];
  for (; rest >= 128; rest >>= 7) prefix += String.fromCharCode(128 | (rest & 127));
  return prefix + String.fromCharCode(rest) + bytes;
}
