// The Vite configuration for the playground's development build (dev_page.rs): the playground's own configuration, with
// the development build of the npm package in place of the release build.

import { fileURLToPath } from "node:url";
import playground from "../../www/vite.config.ts";

const RELEASE = fileURLToPath(new URL("../../target/npm/skylark-mq", import.meta.url));
const DEVELOPMENT = fileURLToPath(new URL("../../target/dev-page/npm", import.meta.url));

/** @type {import("vite").UserConfigFnObject} */
export default (environment) => {
  const config = playground(environment);
  for (const alias of config.resolve.alias) {
    if (!alias.replacement.startsWith(RELEASE)) throw new Error(`${alias.replacement} is not in ${RELEASE}`);
    alias.replacement = alias.replacement.replace(RELEASE, () => DEVELOPMENT);
  }
  return config;
};
