// The top bars of a server's console and of the playground. They differ, so that the demo never looks like a server.

import Menu from "lucide-solid/icons/menu";
import SearchIcon from "lucide-solid/icons/search";
import Server from "lucide-solid/icons/server";
import { createSignal, For, type JSX, lazy, onCleanup, Show } from "solid-js";
import { useCluster } from "../data/context.ts";
import { playgroundHref } from "../data/demo-route.ts";
import { href, type Place } from "../data/route.ts";
import { ServerMenu } from "../views/connection/server-menu.tsx";
import { ClusterStatus } from "./cluster-status.tsx";
import { Logo } from "./logo.tsx";
import { firstPlace, Navigation, type View } from "./navigation.tsx";
import { Preferences } from "./preferences.tsx";
import { s } from "./strings.ts";

const Drawer = lazy(() => import("./drawer.tsx"));
const Search = lazy(() => import("./search.tsx"));

const ENTRIES = ["learn", "editor", "manual"] as const;

export function ConsoleBars(props: { readonly current: View }): JSX.Element {
  const [isMenuOpen, setMenuOpen] = createSignal(false);
  return (
    <>
      <div class="sidebar">
        <nav aria-label="Skylark">
          <Brand place="home" />
        </nav>
        <Navigation current={props.current} />
      </div>
      <header class="topbar console-bar">
        <button
          type="button"
          class="quiet icon menu"
          aria-label={s().menu}
          data-testid="menu"
          onClick={() => setMenuOpen(true)}
        >
          <Menu size={20} />
        </button>
        <ServerMenu />
        <ClusterStatus />
        <SearchButton />
        <Preferences />
        <Show when={isMenuOpen()}>
          <Drawer current={props.current} onClose={() => setMenuOpen(false)} />
        </Show>
      </header>
    </>
  );
}

export function PlaygroundBar(props: { readonly current: View }): JSX.Element {
  const { session } = useCluster();
  const entry = (): (typeof ENTRIES)[number] => {
    if (props.current === "manual") return "manual";
    return ["welcome", "learn", "lab"].includes(props.current) ? "learn" : "editor";
  };
  return (
    <header class="topbar playground-bar">
      <Brand place={firstPlace(session.host())} />
      <nav class="entries" aria-label={s().navigation}>
        <For each={ENTRIES.filter((place) => place !== "learn" || !session.host()?.isDev)}>
          {(place) => (
            <a
              href={playgroundHref(place)}
              aria-current={entry() === place || undefined}
              data-testid={`entry-${place}`}
            >
              {s().entries[place]}
            </a>
          )}
        </For>
      </nav>
      <SearchButton />
      <Show when={session.hasServer()}>
        <a
          class="button to-server"
          href={href({ place: "overview", mode: undefined })}
          aria-label={s().backToServer}
          data-testid="open-server"
        >
          <Server size={16} />
          <span>{s().backToServer}</span>
        </a>
      </Show>
      <Preferences />
    </header>
  );
}

function Brand(props: { readonly place: Place }): JSX.Element {
  return (
    <>
      <button type="button" class="skip primary" onClick={() => document.getElementById("main")?.focus()}>
        {s().skip}
      </button>
      <a class="brand" href={href({ place: props.place })} aria-label="Skylark">
        <Logo />
        <span>Skylark</span>
      </a>
    </>
  );
}

function SearchButton(): JSX.Element {
  const [isOpen, setOpen] = createSignal(false);
  const shortcut = (event: KeyboardEvent): void => {
    const isTyping = (event.target as Element).closest("input, textarea, select, .editor-code, [role=dialog]") !== null;
    if (event.key !== "/" || isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    setOpen(true);
  };
  addEventListener("keydown", shortcut);
  onCleanup(() => removeEventListener("keydown", shortcut));
  return (
    <>
      <button
        type="button"
        class="search-button"
        aria-label={s().search}
        aria-keyshortcuts="/"
        data-testid="search-open"
        onClick={() => setOpen(true)}
      >
        <SearchIcon size={16} />
        <span>{s().search}</span>
        <kbd />
      </button>
      <Show when={isOpen()}>
        <Search onClose={() => setOpen(false)} />
      </Show>
    </>
  );
}
