// The links to all views. They appear in the sidebar, and in a drawer on narrow screens.

import ArrowLeftRight from "lucide-solid/icons/arrow-left-right";
import BookOpen from "lucide-solid/icons/book-open";
import Code from "lucide-solid/icons/code";
import Database from "lucide-solid/icons/database";
import FlaskConical from "lucide-solid/icons/flask-conical";
import GraduationCap from "lucide-solid/icons/graduation-cap";
import Info from "lucide-solid/icons/info";
import KeyRound from "lucide-solid/icons/key-round";
import Layers from "lucide-solid/icons/layers";
import LayoutDashboard from "lucide-solid/icons/layout-dashboard";
import Mail from "lucide-solid/icons/mail";
import Network from "lucide-solid/icons/network";
import Server from "lucide-solid/icons/server";
import Terminal from "lucide-solid/icons/terminal";
import Users from "lucide-solid/icons/users";
import { For, type JSX, Show } from "solid-js";
import { Dynamic } from "solid-js/web";
import { version } from "../../../package.json";
import { useCluster } from "../data/context.ts";
import { href, type Place } from "../data/route.ts";
import { s } from "./strings.ts";

export type View = Exclude<Place, "home">;

export const ICONS: Readonly<Record<View, typeof Info>> = {
  overview: LayoutDashboard,
  map: Network,
  topics: Layers,
  groups: Users,
  messages: Mail,
  cluster: Server,
  edges: ArrowLeftRight,
  access: KeyRound,
  learn: GraduationCap,
  lab: FlaskConical,
  commands: Terminal,
  storage: Database,
  editor: Code,
  manual: BookOpen,
  welcome: Info,
};

const SECTIONS = [
  ["operate", ["overview", "map", "topics", "groups", "messages", "cluster", "edges", "access"]],
  ["learn", ["editor", "learn", "lab", "manual"]],
  ["advanced", ["commands", "storage"]],
] as const;

/** The development server has neither users nor the simulator. */
const NOT_ON_DEV_SERVER: readonly View[] = ["access", "learn", "lab", "welcome"];

export function Navigation(props: { readonly current: View; readonly onNavigate?: () => void }): JSX.Element {
  const { session } = useCluster();
  const isAvailable = (place: View): boolean =>
    place === "storage" ? session.choice() === "tab" : !(session.host()?.isDev && NOT_ON_DEV_SERVER.includes(place));
  const link = (place: View): JSX.Element => (
    <Show when={isAvailable(place)}>
      <a
        href={href({ place })}
        aria-current={props.current === place ? "page" : undefined}
        data-testid={`place-${place}`}
        onClick={() => props.onNavigate?.()}
      >
        <Dynamic component={ICONS[place]} size={17} />
        {s().places[place]}
      </a>
    </Show>
  );
  return (
    <nav class="navigation" aria-label={s().navigation}>
      <For each={SECTIONS.filter(([, places]) => places.some(isAvailable))}>
        {([section, places]) => (
          <div>
            <p>{s().sections[section]}</p>
            <For each={places}>{link}</For>
          </div>
        )}
      </For>
      <div class="navigation-end">
        {link("welcome")}
        <p>Skylark {version}</p>
      </div>
    </nav>
  );
}
