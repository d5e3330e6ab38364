// Plays a run: time goes on as fast as one likes, something is done, and a moment of before is made again by running up to it anew.

import { type Accessor, createSignal, onCleanup } from "solid-js";
import { Missing } from "./download.ts";
import { Engine, type LabEvent, type LabState, type Moves } from "./engine.ts";
import { addSamples, EMPTY_HISTORY, type History, truncate } from "./history.ts";
import { beginning, lines, type Run, type Shared } from "./run.ts";

/** The page shows the newest state so often, ms. */
const SHOWN_MS = 100;
/** The average script time per animation frame that rendering may take, ms. On a slow computer the state is therefore rendered less often. */
const RENDER_MS = 2;
/** The maximum number of frames between two renderings, however long a rendering takes. */
const MOST_SKIPPED = 12;
/** The script time per animation frame that the simulator may take, ms. On a slow computer simulated time therefore passes more slowly. */
const FRAME_MS = 6;
/** Minimum interval between two calls of the simulator, ms. Each call returns the whole state as JSON, which costs more than simulating a frame. */
const TURN_MS = 100;
/** While a past moment is made again it may take longer, since the person waits for it. */
const REPLAY_MS = 40;
const MOST_EVENTS = 500;

type Listener = (moves: Moves, from: number, to: number) => void;

export interface Player {
  readonly run: Accessor<Run>;
  readonly state: Accessor<LabState | null>;
  readonly events: Accessor<readonly LabEvent[]>;
  /** The message counts over time, up to `furthest`. */
  readonly history: Accessor<History>;
  /** The latest moment that this run has reached, ms. */
  readonly furthest: Accessor<number>;
  readonly playing: Accessor<boolean>;
  readonly speed: Accessor<number>;
  /** How much of a replay is done, from 0 to 1; null while there is none. */
  readonly replay: Accessor<number | null>;
  /** Why something cannot be done. */
  readonly fault: Accessor<Fault | null>;
  /** Begins a run and goes on to this time. Resolves when it is there. */
  begin(run: Run, time: number): Promise<void>;
  /** Goes to another time of the run. */
  goTo(time: number): Promise<void>;
  /** Executes a command of the simulator now, or after the current replay. Commands that were recorded for a later time are deleted. */
  act(line: string): void;
  play(on: boolean): void;
  setSpeed(speed: number): void;
  /** How many things were done after this moment, and happen again when time goes on. */
  readonly later: Accessor<number>;
  forgetLater(): void;
  /** Reports the traffic between two simulated times, in ms. Returns a function that removes the listener. */
  watch(listener: Listener): () => void;
  /** The run up to now, to be shared. */
  share(): Shared | null;
}

export type Fault = { readonly kind: "missing" | "crashed" } | { readonly kind: "refused"; readonly why: string };

