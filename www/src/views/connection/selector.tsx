// The top bar's choice between the server's cluster and the demo cluster in the browser.

import AppWindow from "lucide-solid/icons/app-window";
import Check from "lucide-solid/icons/check";
import ChevronDown from "lucide-solid/icons/chevron-down";
import Server from "lucide-solid/icons/server";
import { createUniqueId, type JSX, Show } from "solid-js";
import { Dynamic } from "solid-js/web";
import { useCluster } from "../../data/context.ts";
import type { Choice } from "../../data/session.ts";
import { s } from "./strings.ts";
import "./connection.css";

const ICONS = { server: Server, tab: AppWindow };

export function ClusterSelector(): JSX.Element {
  const { session } = useCluster();
  const id = createUniqueId();
  let menu: HTMLDivElement | undefined;
  const isGateway = (): boolean => session.host()?.kind === "gateway";
  const name = (choice: Choice): string => (choice === "tab" ? s().demo : isGateway() ? s().gateway : s().server);
  const detail = (choice: Choice): string =>
    choice === "tab" ? s().demoHint : (isGateway() ? s().gatewayAt : s().namesrvAt)(location.host);
  const item = (testid: string, action: () => void, content: () => JSX.Element): JSX.Element => (
    <button
      type="button"
      class="quiet"
      popovertarget={id}
      popovertargetaction="hide"
      data-testid={testid}
      onClick={action}
    >
      {content()}
    </button>
  );
  const option = (choice: Choice): JSX.Element =>
    item(
      `cluster-${choice}`,
      () => session.choose(choice),
      () => (
        <>
          <Dynamic component={ICONS[choice]} size={18} />
          <span>
            <b>{name(choice)}</b>
            <small>{detail(choice)}</small>
          </span>
          <Show when={session.choice() === choice}>
            <Check size={16} role="img" aria-label={s().selected} />
          </Show>
        </>
      ),
    );
  return (
    <Show when={session.host()}>
      <button
        type="button"
        class="cluster-button"
        popovertarget={id}
        data-testid="cluster-selector"
        onClick={({ currentTarget }) =>
          menu?.style.setProperty("--left", `${currentTarget.getBoundingClientRect().left}px`)
        }
      >
        <Dynamic component={ICONS[session.choice()]} size={16} />
        <span class="sr-only">{s().cluster}</span>
        <span class="cluster-name">{name(session.choice())}</span>
        <Show when={session.choice() === "server"}>
          <small>{session.user() === null ? location.host : `${session.user()}@${location.host}`}</small>
        </Show>
        <ChevronDown size={14} />
      </button>
      <div ref={menu} id={id} popover="auto" class="cluster-menu">
        <Show when={session.hasServer()}>{option("server")}</Show>
        {option("tab")}
        <Show when={session.choice() === "server" && session.status().kind !== "token" && !session.host()?.isOpen}>
          <hr />
          <Show when={session.user()}>{(user) => item("sign-out", session.signOut, () => s().signOut(user()))}</Show>
          {item("forget-token", session.forgetToken, () => s().forgetToken)}
        </Show>
      </div>
    </Show>
  );
}
