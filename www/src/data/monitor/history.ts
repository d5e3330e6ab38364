// One hour of throughput and lag samples.
//
// Samples are kept by broker name, not by address, so that a failover continues a series. Skylark's brokers report their
// samples. For other brokers, and for the topics and groups that a report omits, the page derives samples from the
// counters that it polls.

import type { ReportedSample } from "skylark-mq/admin";

export const INTERVAL_MS = 5_000;
const RETENTION_MS = 3_600_000;
/** After this time, a sample that the page derived drops its topics and groups if it has more than `MAX_DETAILS`. */
const DETAIL_RETENTION_MS = 300_000;
const MAX_DETAILS = 200;
const CLOCK_JUMP_MS = 60_000;

/** Identifies a series. `lag` and `lag:GROUP` are gauges. The others count messages. */
export type SeriesKey = "in" | "out" | "lag" | `in:${string}` | `out:${string}` | `lag:${string}`;

interface Sample {
  readonly values: Map<SeriesKey, number>;
  /** Whether a missing value means zero. Otherwise it is unknown. */
  isComplete: boolean;
}

interface Track {
  readonly reported: Map<number, Sample>;
  readonly derived: Map<number, Sample>;
  /** The end of the last finished interval. */
  end: number;
  /** The page's clock when the track last advanced. */
  updatedAt: number;
}

const isGauge = (key: SeriesKey): boolean => key.startsWith("lag");
const intervalEnd = (at: number): number => Math.ceil(at / INTERVAL_MS) * INTERVAL_MS;

export class History {
  readonly #tracks = new Map<string, Track>();
  readonly #counters = new Map<string, { readonly at: number; readonly total: number }>();
  #end = 0;

  /** Adds the samples that a broker reported. They never replace earlier reports, which came from a previous leader. */
  addReported(broker: string, samples: readonly ReportedSample[]): void {
    const { reported } = this.#track(broker);
    for (const sample of samples.filter(({ at }) => !reported.has(at))) {
      // A broker delivered nothing while it was a follower, but it replicated the groups' offsets. Their advance stands
      // in for such intervals, and for the one in which the broker took over.
      const consumed = Object.values(sample.groups).reduce((sum, [, count]) => sum + count, 0);
      const values = new Map<SeriesKey, number>([
        ["in", sample.in],
        ["out", 2 * sample.out < consumed ? consumed : sample.out],
        ["lag", sample.lag],
      ]);
      for (const [topic, count] of Object.entries(sample.topics)) values.set(`in:${topic}`, count);
      for (const [group, [lag, consumed]] of Object.entries(sample.groups)) {
        values.set(`lag:${group}`, lag).set(`out:${group}`, consumed);
      }
      reported.set(sample.at, { values, isComplete: !sample.truncated });
    }
  }

  /**
   * Records a reading of a cumulative counter, and spreads its increase over the time since the previous reading.
   * `source` identifies the counter, so readings from different processes are never subtracted. A decrease is skipped.
   */
  addCounter(broker: string, source: string, keys: readonly SeriesKey[], at: number, total: number): void {
    const id = `${broker} ${source}`;
    const last = this.#counters.get(id);
    this.#counters.set(id, { at, total });
    if (last === undefined || total <= last.total || at <= last.at) return;
    const perMs = (total - last.total) / (at - last.at);
    for (let end = intervalEnd(Math.max(last.at, at - RETENTION_MS) + 1); end - INTERVAL_MS < at; end += INTERVAL_MS) {
      const overlap = Math.min(end, at) - Math.max(end - INTERVAL_MS, last.at);
      const { values } = this.#derived(broker, end);
      for (const key of keys) values.set(key, (values.get(key) ?? 0) + perMs * overlap);
    }
  }

