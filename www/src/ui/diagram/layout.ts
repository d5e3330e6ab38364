// Places the frames and nodes of a diagram. NameServers are at the top, sources on the left, brokers in the middle and
// sinks on the right. A narrow diagram stacks them, and leaves a rail for links on each side.
//
// Each broker has a row of its own, so that a link reaches it from either side without passing another node. Only a
// large cluster is compact, with several brokers in a row. Roles, rates and health never move a node.

import { type Area, clamp, type Size } from "./geometry.ts";
import type { BrokerSet, DiagramNode, Site, Zone } from "./model.ts";

export type Column = "namesrv" | "source" | "broker" | "sink";

export interface Box extends Area {
  /** Absent for the boxes that have no links: sites, replica sets and queues. */
  readonly column?: Column | undefined;
  /** The index of the box's site. */
  readonly site: number;
  /** "brief" is a node with one line of text, or only an icon. */
  readonly detail: "frame" | "full" | "brief";
}

export interface Layout {
  /** The boxes of all sites, zones and nodes, by their ID. */
  readonly boxes: ReadonlyMap<string, Box>;
  /** For each site, the x coordinates at which links turn toward the brokers. */
  readonly rails: readonly { readonly left: number; readonly right: number }[];
  readonly height: number;
  readonly isNarrow: boolean;
}

/** The minimum width of a wide diagram with one site, and the additional width for each further site. */
const WIDE = { first: 620, further: 240 };
const MAX_WIDTH = { narrow: 480, wide: 1320 };
/** The height beyond which a diagram without a given height becomes compact. */
const MAX_HEIGHT = 860;
/** A cluster with at most this many brokers is never compact. */
const DETAILED_BROKERS = 6;
const DETAILED_REPLICAS = 5;
const MARGIN = 10;
const PADDING = 8;
const TITLE = 32;
const BRIEF = { height: 24, gap: 3 };
/** The minimum width of a node that shows its name. */
const NAME_WIDTH = 104;
const BROKER = { minWidth: 160, maxWidth: 208 };
const QUEUE = { width: 68, height: 32, gap: 4 };
/** The offset of every second replica in a stack, which lets a link pass it. */
const STAGGER = 28;
/** The distance between two rows of a compact cluster, which leaves space for a link above and below each row. */
export const LANES = 14;
/** The space for a link's label beside a broker. */
export const LABEL_SPACE = 60;
/** The extra space in each vertical gap: without a given height, and at most. */
const SLACK = { usual: 14, max: 44 };

/** Returns how many items fit in `space`, but at least one. */
const fitting = (space: number, length: number, gap: number): number =>
  Math.max(1, Math.floor((space + gap) / (length + gap)));
const extent = (count: number, length: number, gap: number): number => count * (length + gap) - gap;

/** Lays out sites in a width. The layout fills a height other than 0, and exceeds it only if the nodes do not fit. */
export function layOut(sites: readonly Site[], size: Size): Layout {
  const isNarrow = size.width < WIDE.first + WIDE.further * (sites.length - 1);
  const height = isNarrow ? 0 : size.height;
  const place = (options: Partial<Options>): Layout =>
    new Canvas({ isNarrow, limit: height || MAX_HEIGHT, isCompact: false, slack: 0, top: 0, ...options }).place(
      sites,
      size.width,
    );
  const counts = sites.flatMap(({ sets }) => sets.map(({ nodes }) => nodes.length));
  const isCompact =
    counts.some((count) => count > DETAILED_REPLICAS) ||
    (counts.reduce((sum, count) => sum + count, 0) > DETAILED_BROKERS && place({}).height > (height || MAX_HEIGHT));
  if (height === 0) return place({ isCompact, slack: isNarrow ? 0 : SLACK.usual });
  const tight = place({ isCompact }).height;
  const growth = (place({ isCompact, slack: SLACK.max }).height - tight) / SLACK.max;
  const slack = Math.floor(clamp((height - tight) / (growth + 1), 0, SLACK.max));
  const top = Math.max(0, Math.floor((height - place({ isCompact, slack }).height) / 2));
  const layout = place({ isCompact, slack, top });
  return { ...layout, height: Math.max(height, layout.height) };
}

