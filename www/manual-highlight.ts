// Highlights the manual's code at build time, so that the browser loads no grammar.

import {
  bundledLanguages,
  codeToTokensWithThemes,
  createOnigurumaEngine,
  createShikiInternal,
  loadBuiltinWasm,
} from "@gerrit0/mini-shiki";

/** The TextMate scopes of each class in manual.css. The longest matching scope wins, and "plain" has no markup. */
const SCOPES: Readonly<Record<string, readonly string[]>> = {
  plain: ["keyword.operator", "string.unquoted.argument", "meta.template.expression", "storage.modifier.import"],
  keyword: ["keyword", "storage", "keyword.operator.new", "keyword.operator.expression", "variable.language"],
  string: ["string"],
  literal: ["constant.numeric", "constant.language", "constant.other.option"],
  name: [
    "entity.name.function",
    "entity.name.command",
    "entity.name.tag",
    "entity.name.type",
    "storage.type.java",
    "support.function",
    "support.type",
    "meta.function-call.generic",
    "keyword.other.definition.ini",
  ],
  comment: ["comment"],
};
const CLASSES = Object.keys(SCOPES);

await loadBuiltinWasm();
const shiki = await createShikiInternal({
  engine: createOnigurumaEngine(),
  // A theme can only assign colors, so each color is the index of a class.
  themes: [
    {
      name: "classes",
      fg: "#000000",
      settings: Object.values(SCOPES).map((scope, index) => ({
        scope: [...scope],
        settings: { foreground: `#00000${index}` },
      })),
    },
  ],
});

const escapeHtml = (text: string): string => text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");

/** Returns `code` as HTML. A language that Shiki does not know stays plain text. */
export async function highlight(code: string, language: string): Promise<string> {
  if (!Object.hasOwn(bundledLanguages, language)) return escapeHtml(code);
  const lang = language as keyof typeof bundledLanguages;
  await shiki.loadLanguage(bundledLanguages[lang]);
  // With a time limit, the output would depend on the machine's load.
  const lines = codeToTokensWithThemes(shiki, code, { lang, themes: { only: "classes" }, tokenizeTimeLimit: 0 });
  const render = (content: string, color = "0"): string => {
    const name = CLASSES[Number(color.at(-1))];
    return name === "plain" ? escapeHtml(content) : `<i class=code-${name}>${escapeHtml(content)}</i>`;
  };
  return lines
    .map((tokens) => tokens.map(({ content, variants }) => render(content, variants.only?.color)).join(""))
    .join("\n");
}
