// Compiles each imported Markdown file to HTML, so that the playground has the manual wherever it is hosted.

import { posix } from "node:path";
import { Marked, type Tokens } from "marked";
import { gfmHeadingId } from "marked-gfm-heading-id";
import type { Plugin } from "vite";
import { highlight } from "./manual-highlight.ts";
import { isRunnable } from "./src/script/runnable.ts";

export function manual(root: string): Plugin {
  return {
    name: "manual",
    async transform(source: string, id: string): Promise<string | undefined> {
      if (!id.endsWith(".md")) return undefined;
      return `export default ${JSON.stringify(await compilePage(source, posix.relative(root, id)))};`;
    },
  };
}

/** Returns the HTML of the Markdown file at `path`, which is relative to the repository's root. */
export async function compilePage(source: string, path: string): Promise<string> {
  const blocks = new Map<string, string>();
  const marked = new Marked(gfmHeadingId({ prefix: "manual-" }), {
    renderer: {
      code: ({ raw }: Tokens.Code): string => blocks.get(raw) ?? "",
      // The images are screenshots of the playground itself.
      image: (): string => "",
      html: ({ text }: Tokens.HTML | Tokens.Tag): string => (text === "<br>" ? text : ""),
      link({ href, tokens }: Tokens.Link): string | false {
        if (href.startsWith("http")) return false;
        const [file, section] = href.split("#");
        const page = file ? posix.join(path, "..", file) : path;
        const text = this.parser.parseInline(tokens);
        if (!/^(docs\/.+|[^/]+)\.md$/.test(page)) return `<span title="${page}">${text}</span>`;
        const route = new URLSearchParams({
          place: "manual",
          item: page.slice(0, -3),
          ...(section && { section }),
        });
        return `<a href="#${`${route}`.replaceAll("&", "&amp;")}">${text}</a>`;
      },
    },
  });
  // All pages share the state of `gfmHeadingId`, so the parse itself must be synchronous.
  await Promise.all(
    marked.walkTokens(marked.lexer(source), async (token) => {
      if (token.type === "code") blocks.set(token.raw, await compileCode(token as Tokens.Code));
    }),
  );
  // A keyboard must be able to scroll wide code and tables.
  const html = marked.parse(source, { async: false }).replace(/<(pre|table)>/g, '<$1 tabindex="0">');
  return `<article class="manual" lang="en">${html}</article>`;
}

async function compileCode({ text, lang = "" }: Tokens.Code): Promise<string> {
  // Rustdoc's attributes follow the language, as in "rust,no_run".
  const [language = ""] = lang.split(",");
  const mark = ["js", "ts"].includes(language) && isRunnable(text) ? " data-runnable" : "";
  return `<div class="manual-code"${mark}><pre>${await highlight(text, language)}</pre></div>`;
}
