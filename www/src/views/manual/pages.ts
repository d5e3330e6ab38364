// Loads the pages of the manual, which manual-plugin.ts compiles to HTML.

import { type Section, splitSections } from "./search.ts";

const ROOT = "../../../../";
const PAGES = import.meta.glob<string>(["../../../../docs/**/*.md", "../../../../*.md"], { import: "default" });

/** The page that lists all others. */
export const CONTENTS = "docs/README";

/** Returns a page's HTML, or undefined if there is no such page. */
export async function loadPage(name: string): Promise<string | undefined> {
  return PAGES[`${ROOT}${name}.md`]?.();
}

/** Returns the sections of each page. The search reads the pages themselves, so the build needs no index of the text. */
export function loadSections(): readonly Promise<readonly Section[]>[] {
  return Object.entries(PAGES)
    .map(([path, load]) => ({ name: path.slice(ROOT.length, -".md".length), load }))
    .filter(({ name }) => name !== CONTENTS)
    .map(async ({ name, load }) => splitSections(name, await load()));
}
