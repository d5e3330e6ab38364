// Chooses a draft or an example, and deletes the open draft.

import Trash from "lucide-solid/icons/trash";
import { createSignal, For, type JSX, Show } from "solid-js";
import { navigate } from "../../data/route.ts";
import { f } from "../../i18n/index.ts";
import { EXAMPLES, exampleTitles, parseExample } from "../../script/examples.ts";
import { clearScript } from "../../script/runner.ts";
import { FormDialog } from "../../ui/dialog.tsx";
import { deleteDraft, drafts, parseDraftId } from "./drafts.ts";
import type { Source } from "./source.ts";
import { s } from "./strings.ts";

function draftTitle(id: string): string {
  const { base, createdAt } = parseDraftId(id);
  if (createdAt === undefined) return s().origins.draft;
  const example = parseExample(base);
  const original = example ? exampleTitles()[example] : s().origins[base === "shared" ? base : "draft"];
  return s().draftTitle(original, f().moment(createdAt, Date.now()));
}

/** Opens an example by its name, or a draft by its ID. */
function open(choice: string): void {
  clearScript();
  navigate({ place: "editor", [parseExample(choice) ? "example" : "draft"]: choice });
}

export function ScriptPicker(props: { readonly source: Source }): JSX.Element {
  const [deleting, setDeleting] = createSignal<string>();
  const chosen = (): string => props.source.draftId() ?? props.source.origin();
  const isStored = (): boolean => drafts().some(({ id }) => id === chosen());
  const option = (value: string, label: () => string): JSX.Element => (
    <option value={value} selected={value === chosen()}>
      {label()}
    </option>
  );
  const remove = async (id: string): Promise<void> => {
    deleteDraft(id);
    open(parseExample(parseDraftId(id).base) ?? "send");
  };
  return (
    <>
      <select aria-label={s().picker} data-testid="example" onChange={(event) => open(event.currentTarget.value)}>
        <Show when={!isStored() && !parseExample(chosen())}>
          <option selected disabled>
            {s().origins[chosen() === "shared" ? "shared" : "draft"]}
          </option>
        </Show>
        <Show when={drafts().length > 0}>
          <optgroup label={s().drafts}>
            <For each={drafts().map(({ id }) => id)}>{(id) => option(id, () => draftTitle(id))}</For>
          </optgroup>
        </Show>
        <optgroup label={s().examples}>{EXAMPLES.map((name) => option(name, () => exampleTitles()[name]))}</optgroup>
      </select>
      <Show when={isStored()}>
        <button
          type="button"
          aria-label={s().deleteDraft}
          title={s().deleteDraft}
          data-testid="delete-draft"
          onClick={() => setDeleting(chosen())}
        >
          <Trash size={14} />
        </button>
      </Show>
      <Show when={deleting()} keyed>
        {(id) => (
          <FormDialog
            danger
            title={s().deleteDraft}
            submitLabel={s().deleteDraft}
            onSubmit={() => remove(id)}
            onClose={() => setDeleting(undefined)}
          >
            <p>{s().deleteText(draftTitle(id))}</p>
          </FormDialog>
        )}
      </Show>
    </>
  );
}
