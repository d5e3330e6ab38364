// Places the map's frames and nodes. NameServers are at the top and brokers in the middle, with producers and edges on the
// left and consumers on the right. A narrow map stacks them.
//
// Positions depend only on the width and on which nodes exist. Roles, rates and health never move a node.

import type { BrokerNode } from "../../data/monitor/brokers.ts";
import { type Area, extent, fitting, slotsOf } from "../../ui/diagram/geometry.ts";
import { LIMITS, type MapSet, type Model, type Zone } from "./model.ts";

export interface MapLayout {
  /** The frames of the zones, of each replica set by `setId`, and of all of them as "brokers". */
  readonly frames: ReadonlyMap<string, Area>;
  /** The cards by their ID, the brokers by `brokerId`, and the queue ranges by `rangeId`. */
  readonly nodes: ReadonlyMap<string, Area>;
  readonly height: number;
  readonly isNarrow: boolean;
}

export const setId = ({ name }: MapSet): string => `set:${name}`;
export const brokerId = ({ name, nodeId, address }: BrokerNode): string => `broker:${name}/${nodeId ?? address}`;
export const rangeId = ({ name }: MapSet, slot: number): string => `queue:${name}/${slot}`;

const NARROW_WIDTH = 900;
const MAX_WIDTH = { narrow: 620, wide: 1400 };
const MARGIN = 16;
export const PADDING = 10;
const TITLE = 32;
const CARD = { height: 46, gap: 8 };
/** The vertical distance between two frames that have a link. */
const LINK_GAP = 52;
/** A column that is shorter than this is centered in it. */
const BODY_HEIGHT = 330;
/** The space beside a zone of a narrow map, for its links and their labels. */
const INDENT = 104;
const MIN_TILE_WIDTH = 140;
export const BROKER = { width: 176, height: 74, gap: 52 };
const BROKER_DOT = { size: 24, gap: 14 };
const QUEUE = { detailed: { width: 74, height: 40 }, compact: { width: 58, height: 30 }, gap: 4 };

export function layOutMap(model: Model, available: number): MapLayout {
  const isNarrow = available < NARROW_WIDTH;
  const width = Math.min(available - 2 * MARGIN, MAX_WIDTH[isNarrow ? "narrow" : "wide"]);
  const canvas = new Canvas(model, isNarrow);
  (isNarrow ? layOutNarrow : layOutWide)(canvas, (available - width) / 2, width);
  const { frames, nodes } = canvas;
  return {
    frames,
    nodes,
    isNarrow,
    height: Math.max(...[...frames.values()].map(({ y, height }) => y + height)) + MARGIN,
  };
}

function layOutWide(canvas: Canvas, x: number, width: number): void {
  const { namesrvs, producers, edges, consumers, groups } = canvas.model.cards;
  const [side, gap] = [Math.round(0.185 * width), Math.max(100, Math.round(0.105 * width))];
  const topWidth = namesrvs.length * 170 + 2 * PADDING;
  const top = canvas.placeZone("namesrvs", x + (width - topWidth) / 2, MARGIN, topWidth, namesrvs.length) + LINK_GAP;
  const centered = (height: number): number => top + Math.max(0, (BODY_HEIGHT - height) / 2);

  canvas.placeZone("producers", x, edges.length > 0 ? top : centered(zoneHeight(producers.length)), side);
  const { sets, isCompact, topic } = canvas.model;
  const isSlim = !isCompact && !topic && sets.every(({ nodes }) => nodes.length === 1);
  const middle = isSlim ? BROKER.width + 4 * PADDING : width - 2 * (side + gap);
  const placeBrokers = (y: number): number => canvas.placeBrokers(x + (width - middle) / 2, y, middle);
  // The first pass measures the height.
  placeBrokers(centered(placeBrokers(0)));

  // The edges stay below the space for producers, which come and go, and below the labels of the producers' links.
  const linkEnds = isCompact ? [] : sets.map((set) => (canvas.frames.get(setId(set))?.y ?? 0) + TITLE);
  if (edges.length > 0)
    canvas.placeZone("edges", x, Math.max(top + zoneHeight(LIMITS.producers) + MARGIN, ...linkEnds), side);

  const right = x + width - side;
  let y = centered(zoneHeight(consumers.length + groups.length));
  if (consumers.length > 0) y = canvas.placeZone("consumers", right, y, side) + MARGIN;
  if (groups.length > 0 || consumers.length === 0) canvas.placeZone("groups", right, y, side);
}

function layOutNarrow(canvas: Canvas, x: number, width: number): void {
  const { namesrvs, edges, consumers, groups } = canvas.model.cards;
  let y = canvas.placeZone("namesrvs", x, MARGIN, width, Math.min(2, namesrvs.length));
  y = canvas.placeZone("producers", x, y + LINK_GAP, width - INDENT);
  y = canvas.placeBrokers(x, y + LINK_GAP, width) + LINK_GAP;
  const placeBelow = (zone: Zone): number => canvas.placeZone(zone, x + INDENT, y, width - INDENT) + MARGIN;
  if (consumers.length > 0) y = placeBelow("consumers");
  if (groups.length > 0 || consumers.length === 0) y = placeBelow("groups");
  if (edges.length > 0) placeBelow("edges");
}

