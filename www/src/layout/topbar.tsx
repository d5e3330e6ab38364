// The top bar: the cluster selector, the cluster's health, and the search.

import CircleStop from "lucide-solid/icons/circle-stop";
import Menu from "lucide-solid/icons/menu";
import SearchIcon from "lucide-solid/icons/search";
import { createSignal, type JSX, lazy, onCleanup, Show } from "solid-js";
import { useCluster } from "../data/context.ts";
import { href } from "../data/route.ts";
import { Badge, type Tone } from "../ui/display.tsx";
import { ClusterSelector } from "../views/connection/selector.tsx";
import { Logo } from "./logo.tsx";
import type { View } from "./navigation.tsx";
import { Preferences } from "./preferences.tsx";
import { s } from "./strings.ts";

const Drawer = lazy(() => import("./drawer.tsx"));
const Search = lazy(() => import("./search.tsx"));

export function Brand(): JSX.Element {
  return (
    <a class="brand" href={href({ place: "home" })}>
      <Logo />
      Skylark
    </a>
  );
}

export function Topbar(props: { readonly current: View; readonly showsCluster: boolean }): JSX.Element {
  const { demo } = useCluster();
  const [open, setOpen] = createSignal<"drawer" | "search" | null>(null);
  const shortcut = (event: KeyboardEvent): void => {
    const isTyping = (event.target as Element).closest("input, textarea, select, .editor-code, [role=dialog]") !== null;
    if (event.key !== "/" || isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    setOpen("search");
  };
  addEventListener("keydown", shortcut);
  onCleanup(() => removeEventListener("keydown", shortcut));
  return (
    <header class="topbar">
      <button
        type="button"
        class="quiet icon menu"
        aria-label={s().menu}
        data-testid="menu"
        onClick={() => setOpen("drawer")}
      >
        <Menu size={20} />
      </button>
      <Show when={props.showsCluster} fallback={<Brand />}>
        <ClusterSelector />
        <Health />
        <Show when={demo.isRunning()}>
          <button type="button" class="quiet sample" aria-label={s().stopSample} onClick={demo.stop}>
            <CircleStop size={16} />
            <span>{s().stopSample}</span>
          </button>
        </Show>
      </Show>
      <button
        type="button"
        class="search-button"
        aria-label={s().search}
        aria-keyshortcuts="/"
        data-testid="search-open"
        onClick={() => setOpen("search")}
      >
        <SearchIcon size={16} />
        <span>{s().search}</span>
        <kbd />
      </button>
      <Preferences />
      <Show when={open() === "drawer"}>
        <Drawer current={props.current} onClose={() => setOpen(null)} />
      </Show>
      <Show when={open() === "search"}>
        <Search onClose={() => setOpen(null)} />
      </Show>
    </header>
  );
}

function Health(): JSX.Element {
  const { session, monitor } = useCluster();
  const state = (): string =>
    session.status().kind === "live" && !monitor.ready() ? "connecting" : session.status().kind;
  const health = (): readonly [Tone, string] => {
    const issues = monitor.issues();
    if (session.status().kind === "live" && monitor.refusal()) return ["bad", s().status.refused];
    if (state() === "connecting") return ["neutral", s().status.connecting];
    if (state() === "waiting") return ["bad", s().status.waiting];
    if (state() !== "live") return ["neutral", s().status.token];
    if (issues === null) return ["neutral", s().checking];
    return issues[0]
      ? [issues[0].severity === "error" ? "bad" : "warn", s().issues(issues.length)]
      : ["good", s().healthy];
  };
  return (
    <a class="health" href={href({ place: "overview" })} data-testid="status" data-state={state()}>
      <span role="status" data-tone={health()[0]}>
        <Badge tone={health()[0]} dot>
          {health()[1]}
        </Badge>
      </span>
    </a>
  );
}
