// Shows the state of the connection above or in place of a view.
//
// The messages for a server that is down are part of the first script, because nothing more can be loaded then.

import AppWindow from "lucide-solid/icons/app-window";
import CloudOff from "lucide-solid/icons/cloud-off";
import { createMemo, createSignal, type JSX, lazy, Match, onCleanup, Show, Switch } from "solid-js";
import { useCluster } from "../../data/context.ts";
import type { Status } from "../../data/session.ts";
import { f } from "../../i18n/index.ts";
import { PlaygroundLink } from "../../layout/navigation.tsx";
import { Loading, Notice, UserText } from "../../ui/display.tsx";
import { common } from "../../ui/strings.ts";
import { Screen } from "./screen.tsx";
import { s } from "./strings.ts";
import "./connection.css";

const AccessScreen = lazy(() => import("./access.tsx"));
const BrokerNotices = lazy(() => import("./brokers.tsx"));

type Waiting = Extract<Status, { kind: "waiting" }>;

/** Shows the state of the connection, and its children once the cluster has been read. */
export function ConnectionGate(props: {
  /** Whether the view has something to show before that. */
  readonly isReady?: boolean;
  readonly children: JSX.Element;
}): JSX.Element {
  const { session, monitor } = useCluster();
  const waiting = (): Waiting | undefined => {
    const status = session.status();
    return status.kind === "waiting" ? status : undefined;
  };
  // The screen stays during the next attempt, so that a refusal does not discard what the user typed.
  const denied = createMemo((previous: Status | undefined) => {
    const status = session.status();
    if (status.kind === "connecting" && session.choice() === "server") return previous;
    return status.kind === "token" || status.kind === "signIn" ? status : undefined;
  });
  const hasFailing = (): boolean =>
    session.status().kind === "live" && monitor.nodes().some(({ error }) => error !== "");
  return (
    <>
      <Show when={session.choice() === "tab"}>
        <TabNotices />
      </Show>
      <Show when={session.status().kind === "live" && monitor.refusal()}>
        {(reason) => (
          <Notice tone="bad" title={s().refusedListTitle} testid="refused">
            <UserText text={reason()} />
          </Notice>
        )}
      </Show>
      <Show when={session.status().kind === "live" && monitor.ready() && monitor.staleSince()}>
        {(at) => (
          <Notice tone="warn" testid="stale">
            {s().slow(f().clock(at()))}
          </Notice>
        )}
      </Show>
      <Switch fallback={monitor.refusal() === "" && <Loading />}>
        <Match when={denied()}>{(status) => <AccessScreen status={status()} />}</Match>
        <Match when={session.choice() === "tab" && session.tab.takeOver()}>
          <Screen icon={<AppWindow size={22} />} title={s().elsewhereTitle} text={s().elsewhereText}>
            <button type="button" class="primary" data-testid="take-over" onClick={() => session.tab.takeOver()?.()}>
              {s().takeOver}
            </button>
          </Screen>
        </Match>
        <Match when={monitor.ready() || props.isReady}>
          <Show when={waiting()}>{(status) => <DisconnectedNotice status={status()} />}</Show>
          <Show when={hasFailing()}>
            <BrokerNotices />
          </Show>
          {props.children}
        </Match>
        <Match when={waiting()}>{(status) => <DisconnectedScreen status={status()} />}</Match>
      </Switch>
    </>
  );
}

/** Returns the addresses of the demo's nodes that are not running. */
function createStopped(): () => readonly string[] {
  const { choice, tab } = useCluster().session;
  return () => tab.nodes().flatMap(({ address, running }) => (running || choice() !== "tab" ? [] : address));
}

function DisconnectedNotice(props: { readonly status: Waiting }): JSX.Element {
  const stopped = createStopped();
  const title = createTitle(() => props.status);
  return (
    <div class="connection-banner">
      <Notice tone="warn" title={title()} testid="disconnected" actions={<Retry at={props.status.retryAt} />}>
        <Show when={stopped().length === 0}>
          <UserText text={props.status.detail || s().downText} />
        </Show>{" "}
        {s().stale}
      </Notice>
    </div>
  );
}

function DisconnectedScreen(props: { readonly status: Waiting }): JSX.Element {
  const { session } = useCluster();
  const title = createTitle(() => props.status);
  // Without the server, the demo's files can only come from the service worker.
  const canOfferDemo = (): boolean =>
    session.choice() === "server" && Boolean(props.status.detail || navigator.serviceWorker?.controller);
  return (
    <Screen
      icon={<CloudOff size={22} />}
      title={title()}
      text={<UserText text={props.status.detail || s().downText} />}
    >
      <div class="connection-alternatives">
        <Retry at={props.status.retryAt} />
        <Show when={canOfferDemo()}>
          <PlaygroundLink isButton />
        </Show>
        <Show when={session.choice() === "tab" && session.tab.wanted() !== false}>
          <button type="button" onClick={() => session.keep(false)}>
            {s().useMemory}
          </button>
        </Show>
      </div>
    </Screen>
  );
}

function createTitle(status: () => Waiting): () => string {
  const { session } = useCluster();
  return () => {
    const { choice, tab } = session;
    if (choice() === "tab" && tab.nodes().some(({ running }) => !running)) {
      return tab.mode() === "single" || tab.state()?.owner ? s().demoStoppedTitle : s().demoMovedTitle;
    }
    if (choice() === "tab") return s().demoFailedTitle;
    return (status().detail ? s().failedTitle : s().downTitle)(location.host);
  };
}

function Retry(props: { readonly at: number }): JSX.Element {
  const { session } = useCluster();
  const [now, setNow] = createSignal(performance.now());
  const timer = setInterval(() => setNow(performance.now()), 250);
  onCleanup(() => clearInterval(timer));
  const seconds = (): number => Math.ceil((props.at - now()) / 1000);
  const stopped = createStopped();
  const start = (): unknown =>
    Promise.allSettled(stopped().map((address) => session.tab.act(address, "start"))).then(session.retryNow);
  const startButton = (
    <button type="button" data-testid="start-all" onClick={start}>
      {s().startAll}
    </button>
  );
  return (
    <Show when={stopped().length === 0} fallback={startButton}>
      <small class="connection-countdown" role="timer" aria-live="off">
        {seconds() > 0 ? s().retryIn(seconds()) : s().retrying}
      </small>
      <button type="button" data-testid="retry" onClick={() => session.retryNow()}>
        {s().retryNow}
      </button>
    </Show>
  );
}

function TabNotices(): JSX.Element {
  const { tab } = useCluster().session;
  const dismiss = (): JSX.Element => (
    <button type="button" onClick={tab.dismiss}>
      {common().dismiss}
    </button>
  );
  return (
    <>
      <Show when={tab.news()} keyed>
        {(kind) => (
          <Notice
            tone={kind === "fenced" ? "info" : "warn"}
            title={s().tabEvents[kind].title}
            actions={kind !== "full" && kind !== "waiting" && dismiss()}
            testid={`tab-${kind}`}
          >
            {s().tabEvents[kind].text}
          </Notice>
        )}
      </Show>
      <Show when={tab.trouble()}>
        <Notice tone="warn" actions={dismiss()} testid="tab-trouble">
          <UserText text={tab.trouble()} />
        </Notice>
      </Show>
      <Show when={tab.opening()}>{(part) => <Notice tone="info">{s().opening(f().percent(part()))}</Notice>}</Show>
    </>
  );
}
