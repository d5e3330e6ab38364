// Measures and animates the frames that the simulated network delivered.

import { type Accessor, createEffect, createMemo, createSignal, on, onCleanup } from "solid-js";
import type { Move } from "../../lab/engine.ts";
import { Often } from "../../lab/often.ts";
import type { Player } from "../../lab/player.ts";
import { type Launch, TRAVEL_MS } from "../../ui/diagram/dots.ts";

const REFRESH_MS = 500;
/** A rate that is measured over a shorter time depends mostly on chance. */
const MIN_OBSERVED_MS = 1_000;
/** The minimum time between two dots on a link. A busy link shows only a sample of its frames. */
const SPACING_MS = 150;
/** The average number of new dots per batch of frames is at most this. */
const MAX_DOTS = 8;
/** Elections are rare and brief, so their dots are never skipped. */
const ELECTION: readonly Move[] = ["vote", "grant"];

/** Returns a meter of the recent traffic. It is null until the run has played long enough without a jump. */
export function createMeter(player: Player): Accessor<Often | null> {
  const often = new Often();
  const [meter, setMeter] = createSignal<Often | null>(null, { equals: false });
  let observed = { from: 0, to: 0 };
  let refreshedAt = 0;
  onCleanup(
    player.watch((moves, from, to) => {
      often.add(moves, from, to);
      observed = { from: from === observed.to ? observed.from : from, to };
      if (performance.now() - refreshedAt < REFRESH_MS && player.playing()) return;
      refreshedAt = performance.now();
      setMeter(to - observed.from < MIN_OBSERVED_MS ? null : often);
    }),
  );
  const isReplaying = createMemo(() => player.replay() !== null);
  createEffect(on(isReplaying, (hasJumped) => hasJumped && setMeter(null)));
  return meter;
}

/** Launches dots for a player's frames. `endsOf` returns the ends of the link that shows a frame. */
export function animate(
  player: Player,
  launch: Launch,
  endsOf: (from: number, to: number) => readonly [from: string, to: string],
): void {
  /** The earliest time for the next dot, by link and direction. */
  const freeAt = new Map<string, number>();
  const stopWatching = player.watch((moves) => {
    const now = performance.now();
    // A heartbeat comes last, so that it is the one to be skipped on a link that also carries entries.
    const ordered = moves.toSorted((a, b) => Number(a[2] === "heartbeat") - Number(b[2] === "heartbeat"));
    for (const [from, to, kind] of ordered) {
      if (Math.random() * moves.length > MAX_DOTS && !ELECTION.includes(kind)) continue;
      const ends = endsOf(from, to);
      if ((freeAt.get(ends.join()) ?? 0) > now && !ELECTION.includes(kind)) continue;
      freeAt.set(ends.join(), now + SPACING_MS);
      // At normal speed a request and its response are in one batch. The vote leaves when the request's dot arrives.
      launch(...ends, kind, kind === "grant" && player.speed() >= 0.1 ? TRAVEL_MS : 0);
    }
  });
  onCleanup(stopWatching);
}