function zoneHeight(rows: number): number {
  return TITLE + extent(Math.max(1, rows), CARD.height, CARD.gap) + PADDING;
}

/** Collects positions. Each method returns the bottom of what it has placed. */
class Canvas {
  readonly frames = new Map<string, Area>();
  readonly nodes = new Map<string, Area>();
  readonly model: Model;
  readonly #isNarrow: boolean;

  constructor(model: Model, isNarrow: boolean) {
    this.model = model;
    this.#isNarrow = isNarrow;
  }

  placeZone(zone: Zone, x: number, y: number, width: number, columns = 1): number {
    const ids = this.model.cards[zone].map(({ id }) => id);
    this.#placeGrid(
      ids,
      { x: x + PADDING, y: y + TITLE, width: width - 2 * PADDING, height: CARD.height },
      columns,
      CARD.gap,
    );
    const height = zoneHeight(Math.ceil(ids.length / columns));
    this.frames.set(zone, { x, y, width, height });
    return y + height;
  }

  placeBrokers(x: number, y: number, width: number): number {
    const { sets, isCompact } = this.model;
    const hasFrame = isCompact || sets.length === 0;
    const [inset, gap] = hasFrame ? [PADDING, 6] : [0, this.#isNarrow ? CARD.gap : MARGIN];
    const columns =
      isCompact && sets.length > 1 ? fitting(width - 2 * inset, sets.length > 8 ? MIN_TILE_WIDTH : 190, gap) : 1;
    const pitch = (width - 2 * inset + gap) / columns;
    let top = y + (hasFrame ? TITLE : 0);
    for (let first = 0; first < sets.length; first += columns) {
      const row = sets.slice(first, first + columns);
      top =
        gap + Math.max(...row.map((set, column) => this.#placeSet(set, x + inset + column * pitch, top, pitch - gap)));
    }
    const height = sets.length === 0 ? zoneHeight(1) : top - gap + inset - y;
    this.frames.set("brokers", { x, y, width, height });
    return y + height;
  }

  #placeSet(set: MapSet, x: number, y: number, width: number): number {
    const { isCompact } = this.model;
    const padding = isCompact ? 7 : PADDING;
    const inner = { x: x + padding, y: y + (isCompact ? 25 : TITLE + 6), width: width - 2 * padding };
    let bottom = padding + (isCompact ? this.#placeDots(set, inner) : this.#placeReplicas(set, inner));
    if (set.queueSlots > 0) {
      const shape = QUEUE[isCompact ? "compact" : "detailed"];
      const ids = Array.from({ length: set.queueSlots }, (_, slot) => rangeId(set, slot));
      const columns = Math.min(4, ids.length, fitting(inner.width, shape.width, QUEUE.gap));
      bottom = padding + this.#placeGrid(ids, { ...inner, y: bottom, height: shape.height }, columns, QUEUE.gap);
    }
    this.frames.set(setId(set), { x, y, width, height: bottom - y });
    return bottom;
  }

  #placeReplicas({ nodes }: MapSet, { x, y, width }: Omit<Area, "height">): number {
    // A master and its slave stand side by side, which saves height.
    const slots = nodes.length === 2 ? slotsOf(3).slice(1) : slotsOf(nodes.length);
    const rows = [...new Set(slots.map((slot) => slot.y))];
    const size = {
      width: Math.min(BROKER.width, nodes.length === 1 ? width : (width - 70) / 2),
      height: BROKER.height,
    };
    for (const [index, node] of nodes.entries()) {
      const slot = slots[index] ?? { x: 0, y: 0 };
      const top = y + rows.indexOf(slot.y) * (BROKER.height + BROKER.gap);
      this.nodes.set(brokerId(node), { ...size, x: x + (slot.x + 0.5) * (width - size.width), y: top });
    }
    return y + extent(rows.length, BROKER.height, BROKER.gap);
  }

  #placeDots({ nodes }: MapSet, area: Omit<Area, "height">): number {
    const { size, gap } = BROKER_DOT;
    const columns = Math.min(nodes.length, fitting(area.width, size, gap));
    return this.#placeGrid(nodes.map(brokerId), { ...area, height: size }, columns, gap);
  }

  /** Fills the area `row` with `columns` nodes, and continues in the rows below it. */
  #placeGrid(ids: readonly string[], row: Area, columns: number, gap: number): number {
    const pitch = (row.width + gap) / columns;
    for (const [index, id] of ids.entries()) {
      const y = row.y + Math.floor(index / columns) * (row.height + gap);
      this.nodes.set(id, { x: row.x + (index % columns) * pitch, y, width: pitch - gap, height: row.height });
    }
    return row.y + extent(Math.ceil(ids.length / columns), row.height, gap);
  }
}
