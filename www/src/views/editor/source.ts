// The editor's text: the shared script, example or draft that the URL names, and otherwise the last draft.

import { type Accessor, batch, createComputed, createEffect, createMemo, createSignal, on } from "solid-js";
import { navigate, route } from "../../data/route.ts";
import { language } from "../../i18n/index.ts";
import { localizeComments } from "../../script/comments.ts";
import { type ExampleName, parseExample } from "../../script/examples.ts";
import { decodeScript, type LinkError } from "../../script/link.ts";
import { toast } from "../../ui/toast.tsx";
import { lastDraftId, newDraftId, parseDraftId, readDraft, saveDraft } from "./drafts.ts";
import { s } from "./strings.ts";

const SOURCES = import.meta.glob<string>("../../script/examples/*.js", {
  query: "?raw",
  import: "default",
  eager: true,
});

export interface Source {
  readonly origin: Accessor<ExampleName | "draft" | "shared">;
  /** Defined if the origin is "draft". */
  readonly draftId: Accessor<string | undefined>;
  readonly text: Accessor<string>;
  readonly error: Accessor<LinkError["reason"] | "missing" | undefined>;
  /** Saves `text` in the open draft. An example, a link, or a draft that another tab has changed gets a new draft. */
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

  const example = createMemo(() => parseExample(route().example));
  const namedDraft = createMemo(() => route().draft);
  const draftId = createMemo(() => (link() || example() ? undefined : (namedDraft() ?? lastDraftId())));
  const origin = createMemo(() => (link() ? "shared" : draftId() ? "draft" : (example() ?? "send")));
  /** The open draft as this tab last read or wrote it. */
  const [draft, setDraft] = createSignal<string>();
  createComputed(on(draftId, (id) => setDraft(id && readDraft(id))));

  const text = createMemo(() => {
    if (origin() === "shared") return shared().text ?? "";
    if (origin() === "draft") return draft() ?? "";
    return localizeComments(SOURCES[`../../script/examples/${origin()}.js`] ?? "", language());
  });
  let hasWarned = false;
  return {
    origin,
    draftId,
    text,
    error: () => (origin() === "draft" && draft() === undefined ? "missing" : shared().error?.reason),
    edit(edited) {
      const open = draftId();
      const hasConflict = open !== undefined && (readDraft(open) ?? draft()) !== draft();
      const id = open && !hasConflict ? open : newDraftId(open ? parseDraftId(open).base : origin());
      if (hasConflict) toast(s().conflict, "warn");
      if (!saveDraft(id, edited) && !hasWarned) {
        toast(s().unsaved, "warn");
        hasWarned = true;
      }
      batch(() => {
        setDraft(edited);
        // The new history entry lets Back return to the original.
        if (id !== namedDraft()) navigate({ ...route(), script: undefined, example: undefined, draft: id });
      });
    },
  };
}
