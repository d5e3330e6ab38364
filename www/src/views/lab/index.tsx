// The Lab: a simulated cluster to inject faults into. The URL holds the run, so that a reload or a link reproduces it.

import Share2 from "lucide-solid/icons/share-2";
import SlidersHorizontal from "lucide-solid/icons/sliders-horizontal";
import { createEffect, createMemo, createSignal, For, type JSX, on, onCleanup, Show } from "solid-js";
import { route, updateRoute } from "../../data/route.ts";
import { CLUSTERS, type ClusterName, promised } from "../../lab/clusters.ts";
import { parseTopology } from "../../lab/from-map.ts";
import { createPlayer, type Player } from "../../lab/player.ts";
import { read, type Settings, type Shared, write } from "../../lab/run.ts";
import { SETUP_COMMANDS, startCluster } from "../../lab/start.ts";
import { createTitle } from "../../ui/page.tsx";
import { CustomClusterDialog, ShareDialog } from "./dialogs.tsx";
import { Stage } from "./stage.tsx";
import { text } from "./strings.ts";

const PRESETS: readonly ClusterName[] = ["raft", "copied", "doubled", "single", "several", "orders", "routes", "edge"];
const RATE = 20;
/** After this much traffic, in ms, every fault is possible, including the loss of a replica's disk. */
const WARM_UP_MS = 12_000;

/** The run that was open when the user left the Lab. It continues when they return. */
let suspended: Shared | null = null;

export default function LabView(): JSX.Element {
  createTitle(() => [text().title]);
  const player = createPlayer();
  const [link, setLink] = createSignal<Shared | "invalid" | null>(null);
  const [isCustomizing, setCustomizing] = createSignal(false);
  const [shared, setShared] = createSignal<Shared | null>(null);
  /** The `run` parameter that this view last wrote, and therefore must not load. */
  let written: string | undefined | null = null;

  const topology = createMemo(() => route().topology);
  const fromMap = createMemo(() => parseTopology(topology() ?? ""));

  const save = (run: string | undefined): void => {
    written = run;
    if (route().place === "lab") updateRoute({ run });
  };
  const start = (settings: Settings): void => {
    setLink(null);
    void startCluster(player, settings, RATE, WARM_UP_MS);
    save(undefined);
    updateRoute({ topology: undefined });
  };
  const load = (run: string | undefined): void => {
    if (run === written || route().place !== "lab") return;
    const [opened, resumed] = [run === undefined ? null : read(run), suspended];
    [suspended, written] = [null, run];
    const copied = fromMap();
    if (opened !== null) {
      player.play(false);
      void player.begin(opened.run, opened.time).then(() => setLink(opened));
    } else if (copied !== null && run === undefined) {
      void startCluster(player, copied.settings, RATE, WARM_UP_MS);
    } else if (resumed !== null && run === undefined) {
      void player.begin(resumed.run, resumed.time).then(() => player.play(true));
    } else {
      const isInvalid = (run ?? topology()) !== undefined;
      start(CLUSTERS.raft);
      if (isInvalid) setLink("invalid");
    }
  };
  createEffect(
    on(
      createMemo(() => route().run),
      load,
    ),
  );

  const userRun = (): Shared | null => {
    const now = player.share();
    return now !== null && now.run.acts.length > SETUP_COMMANDS ? now : null;
  };
  createEffect(
    on(
      [() => player.run().acts.length, player.playing, createMemo(() => player.replay() === null)],
      ([, , isSettled]) => {
        const now = isSettled ? userRun() : null;
        if (now !== null) save(write(now));
      },
    ),
  );
  onCleanup(() => {
    suspended = userRun();
  });

  const share = (): void => {
    player.play(false);
    setShared(player.share());
  };
  const preset = (): ClusterName | undefined =>
    PRESETS.find((name) => JSON.stringify(CLUSTERS[name]) === JSON.stringify(player.run().settings));

  return (
    <>
      <Stage
        player={player}
        header={
          <>
            <h1 class="sr-only">{text().title}</h1>
            <select
              class="lab-preset"
              aria-label={text().presets.label}
              data-testid="lab-cluster"
              onChange={(event) => start(CLUSTERS[event.currentTarget.value as ClusterName])}
            >
              <For each={PRESETS}>
                {(name) => (
                  <option value={name} selected={preset() === name}>
                    {text().presets[name]}
                  </option>
                )}
              </For>
              <Show when={preset() === undefined}>
                <option selected>{text().presets.custom}</option>
              </Show>
            </select>
            <button type="button" data-testid="lab-customize" onClick={() => setCustomizing(true)}>
              <SlidersHorizontal size={14} />
              <span class="lab-optional">{text().custom.open}</span>
            </button>
            <button type="button" data-testid="lab-share" onClick={share}>
              <Share2 size={14} />
              <span class="lab-optional">{text().share.open}</span>
            </button>
          </>
        }
        notes={
          <>
            <LinkStatus player={player} link={link()} />
            <Show when={fromMap()}>
              {(copied) => (
                <p class="lab-link-status" data-testid="lab-from-map" data-same={!copied().isReduced}>
                  {text().fromMap[copied().isReduced ? "reduced" : "same"]}
                </p>
              )}
            </Show>
            <p>{text().intro}</p>
            <Show when={promised(player.run().settings) === "majority"}>
              <p class="lab-tip">{text().slowMotion}</p>
            </Show>
            <h2>{text().guarantee.title}</h2>
            <p class="muted" data-testid="lab-guarantee">
              {text().guarantee[player.state()?.bridge ? "edge" : promised(player.run().settings)]}
            </p>
          </>
        }
      />
      <Show when={isCustomizing()}>
        <CustomClusterDialog settings={player.run().settings} onStart={start} onClose={() => setCustomizing(false)} />
      </Show>
      <Show when={shared()}>{(moment) => <ShareDialog shared={moment()} onClose={() => setShared(null)} />}</Show>
    </>
  );
}

/** Reports whether an opened link was valid and reproduced the shared moment. */
function LinkStatus(props: { readonly player: Player; readonly link: Shared | "invalid" | null }): JSX.Element {
  const isSame = (): boolean => props.link !== "invalid" && props.player.state()?.hash === props.link?.hash;
  const message = (): string => {
    const { link } = props;
    if (link === "invalid") return text().share.invalid;
    if (link === null || props.player.state()?.time !== link.time || props.player.run() !== link.run) return "";
    return isSame() ? text().share.same : text().share.other(link.version);
  };
  return (
    <Show when={message()}>
      <p class="lab-link-status" role="status" data-testid="lab-opened" data-same={isSame()}>
        {message()}
      </p>
    </Show>
  );
}
