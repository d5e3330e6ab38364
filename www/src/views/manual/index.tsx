// The manual: the contents, one page and its outline. Each page loads when it is opened.

import { createEffect, createMemo, createResource, For, type JSX, Show } from "solid-js";
import { Portal } from "solid-js/web";
import { route } from "../../data/route.ts";
import { template } from "../../dom.ts";
import { language } from "../../i18n/index.ts";
import { Notice } from "../../ui/display.tsx";
import { createTitle } from "../../ui/page.tsx";
import { CodeActions } from "./code.tsx";
import { Contents, Neighbors, Outline, readChapters } from "./navigation.tsx";
import { CONTENTS, loadPage } from "./pages.ts";
import { reveal } from "./reveal.ts";
import { s } from "./strings.ts";
import "./manual.css";

interface Page {
  readonly name: string;
  readonly article: Element;
}

async function load(name: string): Promise<Page | null> {
  const html = await loadPage(name);
  return html === undefined ? null : { name, article: template(html, true)() as Element };
}

export default function ManualView(): JSX.Element {
  const name = createMemo(() => route().item ?? CONTENTS);
  const [page] = createResource(name, load);
  const [chapters] = createResource(async () => {
    const contents = await load(CONTENTS);
    return contents ? readChapters(contents.article) : [];
  });
  createTitle(() => [page.latest?.article.querySelector("h1")?.textContent]);
  createEffect(() => {
    // The previous page stays until the next one has loaded.
    if (page.latest?.name !== name()) return;
    const { article } = page.latest;
    const heading = (section = ""): Element | null => article.querySelector(`#manual-${CSS.escape(section)}`);
    reveal(article, heading(route().section), route().q ?? "");
  });
  return (
    <div class="manual-view">
      <div class="manual-layout">
        <Contents chapters={chapters() ?? []} page={name()} />
        <Show when={page.latest} keyed fallback={<Notice tone="warn">{s().missing}</Notice>}>
          {({ name, article }) => (
            <>
              <Outline article={article} page={name} />
              <div class="manual-text">
                {article}
                <Neighbors chapters={chapters() ?? []} page={name} />
              </div>
              <For each={[...article.querySelectorAll(".manual-code")]}>
                {(block) => (
                  <Portal mount={block}>
                    <div class="manual-actions" lang={language()}>
                      <CodeActions block={block} />
                    </div>
                  </Portal>
                )}
              </For>
            </>
          )}
        </Show>
      </div>
    </div>
  );
}