interface Options {
  readonly isNarrow: boolean;
  readonly isCompact: boolean;
  /** The height in which the nodes should fit. */
  readonly limit: number;
  readonly slack: number;
  readonly top: number;
}

type Row = Omit<Area, "height">;

/** Collects boxes. Each method returns the bottom of what it has placed, and can place the same nodes again. */
class Canvas {
  readonly #boxes = new Map<string, Box>();
  readonly #rails: Layout["rails"][number][] = [];
  readonly #options: Options;
  #site = 0;

  constructor(options: Options) {
    this.#options = options;
  }

  place(sites: readonly Site[], available: number): Layout {
    const { isNarrow, top } = this.#options;
    const width = Math.min(available - (isNarrow ? 4 : 2 * MARGIN), MAX_WIDTH[isNarrow ? "narrow" : "wide"]);
    const inset = sites.length > 1 ? PADDING : 0;
    const sides = ({ sources, sinks }: Site): number => Math.sign(sources.length) + Math.sign(sinks.length);
    // Sites that stand side by side share the width in units of one side column.
    const [gutter, middle, gap] = [0.56, 1.3, 36];
    const units = (site: Site): number => sides(site) * (1 + gutter) + middle;
    const unit = (width + gap - sites.length * (gap + 2 * inset)) / sites.reduce((sum, site) => sum + units(site), 0);
    const columns =
      sites.length > 1
        ? { side: unit, gutter: gutter * unit }
        : { side: 110 + 0.06 * width, gutter: clamp(0.08 * width, 76, 130) };
    let [x, y, bottom] = [(available - width) / 2, top + MARGIN + 4, 0];
    for (const [index, site] of sites.entries()) {
      this.#site = index;
      const head = site.title ? TITLE : 0;
      const row = { x: x + inset, y: y + head, width: isNarrow ? width - 2 * inset : units(site) * unit };
      const end = inset + (isNarrow ? this.#placeNarrow(site, row) : this.#placeWide(site, row, columns));
      this.#set(site.id, { x, y, width: row.width + 2 * inset, height: end - y }, "frame");
      bottom = Math.max(bottom, end);
      if (isNarrow) y = end + 2 * MARGIN;
      else x += row.width + 2 * inset + gap;
    }
    return { boxes: this.#boxes, rails: this.#rails, height: Math.ceil(bottom + MARGIN), isNarrow };
  }

  #placeWide(site: Site, { x, y, width }: Row, columns: { readonly side: number; readonly gutter: number }): number {
    const { slack, limit, isCompact } = this.#options;
    const body = limit - 2 * MARGIN - 90;
    // A column with very many nodes widens until their icons fit.
    const sideOf = (zones: readonly Zone[]): number => {
      const rows = fitting(body - TITLE - PADDING, BRIEF.height, BRIEF.gap);
      const icons = extent(Math.ceil((zones[0]?.nodes.length ?? 0) / rows), BRIEF.height, BRIEF.gap) + 2 * PADDING;
      return zones.length === 0 ? 0 : Math.max(columns.side, Math.min(icons, width / 4.5));
    };
    const [left, right] = [sideOf(site.sources), sideOf(site.sinks)];
    const [before, after] = [left && left + columns.gutter, right && right + columns.gutter];
    const space = width - before - after;
    const isSlim = !isCompact && site.sets.every(({ nodes, queueSlots }) => nodes.length === 1 && !queueSlots);
    const middle = Math.min(space, isSlim ? BROKER.maxWidth + 4 * PADDING : 600);
    // Spare width lengthens the links up to a point, and the rest becomes a margin.
    const margin = Math.max(0, (space - middle) / 2 - 90);
    const center = x + before + space / 2;

    const count = Math.max(1, site.namesrvs.nodes.length);
    const span = Math.min(count * 170, space + (left && right ? columns.gutter : 0));
    const namesrvs = { x: center - span / 2, y, width: span };
    const top = this.#placeZone(site.namesrvs, "namesrv", namesrvs, 0, count) + 30 + slack;
    const bottom = this.#placeBrokers(site, { x: center - middle / 2, y: top, width: middle }, body, PADDING, PADDING);
    const turn = Math.min(26, columns.gutter / 3);
    this.#rails[this.#site] = { left: center - middle / 2 - turn, right: center + middle / 2 + turn };

    const placeColumn = (zones: readonly Zone[], column: Column, x: number, width: number): number => {
      const place = (zones: readonly Zone[], y: number): number =>
        zones.reduce((y, zone) => this.#placeZone(zone, column, { x, y, width }, body) + MARGIN, y) - MARGIN;
      // The first zone is level with the brokers, unless the others need the space below it.
      const [first, all] = [place(zones.slice(0, 1), 0), place(zones, 0)];
      return place(zones, top + Math.max(0, Math.min((bottom - top - first) / 2, bottom - top - all)));
    };
    return Math.max(
      bottom,
      placeColumn(site.sources, "source", x + margin, left),
      placeColumn(site.sinks, "sink", x + width - margin - right, right),
    );
  }

  #placeNarrow(site: Site, { x, y, width }: Row): number {
    const [producers, ...others] = site.sources;
    const inner = { x: x + 16, width: width - 42 };
    const [half, limit] = [(inner.width - 30) / 2, 230];
    this.#rails[this.#site] = { left: x + 5, right: x + width - 16 };
    const top = Math.max(
      producers ? this.#placeZone(producers, "source", { x: inner.x, y, width: half }, limit) : 0,
      this.#placeZone(site.namesrvs, "namesrv", { x: inner.x + inner.width - half, y, width: half + 10 }, limit),
    );
    const left = this.#options.isCompact ? PADDING : LABEL_SPACE - 4;
    const right = inner.width - 2 * left >= 140 && site.sets.every(({ nodes }) => nodes.length < 3) ? left : PADDING;
    let bottom = this.#placeBrokers(site, { ...inner, y: top + 32 }, MAX_HEIGHT, left, right);
    for (const zone of [...site.sinks, ...others]) {
      const indent = zone.title ? 0 : left;
      const row = { x: inner.x + indent, y: bottom + 14, width: inner.width - (zone.title ? 0 : left + right) };
      bottom = this.#placeZone(zone, others.includes(zone) ? "source" : "sink", row, MAX_HEIGHT);
    }
    return bottom;
  }

  /** Gives the nodes the most detailed shape that fits in `limit`, or puts them in one row of `across` nodes. */
  #placeZone({ id, title, nodes }: Zone, column: Column, { x, y, width }: Row, limit: number, across = 0): number {
    const padding = title || nodes.length !== 1 ? PADDING : 0;
    const hasButtons = nodes.some(({ power }) => power);
    const head = title ? TITLE : padding && hasButtons ? padding + 6 : padding;
    const inner = { x: x + padding, y: y + head, width: width - 2 * padding };
    const full = { height: nodes.some(({ figures }) => figures) ? 56 : 44, gap: hasButtons && !across ? 14 : 8 };
    const rows = (shape: typeof BRIEF): number => fitting(limit - head - padding, shape.height, shape.gap);
    const isFull = across ? inner.width / across >= NAME_WIDTH : nodes.length <= rows(full);
    const shape = isFull ? full : BRIEF;
    const needed = Math.ceil(nodes.length / rows(shape));
    // Nodes that are too narrow for their names shrink to icons.
    const wanted = across || (needed > 1 && inner.width / needed < NAME_WIDTH ? nodes.length : needed);
    const columns = clamp(wanted, 1, fitting(inner.width, BRIEF.height, BRIEF.gap));
    const bottom = padding + this.#placeGrid(nodes, { ...inner, height: shape.height }, columns, shape.gap, column);
    this.#set(id, { x, y, width, height: bottom - y }, "frame", column);
    return bottom;
  }

