// The lessons that the user has completed in this browser.

import { createSignal } from "solid-js";
import type { AnyLessonName } from "../../learn/lessons.ts";

/** Stores the lessons' names, separated by spaces. */
const KEY = "skylark.lessons";

const load = (): ReadonlySet<string> => new Set(localStorage.getItem(KEY)?.split(" "));
const [completed, setCompleted] = createSignal(load());

export const isCompleted = (name: AnyLessonName): boolean => completed().has(name);

export function markCompleted(name: AnyLessonName): void {
  // Another tab may have completed a lesson since this one loaded.
  const names = setCompleted((known) => new Set([...load(), ...known, name]));
  try {
    localStorage.setItem(KEY, [...names].join(" "));
  } catch {
    // If storage is full, the mark lasts until the page is closed.
  }
}
