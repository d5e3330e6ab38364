// The manual's part of the search dialog.

import { createEffect, createMemo, createSignal, For, type JSX } from "solid-js";
import type { Route } from "../../data/route.ts";
import { loadSections } from "./pages.ts";
import { createSearch, findMatches, parseQuery, type Section, snippet } from "./search.ts";
import "./results.css";

export interface ManualResult {
  readonly name: string;
  readonly snippet: string;
  readonly to: Route;
}

export interface ManualSearch {
  results(): readonly ManualResult[];
  /** "incomplete" means that some pages could not be loaded. */
  state(): "idle" | "loading" | "ready" | "incomplete";
}

/** Searches the manual. Its pages load when `query` first has a word. */
export function createManualSearch(query: () => string, limit: number): ManualSearch {
  const [sections, setSections] = createSignal<readonly Section[]>([]);
  const [state, setState] = createSignal<ReturnType<ManualSearch["state"]>>("idle");
  const terms = createMemo(() => parseQuery(query()));
  createEffect(() => {
    if (terms().length === 0 || state() !== "idle") return;
    setState("loading");
    void Promise.allSettled(loadSections()).then((pages) => {
      setSections(pages.flatMap((page) => (page.status === "fulfilled" ? page.value : [])));
      setState(pages.every(({ status }) => status === "fulfilled") ? "ready" : "incomplete");
    });
  });
  const search = createMemo(() => createSearch(sections()));
  const results = createMemo(() =>
    search()(query())
      .slice(0, limit)
      .map(
        ({ page, pageTitle, id, title, text }): ManualResult => ({
          name: id === "" ? title : `${pageTitle} › ${title}`,
          snippet: snippet(text, terms()),
          to: { place: "manual", item: page, section: id, q: query() },
        }),
      ),
  );
  return { results, state };
}

/** Shows `text` with the words of `query` marked. */
export function Snippet(props: { readonly text: string; readonly query: string }): JSX.Element {
  const parts = (): readonly { text: string; isMatch: boolean }[] =>
    [0, ...findMatches(props.text, parseQuery(props.query)).flat()].map((start, index, bounds) => ({
      text: props.text.slice(start, bounds[index + 1]),
      isMatch: index % 2 === 1,
    }));
  return (
    <small class="manual-snippet" lang="en">
      <For each={parts()}>{({ text, isMatch }) => (isMatch ? <mark>{text}</mark> : text)}</For>
    </small>
  );
}
