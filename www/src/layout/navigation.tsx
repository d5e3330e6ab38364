// The links to the views of a server's console. They appear in the sidebar, and in a drawer on narrow screens.

import ArrowLeftRight from "lucide-solid/icons/arrow-left-right";
import FlaskConical from "lucide-solid/icons/flask-conical";
import KeyRound from "lucide-solid/icons/key-round";
import Layers from "lucide-solid/icons/layers";
import LayoutDashboard from "lucide-solid/icons/layout-dashboard";
import Mail from "lucide-solid/icons/mail";
import Network from "lucide-solid/icons/network";
import Server from "lucide-solid/icons/server";
import Terminal from "lucide-solid/icons/terminal";
import Users from "lucide-solid/icons/users";
import { For, type JSX } from "solid-js";
import { Dynamic } from "solid-js/web";
import { version } from "../../../package.json";
import type { Host } from "../data/connection/host.ts";
import { useCluster } from "../data/context.ts";
import { href, type Place } from "../data/route.ts";
import { s } from "./strings.ts";

export type View = Exclude<Place, "home">;

type ConsoleView = (typeof PLACES)[number];

export const ICONS: Readonly<Record<ConsoleView, typeof Server>> = {
  overview: LayoutDashboard,
  map: Network,
  topics: Layers,
  groups: Users,
  messages: Mail,
  cluster: Server,
  edges: ArrowLeftRight,
  access: KeyRound,
  commands: Terminal,
};

const PLACES = ["overview", "map", "topics", "groups", "messages", "cluster", "edges", "access", "commands"] as const;

export function Navigation(props: { readonly current: View; readonly onNavigate?: () => void }): JSX.Element {
  const { session } = useCluster();
  // The development server has no users.
  const places = (): readonly ConsoleView[] => PLACES.filter((place) => place !== "access" || !session.host()?.isDev);
  return (
    <nav class="navigation" aria-label={s().navigation}>
      <div>
        <For each={places()}>
          {(place) => (
            <a
              href={href({ place })}
              aria-current={props.current === place ? "page" : undefined}
              data-testid={`place-${place}`}
              onClick={() => props.onNavigate?.()}
            >
              <Dynamic component={ICONS[place]} size={17} />
              {s().places[place]}
            </a>
          )}
        </For>
      </div>
      <div class="navigation-end">
        <PlaygroundLink />
        <p>Skylark {version}</p>
      </div>
    </nav>
  );
}

/** Returns the playground's first view. The development server lacks the simulator, which Learn needs. */
export function firstPlace(host: Host | null): View {
  return host?.isDev ? "editor" : "learn";
}

export function PlaygroundLink(props: { readonly isButton?: boolean }): JSX.Element {
  const { session } = useCluster();
  return (
    <a
      classList={{ button: props.isButton }}
      href={href({ place: firstPlace(session.host()) })}
      data-testid="open-playground"
    >
      <FlaskConical size={17} />
      {props.isButton ? s().openPlayground : s().playground}
    </a>
  );
}
