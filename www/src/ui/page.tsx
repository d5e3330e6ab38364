// The frame of a view: its heading, document title, tabs and cards.

import ChevronRight from "lucide-solid/icons/chevron-right";
import { children, createEffect, createUniqueId, Index, type JSX, Show } from "solid-js";
import { href, type Route, route } from "../data/route.ts";
import { common } from "./strings.ts";

/** Sets the document's title while the caller is mounted. */
export function createTitle(parts: () => readonly (string | undefined)[]): void {
  createEffect(() => {
    document.title = [...parts(), route().mode && common().demo, "Skylark"].filter(Boolean).join(" · ");
  });
}

export function Page(props: {
  readonly title: string;
  /** The list that this object belongs to. */
  readonly parent?: { readonly label: string; readonly to: Route };
  /** Badges beside the title. */
  readonly badges?: JSX.Element;
  readonly description?: JSX.Element;
  /** Buttons at the top right. */
  readonly actions?: JSX.Element;
  readonly children: JSX.Element;
}): JSX.Element {
  createTitle(() => [props.title, props.parent?.label]);
  const description = children(() => props.description);
  return (
    <div class="view">
      <div class="view-head">
        <div class="view-heading">
          <Show when={props.parent}>
            {(parent) => (
              <nav class="breadcrumb" aria-label={common().breadcrumb}>
                <a href={href(parent().to)}>{parent().label}</a>
                <ChevronRight size={14} />
              </nav>
            )}
          </Show>
          <div class="view-title">
            <h1>{props.title}</h1>
            {props.badges}
          </div>
          <Show when={description()}>
            <p class="muted">{description()}</p>
          </Show>
        </div>
        <div class="view-actions">{props.actions}</div>
      </div>
      {props.children}
    </div>
  );
}

export interface Tab {
  readonly id: string;
  readonly label: string;
  readonly count?: string | undefined;
}

/** Tabs are links, because each has its own URL: `base` with the parameter `tab`. */
export function Tabs(props: {
  readonly base: Route;
  readonly tabs: readonly Tab[];
  readonly current: string;
}): JSX.Element {
  return (
    <nav class="tabs" aria-label={common().sections}>
      <Index each={props.tabs}>
        {(tab) => (
          <a
            href={href({ ...props.base, tab: tab().id })}
            aria-current={tab().id === props.current ? "page" : undefined}
            data-testid={`tab-${tab().id}`}
          >
            {tab().label}
            <Show when={tab().count}>
              {" "}
              <span class="tab-count">{tab().count}</span>
            </Show>
          </a>
        )}
      </Index>
    </nav>
  );
}

export function Card(props: {
  readonly title?: string;
  readonly badges?: JSX.Element;
  readonly actions?: JSX.Element;
  /** Removes the padding around the content, for a table or a list that spans the card. */
  readonly flush?: boolean;
  readonly testid?: string;
  readonly children: JSX.Element;
}): JSX.Element {
  const id = createUniqueId();
  return (
    <section class="card" aria-labelledby={props.title ? id : undefined} data-testid={props.testid}>
      <Show when={props.title}>
        <div class="card-head">
          <h2 id={id}>{props.title}</h2>
          {props.badges}
          <div class="card-actions">{props.actions}</div>
        </div>
      </Show>
      <div classList={{ "card-body": !props.flush }}>{props.children}</div>
    </section>
  );
}
