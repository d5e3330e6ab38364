// An example has each comment in English, followed by its Chinese translation in lines that start with "// zh: ".

import type { Language } from "../data/format.ts";

const COMMENT = /((?:^ *\/\/ (?!zh: ).*\n)+)((?:^ *\/\/ zh: .*\n)+)/gm;

/** Keeps only the comments in `language`. */
export function localizeComments(source: string, language: Language): string {
  return source
    .replaceAll("\r\n", "\n")
    .replace(COMMENT, (_, en: string, zh: string) => (language === "zh" ? zh.replaceAll("// zh: ", "// ") : en));
}
