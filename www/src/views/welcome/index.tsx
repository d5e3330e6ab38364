// Learn, the playground's first page: the four roles, a running cluster to break, and the lessons.

import ArrowRight from "lucide-solid/icons/arrow-right";
import Code from "lucide-solid/icons/code";
import Download from "lucide-solid/icons/download";
import GraduationCap from "lucide-solid/icons/graduation-cap";
import Zap from "lucide-solid/icons/zap";
import { createSignal, Index, type JSX, lazy, Show, Suspense } from "solid-js";
import { href } from "../../data/route.ts";
import { createPlayer } from "../../lab/player.ts";
import { createTitle } from "../../ui/page.tsx";
import { PlayButton } from "../lab/controls.tsx";
import { Counters } from "../lab/counters.tsx";
import { Scene } from "../lab/scene.tsx";
import { createNodeNames } from "../lab/stage.tsx";
import { Timeline } from "../lab/timeline.tsx";
import { lessonHref } from "../lessons/routes.ts";
import { createFailover } from "./failover.ts";
import { InstallDialog } from "./install.tsx";
import { Placeholder } from "./placeholder.tsx";
import { text } from "./strings.ts";
import "./welcome.css";

const Catalog = lazy(() => import("../lessons/catalog.tsx"));

const ROLES = ["Producer", "Broker", "Consumer", "NameServer"] as const;
/** The page of the manual for each of the points below the demo. */
const GUIDES = ["docs/clients/java-and-go", "docs/start/getting-started", "docs/clients/javascript"];

export default function WelcomeView(): JSX.Element {
  createTitle(() => [text().title]);
  const player = createPlayer();
  const names = createNodeNames(player);
  const failover = createFailover(player, names);
  const [isInstalling, setInstalling] = createSignal(false);
  let killButton!: HTMLButtonElement;
  const restart = (): void => {
    // The restart button is about to disappear.
    killButton.focus({ preventScroll: true });
    player.act(`start ${failover.stopped()}`);
    player.play(true);
  };
  return (
    <div class="welcome" data-testid="welcome">
      <div class="welcome-intro">
        <h1>{text().title}</h1>
        <p>{text().summary}</p>
        <div class="welcome-actions">
          <a class="button primary" href={lessonHref("roles")} data-testid="welcome-lesson">
            <GraduationCap size={16} /> {text().learn}
          </a>
          <a class="button" href={href({ place: "editor" })} data-testid="welcome-editor">
            <Code size={16} /> {text().run}
          </a>
          <button type="button" data-testid="welcome-install" onClick={() => setInstalling(true)}>
            <Download size={16} /> {text().install}
          </button>
        </div>
      </div>
      <dl class="welcome-roles" data-testid="roles">
        <Index each={ROLES}>
          {(role) => (
            <div data-role-name={role()}>
              <dt>{role()}</dt>
              <dd>{text().roles[role()]}</dd>
            </div>
          )}
        </Index>
      </dl>
      <section class="lab-card welcome-demo" aria-label={text().demo}>
        <div class="welcome-report" data-phase={failover.phase()}>
          <p role="status" data-testid="welcome-report">
            {failover.report()}
          </p>
          <Show when={failover.stopped() !== undefined}>
            <button type="button" data-testid="welcome-restart" onClick={restart}>
              {text().restart(names()[failover.stopped() ?? 0] ?? "")}
            </button>
          </Show>
          <button
            type="button"
            class="danger primary"
            ref={killButton}
            data-testid="welcome-kill"
            onClick={() => failover.killLeader()}
          >
            <Zap size={16} /> {text().kill}
          </button>
        </div>
        <Scene player={player} placeholder={<Placeholder />} />
        <div class="welcome-figures">
          <Counters state={player.state()} sendsOnly />
          <Timeline player={player} names={names()} isReadOnly />
          <div class="welcome-links">
            <PlayButton player={player} />
            <a href={href({ place: "lab" })} data-testid="place-lab">
              {text().openLab} <ArrowRight size={14} />
            </a>
          </div>
        </div>
      </section>
      <Suspense>
        <Catalog />
      </Suspense>
      <ul class="welcome-points">
        <Index each={text().points}>
          {(point, index) => (
            <li>
              <h2>{point().title}</h2>
              <p class="muted">{point().text}</p>
              <a href={href({ place: "manual", item: GUIDES[index] })}>{point().guide}</a>
            </li>
          )}
        </Index>
      </ul>
      <Show when={isInstalling()}>
        <InstallDialog onClose={() => setInstalling(false)} />
      </Show>
    </div>
  );
}
