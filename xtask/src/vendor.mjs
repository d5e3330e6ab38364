// Bundles the libraries that the modules in vendor/ export, so that the npm package has no dependencies (SEC-17).
// Usage: `node vendor.mjs PACKAGE_DIRECTORY`, in the repository's root.

import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { build } from "rolldown";

const LIBRARIES = { encoding: "@exodus/bytes/LICENSE", jose: "jose/LICENSE.md" };

for (const [name, license] of Object.entries(LIBRARIES)) {
  const path = join(process.argv[2], "vendor", name);
  await build({
    input: `wasm/npm/src/vendor/${name}.ts`,
    platform: "neutral",
    output: {
      file: `${path}.js`,
      minify: true,
      postBanner: `/*! ${license}\n\n${readFileSync(join("node_modules", license), "utf8")}*/`,
    },
  });
  // The declarations refer to the library, and no public type needs them.
  rmSync(`${path}.d.ts`);
}
