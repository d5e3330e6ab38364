// Compiles each imported Markdown file to HTML, so that the playground has the manual wherever it is hosted.

import { posix } from "node:path";
import { Marked, type Tokens } from "marked";
import { gfmHeadingId } from "marked-gfm-heading-id";
import type { Plugin } from "vite";

export function manual(root: string): Plugin {
  return {
    name: "manual",
    transform(source: string, id: string): string | undefined {
      if (!id.endsWith(".md")) return undefined;
      const path = posix.relative(root, id);
      const marked = new Marked(gfmHeadingId({ prefix: "manual-" }), {
        renderer: {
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
      // A keyboard must be able to scroll wide code and tables.
      const html = marked.parse(source, { async: false }).replace(/<(pre|table)>/g, '<$1 tabindex="0">');
      return `export default ${JSON.stringify(`<article class="manual" lang="en">${html}</article>`)};`;
    },
  };
}
