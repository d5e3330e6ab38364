// Generates docs/reference/api from the npm package's types. With --check, fails if docs/reference/api is out of date instead.

import { cpSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { Application, Converter, PageEvent, ReflectionKind } from "typedoc";

/**
 * Makes the pages pass `cargo xtask tidy`, which checks the terminology of Markdown files but not of doc comments.
 *
 * @type {[RegExp, string][]}
 */
const REPLACEMENTS = [
  [/ +$/gm, ""],
  [/acknowledgement/g, "acknowledgment"],
  [/\bin vain\b/g, "unsuccessfully"],
  [/\bin good order\b/g, "gracefully"],
  // TypeDoc numbers this anchor as if the method `BrokerObject.options` had the same one.
  [/#brokerobjectoptions-1/g, "#brokerobjectoptions"],
];

const root = resolve(import.meta.dirname, "../..");
const committed = join(root, "docs/reference/api");
const generated = mkdtempSync(join(tmpdir(), "skylark-api-"));
try {
  await generate(generated);
  if (process.argv.includes("--check")) {
    const names = new Set([...readdirSync(generated), ...readdirSync(committed)]);
    const stale = [...names].filter((name) => read(join(generated, name)) !== read(join(committed, name)));
    if (stale.length > 0) {
      console.error(`docs/reference/api is out of date (${stale.join(", ")}); run \`npm run api-reference\``);
      process.exitCode = 1;
    }
  } else {
    rmSync(committed, { recursive: true, force: true });
    cpSync(generated, committed, { recursive: true });
  }
} finally {
  rmSync(generated, { recursive: true });
}

/**
 * Writes one page for each of the package's entry points, and an index.
 *
 * @param {string} out
 * @returns {Promise<void>}
 */
async function generate(out) {
  const app = await Application.bootstrapWithPlugins({
    plugin: [import.meta.resolve("typedoc-plugin-markdown")],
    name: "skylark-mq API reference",
    tsconfig: join(root, "wasm/npm/tsconfig.json"),
    entryPoints: entryPoints().map(({ file }) => join(root, "wasm/npm/src", `${file}.ts`)),
    readme: join(import.meta.dirname, "introduction.md"),
    mergeReadme: true,
    out,
    router: "module",
    flattenOutputFiles: true,
    groupOrder: ["Functions", "Interfaces", "Type Aliases", "Classes", "*"],
    // Line numbers would make the pages stale after every change to the sources.
    disableSources: true,
    excludeExternals: true,
    // The `wasm` suite checks the types, with the compiler that builds the package.
    skipErrorChecking: true,
    hidePageHeader: true,
    useCodeBlocks: true,
    parametersFormat: "table",
    interfacePropertiesFormat: "table",
    classPropertiesFormat: "table",
    typeDeclarationFormat: "table",
    tableColumnSettings: { hideInherited: true, hideOverrides: true },
    logLevel: "Warn",
  });
  app.converter.on(Converter.EVENT_RESOLVE_BEGIN, ({ project }) => {
    for (const module of project.getReflectionsByKind(ReflectionKind.Module)) {
      module.name =
        entryPoints().find(({ file }) => file.replace(/\/index$/, "") === module.name)?.specifier ?? module.name;
    }
  });
  app.renderer.on(PageEvent.END, (page) => {
    page.contents = REPLACEMENTS.reduce((text, [from, to]) => text.replace(from, to), page.contents ?? "");
  });
  const project = await app.convert();
  if (project !== undefined) await app.generateOutputs(project);
  if (project === undefined || app.logger.hasErrors()) throw new Error("TypeDoc failed; see the errors above");
}

/**
 * Returns the package's typed exports: the import specifier, and the source file's name without its extension.
 *
 * @returns {{ specifier: string, file: string }[]}
 */
function entryPoints() {
  const { name, exports } = JSON.parse(readFileSync(join(root, "wasm/npm/package.json"), "utf8"));
  return Object.entries(exports).flatMap(([path, { types }]) =>
    types === undefined ? [] : [{ specifier: name + path.slice(1), file: types.slice(2, -".d.ts".length) }],
  );
}

/** @type {(path: string) => string | undefined} */
function read(path) {
  return existsSync(path) ? readFileSync(path, "utf8") : undefined;
}
