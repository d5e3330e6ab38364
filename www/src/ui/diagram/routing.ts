// Routes the links of a diagram and places their labels. Every link starts and ends on the border of its own nodes.
// Messages enter a broker on its left and leave it on its right.

import { type Area, type Curve, centerOf, line, type Point, pointOn, reverse, sweep } from "./geometry.ts";
import { type Box, LABEL_SPACE, LANES, type Layout } from "./layout.ts";
import type { Link, LinkKind } from "./model.ts";

/** Returns the curves from one node or zone to another, or none if either is not in the diagram. */
export type Router = (from: string, to: string) => readonly Curve[];

export interface Label extends Point {
  readonly kind: LinkKind;
  /** The number of the step in RocketMQ's architecture diagram, from 1 to 5. */
  readonly step: number;
  /** The total rate of the links that share the label, or null if any of them is unknown. */
  readonly rate: number | null;
  /** Whether there is space for more than the step's number. */
  readonly hasText: boolean;
}

const left = (area: Area, y = centerOf(area).y): Point => ({ x: area.x, y });
const right = (area: Area, y = centerOf(area).y): Point => ({ x: area.x + area.width, y });
const top = (area: Area, x = centerOf(area).x): Point => ({ x, y: area.y });
const bottom = (area: Area, x = centerOf(area).x): Point => ({ x, y: area.y + area.height });

export function createRouter(layout: Layout): Router {
  const brokers = [...layout.boxes.values()].filter(({ column, detail }) => column === "broker" && detail !== "frame");
  const route = (from: Box, to: Box): readonly Curve[] => {
    if (to.column === "namesrv") return to.detail === "frame" ? toNamesrvs(from, to, layout) : direct(from, to);
    if (to.column !== "broker" && from.column !== "broker" && from.column !== "namesrv") return direct(from, to);
    if (to.column !== "broker" || from.column === "namesrv") return reverse(route(to, from));
    return from.column === "broker" ? toReplica(from, to, brokers) : toBroker(from, to, brokers, layout);
  };
  const routes = new Map<string, readonly Curve[]>();
  return (from, to) => {
    const [key, a, b] = [`${from}\n${to}`, layout.boxes.get(from), layout.boxes.get(to)];
    const curves = routes.get(key) ?? (a && b ? route(a, b) : []);
    routes.set(key, curves);
    return curves;
  };
}

function toBroker(client: Box, broker: Box, brokers: readonly Box[], layout: Layout): readonly Curve[] {
  const isSource = client.column === "source" || client.site !== broker.site;
  const [near, far] = isSource ? [left, right] : [right, left];
  const x = layout.rails[broker.site]?.[isSource ? "left" : "right"] ?? 0;
  // In a compact cluster, the link passes the brokers in its way above or below their row.
  const isBlocked = brokers.some(
    (other) =>
      other.site === broker.site && other.y === broker.y && (isSource ? other.x < broker.x : other.x > broker.x),
  );
  const end = isBlocked ? (isSource ? top : bottom)(broker) : near(broker);
  const y = end.y + (isBlocked ? (isSource ? -1 : 1) * (LANES / 2 - 2) : 0);
  const approach = [{ x, y }, ...(isBlocked ? [{ ...end, y }] : []), end];
  if (layout.isNarrow) return line(near(client), { ...near(client), x }, ...approach);
  return [...sweep(far(client), { x, y }), ...line(...approach)];
}

function toReplica(from: Box, to: Box, brokers: readonly Box[]): readonly Curve[] {
  if (from.y > to.y) return reverse(toReplica(to, from, brokers));
  const [start, end] = [Math.max(from.x, to.x), Math.min(right(from).x, right(to).x)];
  if (start >= end) {
    // The middle of each side belongs to the links of clients.
    const offset = from.y === to.y ? 0 : from.height / 4;
    const [exit, entry] = from.x < to.x ? [right, left] : [left, right];
    return sweep(exit(from, centerOf(from).y + offset), entry(to, centerOf(to).y - offset));
  }
  const between = brokers.filter(({ y, site }) => site === from.site && y > from.y && y < to.y);
  const isFree = (x: number): boolean => between.every((box) => x < box.x - 4 || x > right(box).x + 4);
  const x = [(start + end) / 2, start + 14, end - 8].find(isFree);
  if (x !== undefined) return line(bottom(from, x), top(to, x));
  const [a, b] = [left(from, bottom(from).y - 12), left(to, to.y + 12)];
  const outside = Math.min(a.x, ...between.map(({ x }) => x)) - 6;
  return line(a, { ...a, x: outside }, { ...b, x: outside }, b);
}

