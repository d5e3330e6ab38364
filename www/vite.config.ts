// Builds the playground into target/www, where the server's build embeds it from.

import { fileURLToPath } from "node:url";
import { defineConfig, normalizePath, type Plugin } from "vite";
import solid from "vite-plugin-solid";
import { manual } from "./manual-plugin.ts";
import { scriptTypes } from "./types-plugin.ts";

const at = (path: string): string => normalizePath(fileURLToPath(new URL(path, import.meta.url)));

/** Lists all files, for the browser to keep them. */
const list: Plugin = {
  name: "list",
  // Vite first removes the chunks that hold only styles.
  enforce: "post",
  generateBundle(_, bundle) {
    // The demo cluster has no bridge, so the page never loads the bridge's worker or module. A page of the manual is kept once it is read.
    const source = JSON.stringify(Object.keys(bundle).filter((name) => /^assets\/(?!manual-page-|bridge-worker-|bridge-.*\.wasm$)/.test(name)));
    this.emitFile({ type: "asset", fileName: "files.json", source });
  },
};

export default defineConfig(() => {
  const npm = at("../target/npm/skylark-mq");
  return {
    base: "./",
    // Libraries are compiled from JSX too, so their templates also go through the Trusted Types policy.
    plugins: [solid({ solid: { moduleName: at("src/dom.ts") } }), manual(at("..")), scriptTypes(at(".")), list],
    resolve: {
      // The package as it is published, not its sources, which node_modules links to.
      alias: [
        { find: /^skylark-mq\/tab$/, replacement: `${npm}/tab.js` },
        { find: /^skylark-mq\/admin$/, replacement: `${npm}/commands.js` },
        { find: /^skylark-mq\/(typed|history)$/, replacement: `${npm}/$1/index.js` },
        { find: /^skylark-mq\/wasm/, replacement: `${npm}/wasm` },
        { find: /^skylark-mq$/, replacement: `${npm}/index.js` },
      ],
    },
    build: {
      outDir: at("../target/www"),
      emptyOutDir: true,
      target: "es2022",
      assetsInlineLimit: 0,
      modulePreload: { polyfill: false },
      reportCompressedSize: false,
      // The page loads the wasm module as a file, so the script that contains the module in base64 is left out.
      rolldownOptions: {
        external: [/client\.inline\.js$/],
        input: { index: at("index.html"), sw: at("src/offline.ts") },
        output: {
          // A service worker serves what lies beside it and below.
          entryFileNames: ({ name }) => (name === "sw" ? "sw.js" : "assets/[name]-[hash].js"),
          chunkFileNames: ({ facadeModuleId }) => `assets/${facadeModuleId?.endsWith(".md") ? "manual-page" : "[name]"}-[hash].js`,
          // The modules that every page loads compress better as one file. The service worker must stay on its own.
          codeSplitting: { groups: [{ name: "index", test: (id: string) => id !== at("src/offline.ts"), tags: ["$initial" as const] }] },
        },
      },
    },
    // The editor's sandbox cannot load files, so its worker must be one script.
    worker: { format: "es", rolldownOptions: { external: [/\.inline\.js$/], output: { codeSplitting: false } } },
  };
});
