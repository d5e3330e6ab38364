// Routes the links of a diagram. A link bends around a node in its way, because it would seem to end there.

import type { Box, Point } from "./geometry.ts";

/** A quadratic Bézier curve between the borders of two boxes. */
export interface Curve {
  readonly start: Point;
  readonly control: Point;
  readonly end: Point;
}

/** Returns the curve of the link between two nodes, which starts at the node with the lower id. */
export type Router = (a: number, b: number) => Curve | undefined;

/** The offsets of the control point to try, in proportion to the link's length. */
const BENDS = [0, 0.12, -0.12, 0.24, -0.24, 0.36, -0.36, 0.5, -0.5];
/** In a cluster with more nodes, all links are straight. */
const MAX_ROUTED_NODES = 20;
const CLEARANCE = 8;
const PROBES = Array.from({ length: 23 }, (_, index) => (index + 1) / 24);

export function createRouter(boxes: ReadonlyMap<number, Box>): Router {
  const curves = new Map<string, Curve>();
  const all = [...boxes.values()];
  const right = Math.max(...all.map(({ x, width }) => x + width / 2));
  const bottom = Math.max(...all.map(({ y, height }) => y + height / 2));
  const isOutside = ({ x, y }: Point): boolean => x < CLEARANCE || y < CLEARANCE || x > right || y > bottom;
  const route = (from: Box, to: Box): Curve => {
    if (all.length > MAX_ROUTED_NODES) return bend(from, to, 0);
    const others = all.filter((box) => box !== from && box !== to);
    const isFree = (point: Point): boolean => !isOutside(point) && !others.some((box) => isNear(box, point));
    const candidates = BENDS.map((offset) => bend(from, to, offset));
    return candidates.find((curve) => PROBES.every((t) => isFree(pointOn(curve, t)))) ?? bend(from, to, 0);
  };
  return (a, b) => {
    const [low, high] = [Math.min(a, b), Math.max(a, b)];
    const [from, to] = [boxes.get(low), boxes.get(high)];
    if (from === undefined || to === undefined) return undefined;
    const curve = curves.get(`${low} ${high}`) ?? route(from, to);
    curves.set(`${low} ${high}`, curve);
    return curve;
  };
}

/** Returns the curves of a line along `points` whose corners are rounded with at most `radius`. */
export function roundedLine(points: readonly Point[], radius: number): readonly Curve[] {
  const toward = (from: Point, to: Point, length = radius): Point => {
    const part = Math.min(0.5, length / distance(from, to));
    return { x: from.x + part * (to.x - from.x), y: from.y + part * (to.y - from.y) };
  };
  return points.flatMap((point, index) => {
    const [previous, next] = [points[index - 1], points[index + 1]];
    if (previous === undefined) return [];
    const start = index === 1 ? previous : toward(previous, point);
    const end = next ? toward(point, previous) : point;
    const straight = { start, control: toward(start, end, Infinity), end };
    return next ? [straight, { start: end, control: point, end: toward(point, next) }] : [straight];
  });
}

export function reverse(curves: readonly Curve[]): readonly Curve[] {
  return curves.map(({ start, control, end }) => ({ start: end, control, end: start })).reverse();
}

export function distance(a: Point, b: Point): number {
  return Math.hypot(a.x - b.x, a.y - b.y);
}

/** Returns the point at `t`, from 0 at the curve's start to 1 at its end. */
export function pointOn({ start, control, end }: Curve, t: number): Point {
  const mix = (axis: "x" | "y"): number =>
    (1 - t) ** 2 * start[axis] + 2 * t * (1 - t) * control[axis] + t ** 2 * end[axis];
  return { x: mix("x"), y: mix("y") };
}

/** Returns consecutive curves as SVG path data. */
export function pathOf(curves: readonly Curve[]): string {
  const format = ({ x, y }: Point): string => `${x.toFixed(1)} ${y.toFixed(1)}`;
  return curves
    .map(
      ({ start, control, end }, index) => `${index === 0 ? `M${format(start)}` : ""}Q${format(control)} ${format(end)}`,
    )
    .join("");
}

function bend(from: Box, to: Box, offset: number): Curve {
  const [a, b] = [borderToward(from, to), borderToward(to, from)];
  const control = { x: (a.x + b.x) / 2 - (to.y - from.y) * offset, y: (a.y + b.y) / 2 + (to.x - from.x) * offset };
  return { start: borderToward(from, control), control, end: borderToward(to, control) };
}

function borderToward(box: Box, target: Point): Point {
  const [dx, dy] = [target.x - box.x, target.y - box.y];
  const part = Math.min(box.width / 2 / Math.abs(dx), box.height / 2 / Math.abs(dy), 1);
  return { x: box.x + dx * part, y: box.y + dy * part };
}

function isNear(box: Box, { x, y }: Point): boolean {
  return Math.abs(x - box.x) < box.width / 2 + CLEARANCE && Math.abs(y - box.y) < box.height / 2 + CLEARANCE;
}
