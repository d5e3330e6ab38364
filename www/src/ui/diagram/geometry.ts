// The shapes and curves of a diagram.

export interface Point {
  readonly x: number;
  readonly y: number;
}

export interface Size {
  readonly width: number;
  readonly height: number;
}

/** A rectangle, given by its top left corner. */
export interface Area extends Point, Size {}

/** A quadratic Bézier curve. */
export interface Curve {
  readonly start: Point;
  readonly control: Point;
  readonly end: Point;
}

const CORNER_RADIUS = 14;
const ARROW_LENGTH = 6;

export const centerOf = ({ x, y, width, height }: Area): Point => ({ x: x + width / 2, y: y + height / 2 });
export const distance = (a: Point, b: Point): number => Math.hypot(a.x - b.x, a.y - b.y);
export const clamp = (value: number, min: number, max: number): number => Math.max(min, Math.min(max, value));

/** Returns a line along `points` with rounded corners. */
export function line(...points: readonly Point[]): readonly Curve[] {
  const toward = (from: Point, to: Point, length = CORNER_RADIUS): Point => {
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

/** Returns an S-shaped curve that starts and ends parallel to an axis. */
export function sweep(start: Point, end: Point, axis: "x" | "y" = "x"): readonly Curve[] {
  const middle = { x: (start.x + end.x) / 2, y: (start.y + end.y) / 2 };
  const reach = 0.36 * (end[axis] - start[axis]);
  return [
    { start, control: { ...start, [axis]: start[axis] + reach }, end: middle },
    { start: middle, control: { ...end, [axis]: end[axis] - reach }, end },
  ];
}

export function reverse(curves: readonly Curve[]): readonly Curve[] {
  return curves.map(({ start, control, end }) => ({ start: end, control, end: start })).reverse();
}

/** Returns the point at `t`, from 0 at the curve's start to 1 at its end. */
export function pointOn({ start, control, end }: Curve, t: number): Point {
  const mix = (axis: "x" | "y"): number =>
    (1 - t) ** 2 * start[axis] + 2 * t * (1 - t) * control[axis] + t ** 2 * end[axis];
  return { x: mix("x"), y: mix("y") };
}

/** Returns consecutive curves as SVG path data. With or without an arrowhead, the path ends where the curves do. */
export function pathOf(curves: readonly Curve[], hasArrow = false): string {
  const format = ({ x, y }: Point): string => `${x.toFixed(1)} ${y.toFixed(1)}`;
  const [first, last] = [curves[0], curves.at(-1)];
  if (first === undefined || last === undefined) return "";
  const { control, end } = last;
  const wing = (turn: number): string => {
    const angle = Math.atan2(control.y - end.y, control.x - end.x) + turn;
    const start = { x: end.x + ARROW_LENGTH * Math.cos(angle), y: end.y + ARROW_LENGTH * Math.sin(angle) };
    return `M${format(start)}L${format(end)}`;
  };
  const body = curves.map(({ control, end }) => `Q${format(control)} ${format(end)}`).join("");
  return `M${format(first.start)}${body}${hasArrow ? wing(0.6) + wing(-0.6) : ""}`;
}
