// Adds the CommonJS form to the compiled npm package. Usage: `node commonjs.mjs PACKAGE_DIRECTORY`
//
// Each NAME.cjs is next to its NAME.js, so that relative paths to wasm files and workers are the same in both.

import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { build } from "rolldown";

const directory = resolve(process.argv[2]);
const manifest = JSON.parse(readFileSync(join(directory, "package.json"), "utf8"));
const entries = Object.values(manifest.exports).filter((entry) => entry.require !== undefined);

await writeGlueSources();
await writeModules();
writeDeclarations();

/**
 * Writes the glue that `skylark-mq/testing` evaluates once per test broker.
 *
 * @returns {Promise<void>}
 */
async function writeGlueSources() {
  const sources = {};
  for (const name of ["admin", "client", "server"]) {
    const { output } = await build({
      input: join(directory, `wasm/${name}.js`),
      output: { format: "cjs", exports: "named", strict: true, minify: true },
      write: false,
    });
    sources[name] = output[0].code;
  }
  writeFileSync(join(directory, "wasm/glue-sources.js"), `export const GLUE_SOURCES = ${JSON.stringify(sources)};\n`);
}

/** @returns {Promise<void>} */
async function writeModules() {
  await build({
    cwd: directory,
    input: entries.map((entry) => entry.default),
    platform: "node",
    external: ["react", /^#/],
    // Jest's jsdom environment lacks these globals.
    transform: { inject: { TextDecoder: ["util", "TextDecoder"], TextEncoder: ["util", "TextEncoder"] } },
    // `preserveModules` keeps "use client" in its file.
    checks: { moduleLevelDirective: false },
    output: {
      dir: directory,
      format: "cjs",
      exports: "named",
      strict: true,
      comments: false,
      preserveModules: true,
      entryFileNames: "[name].cjs",
      // Jest supports `import()` only with an experimental flag of Node.js.
      dynamicImportInCjs: false,
    },
  });
}

/** Copies the declarations that the entry points use, because TypeScript infers a file's format from its extension. */
function writeDeclarations() {
  const files = new Set(entries.map((entry) => join(directory, entry.types)));
  for (const file of files) {
    const text = readFileSync(file, "utf8").replace(/(?<=from |import\()"(\.[^"]+)\.js"/g, (_, path) => {
      files.add(join(dirname(file), `${path}.d.ts`));
      return `"${path}.cjs"`;
    });
    writeFileSync(file.replace(/\.ts$/, ".cts"), text);
  }
}
