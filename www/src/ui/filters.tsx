// Filter fields whose values are parameters of the route.

import { createMemo, type JSX } from "solid-js";
import { route, updateRoute } from "../data/route.ts";
import { Field } from "./form.tsx";
import "./filters.css";

/** A scan starts this long after the last keystroke in a filter. */
export const TYPING_PAUSE_MS = 200;

type Bound = "since" | "until";

export function routeTime(name: Bound): Date | undefined {
  const at = new Date(route()[name] ?? Number.NaN);
  return Number.isNaN(at.getTime()) ? undefined : at;
}

/** A cursor is valid only with the filters of the page that returned it. */
export function setFilters(changes: Readonly<Record<string, string | undefined>>): void {
  updateRoute({ ...changes, cursor: undefined, older: undefined, newer: undefined });
}

/** Returns the value of a `datetime-local` field, which is in the browser's time zone. */
const localTime = (at: Date): string =>
  new Date(at.getTime() - at.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

export function TextFilter(props: {
  readonly name: string;
  readonly label: string;
  readonly example?: string;
}): JSX.Element {
  return (
    <Field label={props.label}>
      {(control) => (
        <input
          {...control}
          type="search"
          placeholder={props.example}
          value={route()[props.name] ?? ""}
          data-testid={`filter-${props.name}`}
          onInput={(event) => setFilters({ [props.name]: event.currentTarget.value })}
        />
      )}
    </Field>
  );
}

export function TimeFilter(props: {
  readonly name: Bound;
  readonly label: string;
  readonly disabled?: boolean;
}): JSX.Element {
  const value = createMemo(() => {
    const at = routeTime(props.name);
    return at ? localTime(at) : "";
  });
  const select = (text: string): void => {
    // The field has whole seconds, and the filter includes the chosen second.
    const at = new Date(new Date(text).getTime() + (props.name === "until" ? 999 : 0));
    setFilters({ [props.name]: Number.isNaN(at.getTime()) ? undefined : at.toISOString() });
  };
  return (
    <Field label={props.label}>
      {(control) => (
        <input
          {...control}
          type="datetime-local"
          step="1"
          max="9999-12-31T23:59:59"
          disabled={props.disabled}
          value={value()}
          data-testid={`filter-${props.name}`}
          onChange={(event) => event.currentTarget.validity.badInput || select(event.currentTarget.value)}
        />
      )}
    </Field>
  );
}
