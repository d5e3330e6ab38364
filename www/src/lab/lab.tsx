// The place for virtual clusters: which one runs, one of one's own, and an address that shows others the same moment.

import { createEffect, createSignal, For, type JSX, on, onCleanup, Show } from "solid-js";
import { fragmentOf } from "../data/place.ts";
import { l } from "../i18n/lab.ts";
import { CLUSTERS, type ClusterName, OWN } from "./clusters.ts";
import { createPlayer, type Player } from "./player.ts";
import { beginning, lines, read, type Settings, type Shared, write } from "./run.ts";
import { begin, LabView } from "./view.tsx";

const FIRST: ClusterName = "copied";
const RATE = 20;
/** So many things are done in each run before the person does something. */
const BEGUN = 2;

/** The run that was shown when the person went to another place. It goes on when they come back. */
let left: Shared | null = null;

export default function LabPlace(props: { readonly run: string | null }): JSX.Element {
  const player = createPlayer();
  const [opened, setOpened] = createSignal<Shared | null>(null);
  const start = (settings: Settings): void => {
    setOpened(null);
    history.replaceState(null, "", fragmentOf(location, { place: "lab" }));
    void begin(player, settings, RATE);
  };
  createEffect(on(() => props.run, (text) => {
    const [shared, before] = [text === null ? null : read(text), left];
    left = null;
    if (shared !== null) void player.begin(shared.run, shared.time).then(() => setOpened(shared));
    else if (before !== null) void player.begin(before.run, before.time).then(() => player.play(true));
    else start(CLUSTERS[FIRST]);
  }));
  onCleanup(() => {
    const now = player.share();
    left = now !== null && now.run.acts.length > BEGUN ? now : null;
  });
  // A reload comes back to what was done last, or to the moment at which time stands.
  createEffect(on(() => [player.run().acts.length, player.playing(), player.replay() === null], () => {
    const now = player.share();
    if (now !== null && now.run.acts.length > BEGUN) history.replaceState(null, "", fragmentOf(location, { place: "lab", run: write(now) }));
  }, { defer: true }));
  return (
    <div class="place wide">
      <LabView
        player={player}
        top={
          <>
            <Chooser player={player} start={start} />
            <Show when={opened()}>
              {(shared) => (
                <p class="hint" role="status" data-testid="lab-opened" data-same={player.state()?.hash === shared().hash}>
                  {player.state()?.time !== shared().time ? "" : player.state()?.hash === shared().hash ? l().time.same : l().time.other(shared().version)}
                </p>
              )}
            </Show>
          </>
        }
      />
      <Share player={player} />
    </div>
  );
}

const same = (a: Settings, b: Settings): boolean => JSON.stringify(a) === JSON.stringify(b);

function Chooser(props: { readonly player: Player; readonly start: (settings: Settings) => void }): JSX.Element {
  const names = Object.keys(CLUSTERS) as ClusterName[];
  const current = (): ClusterName | undefined => names.find((name) => same(CLUSTERS[name], props.player.run().settings));
  return (
    <>
      <div class="card-head">
        <h2>{l().title}</h2>
        <label class="beside lab-cluster">
          <span class="hidden">{l().clusters.label}</span>
          <select data-testid="lab-cluster" onChange={(event) => props.start(CLUSTERS[event.currentTarget.value as ClusterName])}>
            <For each={names}>{(name) => <option value={name} selected={current() === name}>{l().clusters[name]}</option>}</For>
            <Show when={current() === undefined}>
              <option selected>{l().clusters.own}</option>
            </Show>
          </select>
        </label>
      </div>
      <p class="hint">{l().hint}</p>
      <Own player={props.player} start={props.start} />
    </>
  );
}

const COPIES = { none: {}, slaves: { slaves: 1 }, doubled: { slaves: 1, in_sync: 2 }, members: { members: 3 } } as const satisfies Readonly<Record<string, Settings>>;

function Own(props: { readonly player: Player; readonly start: (settings: Settings) => void }): JSX.Element {
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const form = new FormData(event.currentTarget as HTMLFormElement);
    const numbers = Object.fromEntries(Object.keys(OWN).map((name) => [name, Number(form.get(name))]));
    const copies = COPIES[form.get("copies") as keyof typeof COPIES];
    props.start({ topics: 1, ...numbers, ...copies, ...(form.has("sync") ? { sync: 1 } : {}) });
  };
  const now = (): Settings => props.player.run().settings;
  const copies = (): keyof typeof COPIES => (now()["members"] ? "members" : now()["in_sync"] ? "doubled" : now()["slaves"] ? "slaves" : "none");
  return (
    <details data-testid="lab-own">
      <summary>{l().own.title}</summary>
      <form class="flags" onSubmit={submit}>
        <For each={Object.entries(OWN) as [keyof typeof OWN, readonly [number, number, number]][]}>
          {([name, [least, most, usual]]) => (
            <label class="field">
              <span>{l().own[name]}</span>
              <input type="number" name={name} min={least} max={most} required value={now()[name] ?? usual} />
            </label>
          )}
        </For>
        <label class="field">
          <span>{l().own.copies}</span>
          <select name="copies">
            <For each={Object.keys(COPIES) as (keyof typeof COPIES)[]}>{(name) => <option value={name} selected={copies() === name}>{l().own[name]}</option>}</For>
          </select>
        </label>
        <label class="switch">
          <input type="checkbox" name="sync" checked={now()["sync"] === 1} />
          {l().own.sync}
        </label>
        <button type="submit" class="primary">{l().own.build}</button>
      </form>
    </details>
  );
}

/** An address, and lines for a terminal, that make this moment again. */
function Share(props: { readonly player: Player }): JSX.Element {
  const [shared, setShared] = createSignal<Shared | null>(null);
  createEffect(on(() => props.player.run(), () => setShared(null), { defer: true }));
  const share = (): void => {
    props.player.play(false);
    setShared(props.player.share());
  };
  // Without what else stands in this page's address, such as a token.
  const address = (shared: Shared): string => `${location.origin}${location.pathname}${location.search}#place=lab&run=${write(shared)}`;
  const terminal = ({ run, time }: Shared): string => ["cargo xtask sim --lab", beginning(run), ...lines(run, 0, time).lines].join("\n");
  return (
    <section class="card" aria-label={l().time.share}>
      <button type="button" data-testid="lab-share" onClick={share}>{l().time.share}</button>
      <Show when={shared()}>
        {(shared) => (
          <>
            <label class="field">
              <span class="lab-shared">{l().time.shared}</span>
              <input class="mono" readonly value={address(shared())} data-testid="lab-address" onFocus={(event) => event.currentTarget.select()} />
            </label>
            <details>
              <summary>{l().time.terminal}</summary>
              <pre class="mono scroll" tabindex="0" data-testid="lab-terminal">{terminal(shared())}</pre>
            </details>
          </>
        )}
      </Show>
    </section>
  );
}