  #placeBrokers({ brokers, sets }: Site, { x, y, width }: Row, limit: number, left: number, right: number): number {
    const { isCompact, isNarrow, slack } = this.#options;
    // Brokers without a title have no visible frame, and so need no space for one.
    const [head, foot] = brokers.title ? [TITLE + 2, PADDING + 2] : [0, 0];
    const replicas = Math.max(1, ...sets.map(({ nodes }) => nodes.length));
    // Stacked replica sets are further apart than the replicas of one set.
    const [space, gap] = [width - left - right, isCompact ? LANES : (isNarrow && replicas > 1 ? 34 : 16) + slack];
    const wanted = Math.ceil(sets.length / fitting(limit - head - foot, BRIEF.height, LANES));
    const columns = isCompact ? clamp(wanted, 1, fitting(space, replicas * 96, LANES)) : 1;
    const pitch = (space + LANES) / columns;
    let top = y + head;
    for (let first = 0; first < sets.length; first += columns) {
      const place = (set: BrokerSet, index: number): number =>
        this.#placeSet(set, { x: x + left + index * pitch, y: top, width: pitch - LANES });
      top = gap + Math.max(...sets.slice(first, first + columns).map(place));
    }
    const bottom = foot + (sets.length === 0 ? top + 44 : top - gap);
    const frame = brokers.title ? { x, width } : { x: x + left, width: space };
    this.#set(brokers.id, { ...frame, y, height: bottom - y }, "frame", "broker");
    return bottom;
  }

  #placeSet({ id, note, nodes, queues = [], queueSlots = 0 }: BrokerSet, row: Row): number {
    const { isCompact } = this.#options;
    const columns = Math.min(nodes.length, fitting(row.width, BRIEF.height, LANES));
    let bottom = isCompact
      ? this.#placeGrid(nodes, { ...row, height: BRIEF.height }, columns, LANES, "broker")
      : this.#placeReplicas(nodes, { ...row, y: row.y + (note === undefined ? 0 : 28) });
    if (queueSlots > 0) {
      const columns = Math.min(queueSlots, fitting(row.width, QUEUE.width, QUEUE.gap));
      const y = bottom + (isCompact ? LANES - 4 : 6);
      this.#placeGrid(queues, { ...row, y, height: QUEUE.height }, columns, QUEUE.gap);
      bottom = y + extent(Math.ceil(queueSlots / columns), QUEUE.height, QUEUE.gap);
    }
    this.#set(id, { x: row.x - 4, y: row.y - 4, width: row.width + 8, height: bottom - row.y + 8 }, "frame");
    return bottom;
  }

  /** Places replicas in a zigzag. Three of them form a triangle if two fit side by side. */
  #placeReplicas(nodes: readonly DiagramNode[], { x, y, width: space }: Row): number {
    const has = (part: keyof DiagramNode): number => Number(nodes.some((node) => node[part]));
    const height = 46 + 14 * has("figures") + 6 * has("raft") + 16 * has("entries") + 10 * has("bytes");
    const isSideBySide = nodes.length > 1 && space >= 2 * BROKER.minWidth + 56;
    const stagger = nodes.length > 2 ? STAGGER : 0;
    const width = isSideBySide ? clamp((space - 120) / 2, BROKER.minWidth, BROKER.maxWidth) : space - stagger;
    const { slack } = this.#options;
    const pitch = isSideBySide ? height / 2 + 14 + (nodes.length > 2 ? slack : 6) : height + 22 + slack / 2;
    for (const [index, { id }] of nodes.entries()) {
      this.#set(id, { x: x + (index % 2) * (space - width), y: y + index * pitch, width, height }, "full", "broker");
    }
    return y + (nodes.length - 1) * pitch + height;
  }

  /** Fills the area `row` with `columns` nodes, and continues in the rows below it. */
  #placeGrid(nodes: readonly DiagramNode[], row: Area, columns: number, gap: number, column?: Column): number {
    const [pitch, { height }] = [(row.width + gap) / columns, row];
    for (const [index, { id }] of nodes.entries()) {
      const [x, y] = [row.x + (index % columns) * pitch, row.y + Math.floor(index / columns) * (height + gap)];
      this.#set(id, { x, y, width: pitch - gap, height }, height > BRIEF.height ? "full" : "brief", column);
    }
    return row.y + extent(Math.max(1, Math.ceil(nodes.length / columns)), height, gap);
  }

  #set(id: string, area: Area, detail: Box["detail"], column?: Column): void {
    const [x, y] = [Math.round(area.x), Math.round(area.y)];
    const size = { width: Math.floor(area.width), height: Math.round(area.height) };
    this.#boxes.set(id, { x, y, ...size, detail, column, site: this.#site });
  }
}
