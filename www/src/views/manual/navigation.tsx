// The ways through the manual: its contents, the outline of a page, and the pages before and after it.

import { createEffect, createMemo, createSignal, For, type JSX, on, onCleanup, Show } from "solid-js";
import { href, type Route } from "../../data/route.ts";
import { parseRoute } from "../../data/route-format.ts";
import { s } from "./strings.ts";

interface Entry {
  readonly title: string;
  readonly page: string;
}

export interface Chapter {
  readonly title: string;
  readonly entries: readonly Entry[];
}

/** A heading within this distance of the viewport's top, in px, begins the current section. */
const READING_LINE = 120;

const pageRoute = (item: string, section?: string): Route => ({ place: "manual", item, section });

/** Reads the chapters from the contents page, which has a heading and a list of links for each. */
export function readChapters(contents: Element): readonly Chapter[] {
  const chapters: { title: string; entries: Entry[] }[] = [];
  for (const element of contents.querySelectorAll("h2, li a[href^='#']")) {
    const [title, link] = [element.textContent, element.getAttribute("href")];
    if (link === null) chapters.push({ title, entries: [] });
    else chapters.at(-1)?.entries.push({ title, page: parseRoute(link).item ?? "" });
  }
  return chapters;
}

/** A list beside the text. In a narrow view, it collapses behind its title. */
function Panel(props: { readonly class: string; readonly title: string; readonly children: JSX.Element }): JSX.Element {
  const [isOpen, setOpen] = createSignal(false);
  return (
    <nav class={`manual-panel ${props.class}`} aria-label={props.title} data-testid={props.class}>
      <p>{props.title}</p>
      <button type="button" aria-expanded={isOpen()} onClick={() => setOpen(!isOpen())}>
        {props.title}
      </button>
      {/* biome-ignore lint/a11y: this handler only sees the clicks on links, which the keyboard also causes. */}
      <div lang="en" onClick={({ target }) => target.closest("a") && setOpen(false)}>
        {props.children}
      </div>
    </nav>
  );
}

export function Contents(props: { readonly chapters: readonly Chapter[]; readonly page: string }): JSX.Element {
  const current = (): Chapter | undefined =>
    props.chapters.find(({ entries }) => entries.some(({ page }) => page === props.page));
  return (
    <Panel class="manual-contents" title={s().contents}>
      <For each={props.chapters}>
        {(chapter) => (
          <details open={chapter === current()}>
            <summary>{chapter.title}</summary>
            <For each={chapter.entries}>
              {({ title, page }) => (
                <a href={href(pageRoute(page))} aria-current={page === props.page ? "page" : undefined}>
                  {title}
                </a>
              )}
            </For>
          </details>
        )}
      </For>
    </Panel>
  );
}

export function Outline(props: { readonly article: Element; readonly page: string }): JSX.Element {
  const headings = createMemo(() => [...props.article.querySelectorAll("h2, h3")]);
  const [current, setCurrent] = createSignal<Element>();
  const follow = (): void => {
    setCurrent(headings().findLast((heading) => heading.getBoundingClientRect().top < READING_LINE));
  };
  addEventListener("scroll", follow, { passive: true });
  onCleanup(() => removeEventListener("scroll", follow));
  // A long outline scrolls too. `scrollIntoView` would also move the page.
  createEffect(
    on(current, () => {
      const link = document.querySelector<HTMLElement>(".manual-outline [aria-current]");
      const panel = link?.closest("nav");
      if (link && panel) panel.scrollTop = link.offsetTop - panel.clientHeight / 2;
    }),
  );
  return (
    <Show when={headings().length > 1}>
      <Panel class="manual-outline" title={s().outline}>
        <For each={headings()}>
          {(heading) => (
            <a
              href={href(pageRoute(props.page, heading.id.slice("manual-".length)))}
              classList={{ nested: heading.tagName === "H3" }}
              aria-current={heading === current() ? "location" : undefined}
              // The URL may name this section already, in which case the route does not change.
              onClick={() => requestAnimationFrame(() => heading.scrollIntoView())}
            >
              {heading.textContent}
            </a>
          )}
        </For>
      </Panel>
    </Show>
  );
}

export function Neighbors(props: { readonly chapters: readonly Chapter[]; readonly page: string }): JSX.Element {
  const neighbor = (step: number): Entry | undefined => {
    const entries = props.chapters.flatMap((chapter) => chapter.entries);
    const index = entries.findIndex(({ page }) => page === props.page);
    return index < 0 ? undefined : entries[index + step];
  };
  const link = (step: number, rel: string, label: () => string): JSX.Element => (
    <Show when={neighbor(step)}>
      {(entry) => (
        <a href={href(pageRoute(entry().page))} rel={rel}>
          <small>{label()}</small> <span lang="en">{entry().title}</span>
        </a>
      )}
    </Show>
  );
  return (
    <Show when={neighbor(-1) ?? neighbor(1)}>
      <nav class="manual-neighbors" aria-label={s().neighbors}>
        {link(-1, "prev", () => s().previous)}
        {link(1, "next", () => s().next)}
      </nav>
    </Show>
  );
}
