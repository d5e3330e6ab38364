// The page's frame, and the choice of the view. Each view loads when it is first opened.

import {
  type Component,
  createComputed,
  createEffect,
  createMemo,
  ErrorBoundary,
  type JSX,
  lazy,
  on,
  Show,
  Suspense,
} from "solid-js";
import { Dynamic } from "solid-js/web";
import { ClusterContext, createCluster } from "../data/context.ts";
import { parseMode } from "../data/demo-nodes.ts";
import { navigate, route, updateRoute } from "../data/route.ts";
import { describe } from "../data/session.ts";
import { language } from "../i18n/index.ts";
import { Loading, Notice } from "../ui/display.tsx";
import { common } from "../ui/strings.ts";
import { Toasts } from "../ui/toast.tsx";
import { ConnectionGate } from "../views/connection/gate.tsx";
import { Navigation, type View } from "./navigation.tsx";
import { s } from "./strings.ts";
import { Brand, Topbar } from "./topbar.tsx";

const VIEWS: Readonly<Record<View, Component>> = {
  overview: lazy(() => import("../views/overview/index.tsx")),
  map: lazy(() => import("../views/map/index.tsx")),
  topics: lazy(() => import("../views/topics/index.tsx")),
  groups: lazy(() => import("../views/groups/index.tsx")),
  messages: lazy(() => import("../views/messages/index.tsx")),
  cluster: lazy(() => import("../views/brokers/index.tsx")),
  edges: lazy(() => import("../views/edges/index.tsx")),
  access: lazy(() => import("../views/access/index.tsx")),
  commands: lazy(() => import("../views/commands/index.tsx")),
  storage: lazy(() => import("../views/storage/index.tsx")),
  lab: lazy(() => import("../views/lab/index.tsx")),
  learn: lazy(() => import("../views/lessons/index.tsx")),
  editor: lazy(() => import("../views/editor/index.tsx")),
  manual: lazy(() => import("../views/manual/index.tsx")),
  welcome: lazy(() => import("../views/welcome/index.tsx")),
};

/** The views that run on the simulator and need no cluster. */
const SIMULATED: readonly View[] = ["lab", "learn", "welcome"];

export function Shell(): JSX.Element {
  const cluster = createCluster();
  const { session, demo } = cluster;
  let main: HTMLElement | undefined;
  const view = createMemo((): View => {
    const { place } = route();
    if (place !== "home") return place;
    return session.hasServer() === false ? "welcome" : "overview";
  });
  /** Whether the view sends messages of its own, and so must not use a server. It shows the connection's state itself. */
  const needsDemo = createMemo(() => view() === "editor" || (view() === "learn" && route().lesson === "storage"));
  const isSimulated = (): boolean => SIMULATED.includes(view()) && !needsDemo();
  const showsCluster = (): boolean => !isSimulated() && view() !== "manual";
  const linkedMode = createMemo(() => (["editor", "map"].includes(view()) ? parseMode(route().mode) : undefined));
  createComputed(on([needsDemo, linkedMode], ([isNeeded, mode]) => (isNeeded || mode) && demo.open(mode)));
  createEffect(() => {
    if (showsCluster() && session.choice() === "tab") session.tab.activate();
    else if (needsDemo()) navigate({ place: "map" });
    else if (linkedMode()) updateRoute({ mode: undefined });
  });
  createEffect(() => {
    document.documentElement.lang = language() === "zh" ? "zh-CN" : "en";
  });
  // A link that leads to another object usually disappears with the old view, and would take the focus with it.
  const object = createMemo(() => [view(), route().item, view() === "topics" && route().topic, route().lesson].join());
  const arrive = (): void => {
    scrollTo(0, 0);
    if (document.activeElement === document.body) main?.focus({ preventScroll: true });
  };
  createEffect(on(object, arrive, { defer: true }));
  const content = (current: View): JSX.Element => (
    <ErrorBoundary fallback={failure}>
      <Suspense fallback={<Loading />}>
        <Dynamic component={VIEWS[current]} />
      </Suspense>
    </ErrorBoundary>
  );
  return (
    <ClusterContext.Provider value={cluster}>
      <div class="sidebar">
        <nav aria-label="Skylark">
          <button type="button" class="skip primary" onClick={() => main?.focus()}>
            {s().skip}
          </button>
          <Brand />
        </nav>
        <Navigation current={view()} />
      </div>
      <Topbar current={view()} showsCluster={showsCluster()} />
      <main id="main" tabindex="-1" ref={main} data-view={view()}>
        <Show when={showsCluster() && demo.error()}>
          <Notice
            tone="warn"
            title={s().sampleFailed}
            actions={
              <button type="button" class="small" onClick={demo.stop}>
                {common().dismiss}
              </button>
            }
          >
            {demo.error()}
          </Notice>
        </Show>
        <Show
          when={!(isSimulated() && session.host()?.isDev) && view()}
          keyed
          fallback={<Notice tone="warn">{s().noSimulator}</Notice>}
        >
          {(current) =>
            [...SIMULATED, "editor", "manual"].includes(current) ? (
              content(current)
            ) : (
              <ConnectionGate>{content(current)}</ConnectionGate>
            )
          }
        </Show>
        <Toasts />
      </main>
    </ClusterContext.Provider>
  );
}

function failure(error: unknown): JSX.Element {
  reportError(error);
  const reload = (
    <button type="button" onClick={() => location.reload()}>
      {s().reload}
    </button>
  );
  return (
    <Notice tone="bad" title={s().viewFailed} actions={reload}>
      {s().viewFailedHint} {describe(error)}
    </Notice>
  );
}
