// Converts TypeScript to JavaScript. Sucrase keeps every statement on its line, so errors need no source map.

import { transform } from "sucrase";

export const stripTypes = (source: string): string =>
  transform(source, { transforms: ["typescript"], disableESTransforms: true }).code;