  /** Makes the next reading of the counters whose source starts with `prefix` their first, as after an offset reset. */
  restartCounters(prefix: string): void {
    for (const id of this.#counters.keys()) if (id.includes(` ${prefix}`)) this.#counters.delete(id);
  }

  /** Records the current value of all lag gauges of a broker. */
  setLag(broker: string, at: number, groups: ReadonlyMap<string, number>): void {
    const { values } = this.#derived(broker, intervalEnd(at));
    let total = 0;
    for (const [group, lag] of groups) {
      if (lag > 0) values.set(`lag:${group}`, lag);
      else values.delete(`lag:${group}`);
      total += lag;
    }
    values.set("lag", total);
  }

  /** Marks the intervals of `broker` that ended by `at` as finished. `now` is the page's clock. */
  advance(broker: string, at: number, now: number): void {
    const track = this.#track(broker);
    // A clock that was set back repeats intervals.
    if (at < track.end - CLOCK_JUMP_MS)
      for (const end of track.reported.keys()) if (end > at) track.reported.delete(end);
    track.end = Math.floor(at / INTERVAL_MS) * INTERVAL_MS;
    track.updatedAt = now;
    // The series end where all responding brokers have samples. Otherwise the newest sums would dip.
    const live = [...this.#tracks.values()].filter(({ updatedAt }) => now - updatedAt < 2 * INTERVAL_MS);
    this.#end = Math.min(...live.map(({ end }) => end));
    for (const samples of [track.reported, track.derived]) {
      for (const end of samples.keys()) if (end <= track.end - RETENTION_MS) samples.delete(end);
    }
    for (const [end, sample] of track.derived) {
      if (end > track.end - DETAIL_RETENTION_MS || sample.values.size <= MAX_DETAILS) continue;
      for (const key of sample.values.keys()) if (key.includes(":")) sample.values.delete(key);
      sample.isComplete = false;
    }
    for (const [id, counter] of this.#counters) if (at - counter.at > RETENTION_MS) this.#counters.delete(id);
  }

  /**
   * Returns the ends of the intervals in the last `spanMs`, starting at the first that has a sample. The intervals of one
   * `broker` do not wait for the others, which may have just died.
   */
  times(spanMs: number, broker?: string): readonly number[] {
    const times: number[] = [];
    const tracks = [...this.#tracks.values()];
    const end = Math.max(this.#end, (broker && this.#tracks.get(broker)?.end) || 0);
    for (let at = end - spanMs + INTERVAL_MS; at <= end; at += INTERVAL_MS) {
      if (times.length > 0 || tracks.some(({ reported, derived }) => reported.has(at) || derived.has(at)))
        times.push(at);
    }
    return times;
  }

  /** Returns a series' value at each time: the lag, or messages per second. Sums all brokers unless one is given. */
  values(key: SeriesKey, times: readonly number[], broker?: string): readonly (number | null)[] {
    const tracks = [...this.#tracks].filter(([name]) => (broker ?? name) === name);
    const read = (sample: Sample | undefined): number | undefined =>
      sample?.values.get(key) ?? (sample?.isComplete ? 0 : undefined);
    return times.map((at, index) => {
      let sum: number | null = null;
      for (const [, { reported, derived }] of tracks) {
        // A slow poll can leave an interval without a reading of the gauges. The previous reading then stands in.
        const candidates = isGauge(key) ? [at, times[index - 1] ?? at] : [at];
        const own = candidates.map((end) => derived.get(end)).find((one) => !isGauge(key) || one?.values.has("lag"));
        const value = read(reported.get(at)) ?? read(own);
        if (value !== undefined) sum = (sum ?? 0) + value;
      }
      return sum === null || isGauge(key) ? sum : (sum * 1_000) / INTERVAL_MS;
    });
  }

  #track(broker: string): Track {
    const track = this.#tracks.get(broker) ?? { reported: new Map(), derived: new Map(), end: 0, updatedAt: -Infinity };
    this.#tracks.set(broker, track);
    return track;
  }

  #derived(broker: string, end: number): Sample {
    const { derived } = this.#track(broker);
    const sample = derived.get(end) ?? { values: new Map(), isComplete: true };
    derived.set(end, sample);
    return sample;
  }
}

/** Returns the mean of the known values, or null if there are none. */
export function mean(values: readonly (number | null)[]): number | null {
  const known = values.filter((value) => value !== null);
  return known.length === 0 ? null : known.reduce((sum, value) => sum + value, 0) / known.length;
}

/** Adds series of equal length. A sum is null where one of its terms is. */
export function sum(series: readonly (readonly (number | null)[])[]): readonly (number | null)[] {
  return (series[0] ?? []).map((_, index) => {
    const total = series.reduce((total, values) => total + (values[index] ?? Number.NaN), 0);
    return Number.isNaN(total) ? null : total;
  });
}