function toNamesrvs(zone: Box, namesrvs: Box, { isNarrow, rails }: Layout): readonly Curve[] {
  if (zone.column === "broker") {
    const x = (Math.max(zone.x, namesrvs.x) + Math.min(right(zone).x, right(namesrvs).x)) / 2;
    return line(top(zone, x), bottom(namesrvs, x));
  }
  const end = (zone.column === "source" ? left : right)(namesrvs, isNarrow ? namesrvs.y + 22 : undefined);
  if (!isNarrow) return line(top(zone), { ...end, x: top(zone).x }, end);
  if (zone.column === "source") return line(right(zone, end.y), end);
  const [start, x] = [right(zone, bottom(zone).y - 9), (rails[zone.site]?.right ?? 0) + 9];
  return line(start, { ...start, x }, { ...end, x }, end);
}

function direct(from: Box, to: Box): readonly Curve[] {
  const border = (box: Box, target: Point): Point => {
    const { x, y } = centerOf(box);
    const [dx, dy] = [target.x - x, target.y - y];
    const part = Math.min(box.width / 2 / Math.abs(dx), box.height / 2 / Math.abs(dy), 1);
    return { x: x + dx * part, y: y + dy * part };
  };
  return line(border(from, centerOf(to)), border(to, centerOf(from)));
}

/** Returns the middle of the longest of some curves. */
export function middleOf(curves: readonly Curve[]): Point | undefined {
  const length = ({ start, end }: Curve): number => Math.abs(end.x - start.x) + Math.abs(end.y - start.y);
  const [longest] = curves.toSorted((a, b) => length(b) - length(a));
  return longest && pointOn(longest, 0.5);
}

/** Labels the links to the NameServers, and each side of a broker with the total of its sends or deliveries. */
export function labelsOf(links: readonly Link[], layout: Layout, router: Router): readonly Label[] {
  const labels = new Map<string, Label>();
  for (const { from, to, kind, rate = null, fault } of links) {
    const [source, target] = [layout.boxes.get(from), layout.boxes.get(to)];
    if (source === undefined || target === undefined || fault === "cut") continue;
    if (target.column === "namesrv" && target.detail === "frame") {
      const curves = router(from, to);
      const step = kind === "register" ? 5 : source.column === "source" ? 1 : 3;
      const corner = layout.isNarrow ? undefined : curves[1]?.control;
      const at = corner ? { ...corner, y: bottom(target).y + 8 } : middleOf(curves);
      if (at) labels.set(from, { ...at, kind, step, rate, hasText: !layout.isNarrow || step === 5 });
    } else if (kind === "send" || kind === "deliver") {
      const [id, broker, step] = kind === "send" ? [to, target, 2] : [from, source, 4];
      const rails = layout.rails[broker.site];
      const isCramped = layout.isNarrow && step === 4 && (rails?.right ?? 0) - right(broker).x < LABEL_SPACE;
      if (broker.detail !== "full" || isCramped) continue;
      const x = step === 2 ? broker.x - LABEL_SPACE / 2 - 6 : right(broker).x + LABEL_SPACE / 2 + 2;
      const { rate: others = 0 } = labels.get(`${step} ${id}`) ?? {};
      const total = others === null || rate === null ? null : others + rate;
      labels.set(`${step} ${id}`, { x, y: centerOf(broker).y, kind, step, rate: total, hasText: true });
    }
  }
  return [...labels.values()];
}
