// The top bar's name of the server, with a menu that ends the page's access to it.

import ChevronDown from "lucide-solid/icons/chevron-down";
import Server from "lucide-solid/icons/server";
import { createUniqueId, type JSX, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { s } from "./strings.ts";
import "./connection.css";

export function ServerMenu(): JSX.Element {
  const { session } = useCluster();
  const id = createUniqueId();
  let menu: HTMLDivElement | undefined;
  const isGateway = (): boolean => session.host()?.kind === "gateway";
  const item = (testid: string, action: () => void, label: () => string): JSX.Element => (
    <button
      type="button"
      class="quiet"
      popovertarget={id}
      popovertargetaction="hide"
      data-testid={testid}
      onClick={action}
    >
      {label()}
    </button>
  );
  return (
    <Show when={session.host()}>
      <button
        type="button"
        class="cluster-button"
        popovertarget={id}
        data-testid="server-menu"
        onClick={({ currentTarget }) =>
          menu?.style.setProperty("--left", `${currentTarget.getBoundingClientRect().left}px`)
        }
      >
        <Server size={16} />
        <span class="cluster-name">{isGateway() ? s().gateway : s().server}</span>
        <small>{session.user() === null ? location.host : `${session.user()}@${location.host}`}</small>
        <ChevronDown size={14} />
      </button>
      <div ref={menu} id={id} popover="auto" class="cluster-menu">
        <p data-testid="server-address">{(isGateway() ? s().gatewayAt : s().namesrvAt)(location.host)}</p>
        <Show when={session.status().kind !== "token" && !session.host()?.isOpen}>
          <hr />
          <Show when={session.user()}>{(user) => item("sign-out", session.signOut, () => s().signOut(user()))}</Show>
          {item("forget-token", session.forgetToken, () => s().forgetToken)}
        </Show>
      </div>
    </Show>
  );
}
