// Measures message rates, and the intervals at which brokers register and clients request routes, in the simulated time of a cluster.

import type { Move, Moves } from "./engine.ts";

/** Rates are averages over at least this much of the recent past, ms. */
const SPAN_MS = 2_000;
/** Events closer together than this, ms, count as one, because a client requests the routes of several topics at once. */
const TOGETHER_MS = 1_000;

interface Piece {
  readonly from: number;
  readonly to: number;
  readonly moves: Moves;
}

export class Often {
  #pieces: readonly Piece[] = [];
  /** For each sender, receiver and kind: the time of the latest event, and its interval from the event before it. */
  readonly #last = new Map<string, { readonly at: number; readonly gap: number | null }>();
  readonly #every = new Map<Move, number>();

  /** Records what was sent between two points in simulated time. */
  add(moves: Moves, from: number, to: number): void {
    if (from !== this.#pieces.at(-1)?.to) {
      // The simulation jumped to another time, so earlier observations are discarded.
      this.#pieces = [];
      this.#last.clear();
    }
    this.#pieces = [...this.#pieces, { from, to, moves }].filter((piece) => piece.to > to - SPAN_MS);
    for (const [one, other, what, , at] of moves) {
      const way = `${one} ${other} ${what}`;
      const last = this.#last.get(way);
      const gap = last === undefined ? null : at - last.at;
      if (gap !== null && gap < TOGETHER_MS) continue;
      // An interval counts only if the one before it was the same, because a restart causes a single longer one.
      if (gap !== null && last?.gap != null && Math.abs(gap - last.gap) < TOGETHER_MS) this.#every.set(what, gap);
      this.#last.set(way, { at, gap });
    }
  }

  perSecond(what: Move): number {
    const time = (this.#pieces.at(-1)?.to ?? 0) - (this.#pieces[0]?.from ?? 0);
    const count = this.#pieces.flatMap(({ moves }) => moves).reduce((sum, [, , kind, count]) => (kind === what ? sum + count : sum), 0);
    return time === 0 ? 0 : (count * 1000) / time;
  }

  /** Returns the rate of each kind of traffic between two nodes, by "SENDER RECEIVER KIND". */
  perLink(): ReadonlyMap<string, number> {
    const time = (this.#pieces.at(-1)?.to ?? 0) - (this.#pieces[0]?.from ?? 0);
    const rates = new Map<string, number>();
    for (const [from, to, kind, count] of time === 0 ? [] : this.#pieces.flatMap(({ moves }) => moves)) {
      const link = `${from} ${to} ${kind}`;
      rates.set(link, (rates.get(link) ?? 0) + (count * 1000) / time);
    }
    return rates;
  }

  /** Returns the interval between two events of this kind with the same sender and receiver, in seconds; null if it is not known yet. */
  every(what: Move): number | null {
    const ms = this.#every.get(what);
    return ms === undefined ? null : Math.round(ms / 1000);
  }
}
