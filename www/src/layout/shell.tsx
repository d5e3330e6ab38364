// The page's frame, and the choice of the view. Each view loads when it is first opened.

import { type Component, createEffect, createMemo, ErrorBoundary, type JSX, lazy, on, Show, Suspense } from "solid-js";
import { Dynamic } from "solid-js/web";
import { ClusterContext, createCluster } from "../data/context.ts";
import { parseMode } from "../data/demo-nodes.ts";
import { route } from "../data/route.ts";
import { showsCluster } from "../data/route-format.ts";
import { describe } from "../data/session.ts";
import { language } from "../i18n/index.ts";
import { loadModule } from "../lab/download.ts";
import { ErrorNotice, Loading, Notice } from "../ui/display.tsx";
import { Page } from "../ui/page.tsx";
import { common } from "../ui/strings.ts";
import { Toasts } from "../ui/toast.tsx";
import { ConnectionGate } from "../views/connection/gate.tsx";
import type { View } from "./navigation.tsx";
import { s } from "./strings.ts";
import { ConsoleBars, PlaygroundBar } from "./topbar.tsx";

const DemoBar = lazy(() => import("./demo-bar.tsx"));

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

/** The views that run on the simulator, except for the storage lesson. */
const SIMULATED: readonly View[] = ["lab", "learn", "welcome"];

export function Shell(): JSX.Element {
  const cluster = createCluster();
  const { session, demo } = cluster;
  let main: HTMLElement | undefined;
  const view = createMemo((): View => {
    const { place, lesson, item } = route();
    if (place === "home") return session.hasServer() === false ? "welcome" : "overview";
    return place === "learn" && (lesson ?? item) === undefined ? "welcome" : place;
  });
  const isPlayground = createMemo(() => session.choice() === "tab");
  const hasCluster = (): boolean => showsCluster({ ...route(), place: view() });
  const isSimulated = (): boolean => SIMULATED.includes(view()) && !hasCluster();
  // The simulator is the largest download, so it does not wait for the first page's scripts.
  createEffect(() => view() === "welcome" && session.host()?.isDev === false && void loadModule());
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
      <Show
        when={isPlayground()}
        fallback={
          <Show when={session.host() ?? session.status().kind !== "connecting"}>
            <ConsoleBars current={view()} />
          </Show>
        }
      >
        <PlaygroundBar current={view()} />
        <Show when={hasCluster()}>
          <Suspense fallback={<div class="demo-bar" />}>
            <DemoBar current={view()} />
          </Suspense>
        </Show>
      </Show>
      <main id="main" tabindex="-1" ref={main} data-view={view()}>
        <ErrorNotice error={hasCluster() && route().mode && !parseMode(route().mode) ? s().unknownMode : ""} />
        <Show when={hasCluster() && demo.error()}>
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
    <Page title={s().viewFailed}>
      <Notice tone="bad" actions={reload} testid="view-failed">
        {s().viewFailedHint} {describe(error)}
      </Notice>
    </Page>
  );
}
