// Scrolls to a section of a page, and marks the words that a search found in it.

import { findMatches, parseQuery } from "./search.ts";

/** The name of the `::highlight()` rule in manual.css. */
const HIGHLIGHT = "manual-match";

/** Shows the section that begins with `heading`, or the top of the page if there is none. */
export function reveal(article: Element, heading: Element | null, query: string): void {
  if (heading) heading.scrollIntoView();
  else scrollTo(0, 0);
  const ranges = findRanges(heading ?? article.querySelector("h1"), parseQuery(query));
  // Older browsers have no Custom Highlight API.
  CSS.highlights?.set(HIGHLIGHT, new Highlight(...ranges));
  // A section can be a long table, with the only match far below its heading.
  const [first] = ranges;
  if (first && first.getBoundingClientRect().bottom > innerHeight) {
    first.startContainer.parentElement?.scrollIntoView({ block: "center" });
  }
}

function findRanges(heading: Element | null, terms: readonly RegExp[]): readonly Range[] {
  const ranges: Range[] = [];
  for (let block = terms.length > 0 ? heading : null; block; block = block.nextElementSibling) {
    if (block !== heading && block.matches("h1, h2, h3, h4")) break;
    const walker = document.createTreeWalker(block, NodeFilter.SHOW_TEXT);
    for (let node = walker.nextNode(); node; node = walker.nextNode()) {
      for (const [start, end] of findMatches(node.nodeValue ?? "", terms)) {
        const range = new Range();
        range.setStart(node, start);
        range.setEnd(node, end);
        ranges.push(range);
      }
    }
  }
  return ranges;
}
