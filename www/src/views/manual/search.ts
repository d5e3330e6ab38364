// Searches the manual's sections, and finds the matching words in a text.

import MiniSearch from "minisearch";

/** A heading and the text up to the next one. */
export interface Section {
  readonly page: string;
  readonly pageTitle: string;
  /** The heading's anchor, or "" for the top of the page. */
  readonly id: string;
  readonly title: string;
  readonly text: string;
}

export type Span = readonly [start: number, end: number];

const HEADING = /<h([1-4]) id="manual-([^"]*)">(.*?)<\/h\1>/gs;
const ENTITIES: Readonly<Record<string, string>> = { amp: "&", lt: "<", gt: ">", quot: '"', "#39": "'" };
const WORD = /[\p{L}\p{N}_]{2,}/gu;
const STOP_WORDS = new Set("a an and are can do does for how i in is my of on the to what when why with".split(" "));
/** Guides rank before the reference, and the reference before pages for contributors. */
const PAGE_WEIGHTS: readonly (readonly [RegExp, number])[] = [
  [/^docs\/(start|concepts|clients|operate)\//, 1],
  [/^docs\/reference\/(?!api\/|cli$)|^SECURITY$/, 0.8],
  [/^docs\/reference\//, 0.6],
];
const OTHER_PAGES_WEIGHT = 0.5;
const MAX_TERMS = 8;
const MAX_PER_PAGE = 3;
const SNIPPET_LEAD = 40;
const SNIPPET_LENGTH = 160;

function plainText(html: string): string {
  return html
    .replace(/<(br|\/pre)>/g, " ")
    .replace(/<\/t[dh]>\s*<t[dh][^>]*>/g, " · ")
    .replace(/<[^>]*>/g, "")
    .replace(/&(#?\w+);/g, (entity, name: string) => ENTITIES[name] ?? entity)
    .replace(/\s+/g, " ")
    .trim();
}

/** Splits the HTML of a compiled page at its headings. */
export function splitSections(page: string, html: string): readonly Section[] {
  const headings = [...html.matchAll(HEADING)];
  const pageTitle = plainText(headings[0]?.[3] ?? page);
  return headings.map(({ 0: heading, 2: id = "", 3: title = "", index: start }, index) => ({
    page,
    pageTitle,
    id: index === 0 ? "" : id,
    title: plainText(title),
    text: plainText(html.slice(start + heading.length, headings[index + 1]?.index)),
  }));
}

/** Returns the significant words of a query without their endings, so that "retries" also finds "retry". */
function stems(query: string): string[] {
  const words = [...new Set(query.toLowerCase().match(WORD))];
  const significant = words.filter((word) => !STOP_WORDS.has(word));
  return (significant.length > 0 ? significant : words).slice(0, MAX_TERMS).map(stem);
}

function stem(word: string): string {
  return word.replace(/(?<=.{4})(ies|ing|ed|es|e|s|y)$/, "");
}

/** Returns a pattern for each word of a query. "up" does not find "upgrade". */
export function parseQuery(query: string): readonly RegExp[] {
  return stems(query).map((word) => new RegExp(word.length === 2 ? `${word}(?![a-z])` : word, "gi"));
}

/** Returns the words of `text` that begin with a term, in order. Each part of a camelCase name counts as a word. */
export function findMatches(text: string, terms: readonly RegExp[]): readonly Span[] {
  const spans: Span[] = [];
  for (const term of terms) {
    for (const { 0: match, index } of text.matchAll(term)) {
      if (/^([a-z][a-z]|[A-Z][A-Za-z])$/.test(text.slice(Math.max(0, index - 1), index && index + 1))) continue;
      const end = index + match.length;
      spans.push([index, end + text.slice(end, end + 20).search(/[^a-z]|$/)]);
    }
  }
  return spans.sort(([a], [b]) => a - b).filter(([start], index) => start >= (spans[index - 1]?.[1] ?? 0));
}

/** Indexes `sections`. The returned function lists those that contain all words of a query, best first. */
export function createSearch(sections: readonly Section[]): (query: string) => readonly Section[] {
  const index = new MiniSearch({
    fields: ["topTitle", "title", "pageTitle", "text"],
    tokenize: (text) => text.match(WORD) ?? [],
    // Each part of a camelCase or snake_case name counts as a word too.
    processTerm: (word) =>
      [...new Set([word, ...word.split(/(?<=[a-z])(?=[A-Z])|_/)])].map((part) => stem(part.toLowerCase())),
    searchOptions: {
      combineWith: "AND",
      tokenize: stems,
      processTerm: (word) => word,
      prefix: (word) => word.length > 2,
      boost: { topTitle: 2, title: 2, pageTitle: 0.7 },
      boostDocument: (id: number) =>
        PAGE_WEIGHTS.find(([pattern]) => pattern.test(sections[id]?.page ?? ""))?.[1] ?? OTHER_PAGES_WEIGHT,
    },
  });
  index.addAll(sections.map((section, id) => ({ ...section, id, topTitle: section.id === "" ? section.title : "" })));
  return (query) => {
    const perPage = new Map<string, number>();
    const ranked = index.search(query).flatMap(({ id }) => sections[id] ?? []);
    return ranked.filter(({ page }) => {
      const count = (perPage.get(page) ?? 0) + 1;
      perPage.set(page, count);
      return count <= MAX_PER_PAGE;
    });
  };
}

/** Returns the passage of `text` that has the most of the terms. */
export function snippet(text: string, terms: readonly RegExp[]): string {
  let best = { at: 0, count: 0 };
  for (const [at] of findMatches(text, terms)) {
    const passage = text.slice(at, at + SNIPPET_LENGTH - SNIPPET_LEAD);
    const count = terms.filter((term) => passage.search(term) >= 0).length;
    if (count > best.count) best = { at, count };
  }
  const start = best.at <= SNIPPET_LEAD ? 0 : text.lastIndexOf(" ", best.at - SNIPPET_LEAD) + 1;
  const end = start + SNIPPET_LENGTH < text.length ? text.indexOf(" ", start + SNIPPET_LENGTH) : -1;
  return `${start > 0 ? "… " : ""}${end < 0 ? text.slice(start) : `${text.slice(start, end)} …`}`;
}
