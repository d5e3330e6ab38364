// The shapes and the arithmetic that the layouts of the Lab and the map share.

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

export interface Shape extends Size {
  readonly detail: "full" | "brief" | "dot";
  /** The minimum distance to a neighbor. */
  readonly gap: number;
}

/** A node's box, given by its center. */
export interface Box extends Point, Shape {}

/** Returns the positions of a group's replicas relative to the center of its cell, from -0.5 to 0.5. */
export function slotsOf(replicas: number): readonly Point[] {
  const [top, left, right] = [
    { x: 0, y: -0.5 },
    { x: -0.5, y: 0.5 },
    { x: 0.5, y: 0.5 },
  ];
  if (replicas === 1) return [{ x: 0, y: 0 }];
  if (replicas === 2) return [top, { x: 0, y: 0.5 }];
  if (replicas === 3) return [top, left, right];
  return [top, { x: -0.5, y: 0 }, { x: 0.5, y: 0 }, left, right].slice(0, replicas);
}

/** Returns how many items fit in `space`, but at least one. */
export function fitting(space: number, length: number, gap: number): number {
  return Math.max(1, Math.floor((space + gap) / (length + gap)));
}

export function extent(count: number, length: number, gap: number): number {
  return count * (length + gap) - gap;
}

export function areaOf({ x, y, width, height }: Box): Area {
  return { x: x - width / 2, y: y - height / 2, width, height };
}

export function centerOf({ x, y, width, height }: Area): Point {
  return { x: x + width / 2, y: y + height / 2 };
}
