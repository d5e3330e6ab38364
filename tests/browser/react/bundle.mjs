// Bundles test code that imports the built package and React's development build.

import { createRequire } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { build } from "rolldown";
import { builtPackage, root } from "../support.mjs";

/** Only the repository's root resolves `skylark-mq` to the built package. */
const { resolve } = createRequire(join(root, "package.json"));
const DEPENDENCY = /^(skylark-mq|react)/;

/**
 * Returns a module for a page of `servePackage`. It contains the hooks, and imports the rest of the package.
 *
 * @param {string} input
 * @param {string} [directory] The package's directory.
 */
export function bundle(input, directory = builtPackage()) {
  return compile(input, (id, importer) => {
    if (id === "skylark-mq") return { id: "/index.js", external: "absolute" };
    if (id.startsWith("../") && importer?.startsWith(directory)) return { id: id.slice(2), external: "absolute" };
    return DEPENDENCY.test(id) ? resolve(id).replace(builtPackage(), directory) : null;
  });
}

/**
 * Imports a module into this process.
 *
 * @param {string} input
 */
export async function importBundle(input) {
  const code = await compile(input, (id) =>
    DEPENDENCY.test(id) ? { id: pathToFileURL(resolve(id)).href, external: true } : null,
  );
  return import(`data:text/javascript,${encodeURIComponent(code)}`);
}

/** @type {(input: string, resolveId: import("rolldown").Plugin["resolveId"]) => Promise<string>} */
async function compile(input, resolveId) {
  const { output } = await build({
    input,
    external: /^node:/,
    plugins: [{ name: "resolve", resolveId }],
    transform: { define: { "process.env.NODE_ENV": '"development"' } },
    write: false,
  });
  return output[0].code;
}
