// The user's scripts in localStorage. Each has its own key, so that saving one never rewrites another.

import { createSignal } from "solid-js";

/** Earlier releases kept their only draft under this key. It remains valid as the draft `LEGACY_ID`. */
const KEY = "skylark.script";
const LEGACY_ID = "script";
const LAST_KEY = "skylark.lastDraft";

export interface Draft {
  readonly id: string;
  /** An example's name, "shared", or "script" for the draft of an earlier release. */
  readonly base: string;
  readonly createdAt: number | undefined;
}

/** The drafts that did not fit into the storage. They last until the page closes. */
const unsaved = new Map<string, string>();
const keyOf = (id: string): string => (id === LEGACY_ID ? KEY : `${KEY}.${id}`);

export function parseDraftId(id: string): Draft {
  const [base = "", time = ""] = id.split(".");
  return { id, base, createdAt: Number.parseInt(time, 36) || undefined };
}

export const newDraftId = (base: string): string =>
  [base, Date.now().toString(36), Math.random().toString(36).slice(2, 6)].join(".");

function listDrafts(): readonly Draft[] {
  const keys = Object.keys(localStorage).filter((key) => key === KEY || key.startsWith(`${KEY}.`));
  const ids = new Set([...keys.map((key) => key.slice(KEY.length + 1) || LEGACY_ID), ...unsaved.keys()]);
  return [...ids].map(parseDraftId).sort((a, b) => (b.createdAt ?? 0) - (a.createdAt ?? 0));
}

const [drafts, setDrafts] = createSignal(listDrafts(), {
  equals: (a, b) => a.length === b.length && a.every(({ id }, index) => id === b[index]?.id),
});
addEventListener("storage", () => setDrafts(listDrafts()));

/** All drafts, newest first. */
export { drafts };

export const readDraft = (id: string): string | undefined =>
  unsaved.get(id) ?? localStorage.getItem(keyOf(id)) ?? undefined;

/** Returns the draft that was edited last in any tab. */
export function lastDraftId(): string | undefined {
  const all = listDrafts();
  return (all.find(({ id }) => id === localStorage.getItem(LAST_KEY)) ?? all[0])?.id;
}

/** Returns false if the storage is full. */
export function saveDraft(id: string, text: string): boolean {
  unsaved.set(id, text);
  try {
    localStorage.setItem(keyOf(id), text);
    unsaved.delete(id);
    localStorage.setItem(LAST_KEY, id);
  } catch {
    // The caller warns if the text itself was not saved.
  }
  setDrafts(listDrafts());
  return !unsaved.has(id);
}

export function deleteDraft(id: string): void {
  unsaved.delete(id);
  localStorage.removeItem(keyOf(id));
  setDrafts(listDrafts());
}
