// Completion and hover text for CodeMirror. The editor loads this module when the user first turns to it.

import table from "virtual:script-types";
import {
  acceptCompletion,
  autocompletion,
  type CompletionContext,
  type CompletionResult,
  closeBrackets,
  closeBracketsKeymap,
} from "@codemirror/autocomplete";
import { type Extension, Prec } from "@codemirror/state";
import { EditorView, hoverTooltip, keymap, type Tooltip } from "@codemirror/view";
import { type Description, describe, suggest } from "../../script/assist/index.ts";
import { Library } from "../../script/assist/types.ts";

const library = new Library(table);

const THEME = EditorView.theme({
  ".cm-tooltip": {
    border: "1px solid var(--line-strong)",
    borderRadius: "var(--radius-small)",
    background: "var(--surface)",
    boxShadow: "0 4px 16px var(--shadow-strong)",
    color: "var(--text)",
    font: "var(--tiny) / 1.5 var(--sans)",
  },
  ".cm-tooltip.cm-tooltip-autocomplete > ul": { minWidth: "11rem", maxHeight: "15em", fontFamily: "var(--mono)" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li": { padding: "0.15rem 0.5rem" },
  ".cm-tooltip-autocomplete ul li[aria-selected]": { background: "var(--accent)", color: "var(--on-accent)" },
  ".cm-completionMatchedText": { fontWeight: "bold", textDecoration: "none" },
  ".cm-tooltip.cm-completionInfo": { padding: "0" },
  ".description": { maxWidth: "min(28rem, 80vw)", padding: "0.4rem 0.6rem", overflowWrap: "anywhere" },
  ".description p": { margin: "0.4rem 0 0", whiteSpace: "pre-line" },
  ".description code": { fontFamily: "var(--mono)" },
  ".description > code": { color: "var(--in-text)" },
});

function element(tag: string, ...content: (Node | string)[]): HTMLElement {
  const node = document.createElement(tag);
  node.append(...content);
  return node;
}

function render({ declaration, doc }: Description): HTMLElement {
  const parts = doc?.split("`").map((text, index) => (index % 2 ? element("code", text) : text));
  const box = element("div", element("code", declaration), parts ? element("p", ...parts) : "");
  // The package's comments are in English, whatever the page's language.
  return Object.assign(box, { className: "description", lang: "en" });
}

function complete({ state, pos, explicit }: CompletionContext): CompletionResult | null {
  const found = suggest(library, `${state.doc}`, pos);
  if (!found || (found.from === pos && !explicit && !found.isSpecific)) return null;
  const options = found.options.map(({ label, isPreferred, describe }) => ({
    label,
    boost: isPreferred ? 1 : 0,
    ...(describe && { info: () => render(describe()) }),
  }));
  return { from: found.from, options, validFor: /^[\w$]*$/ };
}

function hover({ state }: EditorView, position: number, side: number): Tooltip | null {
  const found = describe(library, `${state.doc}`, side < 0 ? position - 1 : position);
  return found ? { pos: found.from, end: found.to, above: true, create: () => ({ dom: render(found) }) } : null;
}

export const assist: Extension = [
  THEME,
  closeBrackets(),
  autocompletion({ override: [complete], icons: false }),
  hoverTooltip(hover, { hideOnChange: true }),
  // A list that scrolls must be focusable.
  EditorView.updateListener.of(({ view }) => view.dom.querySelector("[role=listbox]")?.setAttribute("tabindex", "0")),
  // Tab moves the focus as usual while no list is open.
  Prec.high(keymap.of([{ key: "Tab", run: acceptCompletion }, ...closeBracketsKeymap])),
];
