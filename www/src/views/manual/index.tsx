// The manual. manual-plugin.ts compiles its pages, and each one loads when it is opened.

import { createEffect, createResource, type JSX, Show } from "solid-js";
import { href, route } from "../../data/route.ts";
import { template } from "../../dom.ts";
import { defineStrings } from "../../i18n/strings.ts";
import { Notice } from "../../ui/display.tsx";
import { createTitle } from "../../ui/page.tsx";
import { MOVED } from "./moved.ts";
import "./manual.css";

const PAGES = import.meta.glob<string>(["../../../../docs/**/*.md", "../../../../*.md"], { import: "default" });
const CONTENTS = "docs/README";

const s = defineStrings({
  en: { contents: "Contents of the manual", missing: "The manual has no such page." },
  zh: { contents: "手册目录（英文）", missing: "手册中没有这一页。" },
});

async function load(name: string): Promise<HTMLElement | null> {
  const html = await PAGES[`../../../../${name}.md`]?.();
  return html === undefined ? null : (template(html)() as HTMLElement);
}

export default function ManualView(): JSX.Element {
  const target = (): string[] => MOVED[route().item ?? ""]?.split("#") ?? [route().item ?? CONTENTS];
  const [page] = createResource(() => target()[0], load);
  const heading = (section = ""): Element | null | undefined => page()?.querySelector(`#manual-${CSS.escape(section)}`);
  createTitle(() => [page()?.querySelector("h1")?.textContent]);
  createEffect(() => (heading(route().section) ?? heading(target()[1]))?.scrollIntoView());
  return (
    <div class="view">
      <Show when={route().item}>
        <a href={href({ place: "manual" })}>{s().contents}</a>
      </Show>
      <Show when={page() !== null} fallback={<Notice tone="warn">{s().missing}</Notice>}>
        {page()}
      </Show>
    </div>
  );
}