export function createPlayer(): Player {
  const [run, setRun] = createSignal<Run>({ seed: 0, settings: {}, acts: [] });
  const [state, setState] = createSignal<LabState | null>(null);
  const [events, setEvents] = createSignal<readonly LabEvent[]>([]);
  const [history, setHistory] = createSignal(EMPTY_HISTORY);
  const [furthest, setFurthest] = createSignal(0);
  const [playing, setPlaying] = createSignal(false);
  const [speed, setSpeed] = createSignal(1);
  const [replay, setReplay] = createSignal<number | null>(null);
  const [fault, setFault] = createSignal<Fault | null>(null);
  const listeners = new Set<Listener>();
  let engine: Engine | undefined;
  let newest: LabState | undefined;
  let next = 0;
  /** How long the simulator takes for 1 ms, ms. */
  let pace = 0.005;
  /** Grows when something else is to be shown, so that a replay under way ends. */
  let turn = 0;
  /** Commands that were given during a replay. They are executed when it has finished. */
  let waiting: string[] = [];
  let shown = 0;
  let frame = 0;

  const say = (line: string): void => {
    if (engine === undefined) return;
    const from = newest?.time ?? 0;
    newest = engine.say(line);
    const { moves, events: happened, samples, time } = newest;
    if (happened.length > 0) setEvents((all) => [...all, ...happened].slice(-MOST_EVENTS));
    setHistory((before) => addSamples(before, samples));
    // A single step shows its traffic. A longer replay does not.
    if (replay() === null || (from < time && time - from <= TURN_MS)) for (const listener of listeners) listener(moves, from, time);
  };

  const publish = (): void => {
    shown = performance.now();
    if (newest === undefined) return;
    setFurthest(Math.max(furthest(), newest.time));
    setState(newest);
  };

  /** Lets time go on by so many ms, with what was done then. */
  const advance = (ms: number): void => {
    if (newest === undefined) return;
    const begun = performance.now();
    const todo = lines(run(), newest.time, newest.time + ms, next);
    next = todo.next;
    for (const line of todo.lines) {
      try {
        say(line);
      } catch (error) {
        // An older version may have done what this one refuses: the hash at the end tells that.
        if (line.startsWith("advance")) throw error;
      }
    }
    pace = 0.8 * pace + (0.2 * (performance.now() - begun)) / ms;
  };

  const guarded = <T>(work: () => T): T | undefined => {
    try {
      return work();
    } catch (error) {
      // After a panic the simulator's memory is unusable. Any other error means that a link has invalid settings.
      engine = undefined;
      setPlaying(false);
      setFault(error instanceof WebAssembly.RuntimeError ? { kind: "crashed" } : { kind: "refused", why: (error as Error).message });
      return undefined;
    }
  };

  const act = (line: string): void => {
    if (replay() !== null) {
      waiting.push(line);
      return;
    }
    if (engine === undefined || newest === undefined) return;
    setFault(null);
    try {
      say(line);
    } catch (error) {
      if (error instanceof WebAssembly.RuntimeError) guarded(() => { throw error; });
      else setFault({ kind: "refused", why: (error as Error).message });
      return;
    }
    const { time } = newest;
    setRun(({ acts, ...run }) => ({ ...run, acts: [...acts.slice(0, next), { at: time, line }] }));
    next += 1;
    setFurthest(time);
    setHistory((before) => truncate(before, time));
    publish();
  };

  const replayTo = async (time: number): Promise<void> => {
    if (engine === undefined) return;
    const mine = ++turn;
    if (newest === undefined || time < newest.time) {
      next = 0;
      setEvents([]);
      guarded(() => say(beginning(run())));
    }
    const from = newest?.time ?? 0;
    setReplay(0);
    while (mine === turn && newest !== undefined && newest.time < time && newest.violation === undefined && engine !== undefined) {
      guarded(() => advance(Math.min(time - (newest?.time ?? 0), Math.max(20, Math.floor(REPLAY_MS / pace)))));
      setReplay((newest.time - from) / (time - from));
      if (newest.time < time) await new Promise((resolve) => setTimeout(resolve));
    }
    if (mine !== turn) return;
    setReplay(null);
    publish();
    for (const line of waiting.splice(0)) act(line);
  };

  let last = 0;
  let rest = 0;
  let advanced = 0;
  /** Frames that must pass before the next state is shown. */
  let skip = 0;
  const tick = (now: number): void => {
    frame = requestAnimationFrame(tick);
    // A page that was hidden does not make up for that.
    const passed = Math.min(now - last, 100);
    last = now;
    if (!playing() || replay() !== null || newest === undefined) return;
    // The maximum simulated time per call of the simulator. It is at least `TURN_MS`, because each call serializes the whole state as JSON, which
    // takes longer than simulating so short a time.
    const most = Math.max(TURN_MS, FRAME_MS / pace);
    rest = Math.min(rest + passed * speed(), most);
    // In one animation frame the page is either rendered or the simulation is advanced, never both, to keep each frame short.
    skip -= 1;
    if (skip <= 0 && now - shown >= SHOWN_MS && newest !== state()) {
      publish();
      skip = Math.min(MOST_SKIPPED, (performance.now() - shown) / RENDER_MS);
      return;
    }
    const ms = Math.floor(rest);
    if (ms < 1 || (rest < most && now - advanced < TURN_MS)) return;
    rest -= ms;
    advanced = now;
    guarded(() => advance(ms));
    if (newest.violation !== undefined) {
      setPlaying(false);
      publish();
    }
  };
  frame = requestAnimationFrame(tick);
  onCleanup(() => {
    cancelAnimationFrame(frame);
    turn += 1;
  });

  return {
    run,
    state,
    events,
    history,
    furthest,
    playing,
    speed,
    replay,
    fault,
    async begin(run, time) {
      const mine = ++turn;
      waiting = [];
      newest = undefined;
      setState(null);
      setFault(null);
      setRun(run);
      setFurthest(0);
      setHistory(EMPTY_HISTORY);
      setReplay(0);
      try {
        const started = await Engine.start();
        if (mine !== turn) return;
        engine = started;
      } catch (error) {
        if (mine !== turn) return;
        setReplay(null);
        setFault({ kind: error instanceof Missing || error instanceof TypeError ? "missing" : "crashed" });
        return;
      }
      await replayTo(time);
    },
    goTo(time) {
      waiting = [];
      return replayTo(time);
    },
    act,
    play(on) {
      setPlaying(on);
      if (!on) publish();
    },
    setSpeed,
    later: () => run().acts.filter(({ at }) => at > (state()?.time ?? 0)).length,
    forgetLater() {
      setRun(({ acts, ...run }) => ({ ...run, acts: acts.slice(0, next) }));
      setFurthest(newest?.time ?? 0);
      setHistory((before) => truncate(before, newest?.time ?? 0));
    },
    watch(listener) {
      listeners.add(listener);
      return () => void listeners.delete(listener);
    },
    share() {
      if (newest === undefined) return null;
      const { time, version, hash } = newest;
      return { run: { ...run(), acts: run().acts.slice(0, next) }, time, version, hash };
    },
  };
}
