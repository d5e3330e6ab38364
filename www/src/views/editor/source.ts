// The editor's text: a shared script or an example if the URL names one, and otherwise the user's own script.

import { type Accessor, batch, createEffect, createMemo, createSignal, on } from "solid-js";
import { route, updateRoute } from "../../data/route.ts";
import { EXAMPLES, type ExampleName } from "../../script/examples.ts";
import { decodeScript, type LinkError } from "../../script/link.ts";
import { toast } from "../../ui/toast.tsx";
import { s } from "./strings.ts";

const SOURCES = import.meta.glob<string>("../../script/examples/*.js", {
  query: "?raw",
  import: "default",
  eager: true,
});
const DRAFT_KEY = "skylark.script";

const [draft, setDraft] = createSignal(localStorage.getItem(DRAFT_KEY));

export { draft };

export interface Source {
  readonly origin: Accessor<ExampleName | "draft" | "shared">;
  readonly text: Accessor<string>;
  readonly linkError: Accessor<LinkError["reason"] | undefined>;
  /** Makes `text` the user's own script. */
  edit(text: string): void;
}

export function createSource(): Source {
  const link = createMemo(() => route().script);
  const [shared, setShared] = createSignal<{ readonly text?: string; readonly error?: LinkError }>({});
  const decode = async (encoded: string | undefined): Promise<void> => {
    setShared({});
    if (encoded === undefined) return;
    const result = await decodeScript(encoded).then(
      (text) => ({ text }),
      (error: LinkError) => ({ error }),
    );
    if (encoded === link()) setShared(result);
  };
  createEffect(on(link, decode));
  const origin = createMemo(() => {
    if (link()) return "shared";
    return EXAMPLES.find((name) => name === route().example) ?? (draft() === null ? "send" : "draft");
  });
  let hasWarned = false;
  return {
    origin,
    text: () =>
      (origin() === "shared" ? shared().text : (SOURCES[`../../script/examples/${origin()}.js`] ?? draft())) ?? "",
    linkError: () => shared().error?.reason,
    edit(text) {
      batch(() => {
        if (origin() !== "draft") updateRoute({ script: undefined, example: undefined });
        setDraft(text);
      });
      try {
        localStorage.setItem(DRAFT_KEY, text);
      } catch {
        if (!hasWarned) toast(s().unsaved, "warn");
        hasWarned = true;
      }
    },
  };
}
