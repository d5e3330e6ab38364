// Places the nodes of a cluster in the diagram. NameServers are at the top and brokers in the middle. Producers are on
// the left and consumers on the right, or above and below the brokers in a narrow diagram.
//
// Each kind of node gets the most detailed shape at which all its nodes fit. Boxes never overlap: if the smallest shape
// does not fit, the layout is taller than requested.

import type { Kind, LabNode, Site } from "../../lab/engine.ts";
import { type Area, type Box, extent, fitting, type Shape, type Size, slotsOf } from "../../ui/diagram/geometry.ts";
import { layOutSites } from "./edge-layout.ts";
import { replicaGroups } from "./topology.ts";

export interface Layout {
  readonly boxes: ReadonlyMap<number, Box>;
  readonly height: number;
  readonly isNarrow: boolean;
  /** The frames of the sites, in a cluster with an edge. */
  readonly sites?: Readonly<Record<Site, Area>>;
}

const NARROW_WIDTH = 540;
const PADDING = 12;
/** The distance between two zones, which leaves their links visible. */
const ZONE_GAP = 26;
const DOT: Shape = { detail: "dot", width: 24, height: 24, gap: 2 };
const CLIENT: Shape = { detail: "full", width: 128, height: 46, gap: 10 };
const NAMESRV: Shape = { ...CLIENT, width: 146 };
const SMALL_CLIENT: Shape = { detail: "full", width: 104, height: 40, gap: 4 };
const BRIEF_CLIENT: Shape = { detail: "brief", width: 104, height: 24, gap: 4 };
const LARGE_BROKER: Shape = { detail: "full", width: 212, height: 108, gap: 100 };
const BROKER: Shape = { detail: "full", width: 172, height: 90, gap: 22 };
const SMALL_BROKER: Shape = { detail: "full", width: 130, height: 84, gap: 16 };
/** The height that a broker without Raft saves, because it shows no term and no election timer. */
const DIAL_HEIGHT = 12;
const BRIEF_BROKER: Shape = { detail: "brief", width: 92, height: 40, gap: 10 };
const BROKER_DOT: Shape = { ...DOT, gap: 10 };

type Placed = readonly (readonly [id: number, box: Box])[];
type Groups = readonly (readonly number[])[];

export function layOut(nodes: readonly LabNode[], size: Size): Layout {
  const ids = (kind: Kind): readonly number[] => nodes.flatMap((node) => (node.kind === kind ? node.node : []));
  const groups = replicaGroups(nodes).map((group) => group.map(({ node }) => node));
  const zones = { namesrvs: ids("namesrv"), producers: ids("producer"), consumers: ids("consumer"), groups };
  const isNarrow = size.width < NARROW_WIDTH;
  if (nodes.some(({ kind }) => kind === "bridge")) return layOutSites(nodes, size, isNarrow);
  const placed = (isNarrow ? layOutNarrow : layOutWide)(zones, size);
  const bottom = Math.max(...placed.map(([, box]) => box.y + box.height / 2)) + PADDING;
  return { boxes: new Map(placed), height: Math.ceil(bottom), isNarrow };
}

interface Zones {
  readonly namesrvs: readonly number[];
  readonly producers: readonly number[];
  readonly consumers: readonly number[];
  readonly groups: Groups;
}

function layOutWide({ namesrvs, producers, consumers, groups }: Zones, size: Size): Placed {
  const width = size.width - 2 * PADDING;
  const top = placeRows(namesrvs, { x: PADDING, y: PADDING, width }, 1);
  // A tall diagram gets wider margins above and below the brokers.
  const slack = Math.min(24, Math.max(0, (size.height - 440) / 6));
  const y = top.bottom + ZONE_GAP + slack;
  const height = size.height - PADDING - slack - y;
  const replicas = groups[0]?.length ?? 1;

  // One Raft group spans the whole width if the clients fit beside the top of its triangle.
  if (groups.length === 1 && replicas === 3 && Math.max(producers.length, consumers.length) <= 2) {
    const span = Math.min(width - 2 * PADDING, 2.3 * height, 760);
    const area = { x: (size.width - span) / 2, y, width: span, height };
    const brokers = placeGroups(groups, area, [LARGE_BROKER, BROKER, SMALL_BROKER]);
    const apex = brokers[0]?.[1];
    const client = size.width < 640 ? SMALL_CLIENT : CLIENT;
    if (apex?.detail === "full") {
      const inset = Math.max(PADDING, area.x - client.width / 2);
      const side = { y: apex.y - 68, width: client.width, height: 136 };
      return [
        ...top.placed,
        ...brokers,
        ...placeColumns(producers, { ...side, x: inset }, client),
        ...placeColumns(consumers, { ...side, x: size.width - inset - client.width }, client),
      ];
    }
  }

  const column = (clients: readonly number[]): { readonly shape: Shape; readonly width: number } => {
    const shapes = size.width < 640 ? [SMALL_CLIENT, BRIEF_CLIENT] : [CLIENT, SMALL_CLIENT, BRIEF_CLIENT];
    const shape = shapes.find((shape) => fitting(height, shape.height, shape.gap) >= clients.length) ?? DOT;
    const needed = Math.ceil(clients.length / fitting(height, shape.height, shape.gap));
    const columns = Math.max(1, Math.min(needed, fitting(width / 4, shape.width, shape.gap)));
    return { shape, width: extent(columns, shape.width, shape.gap) };
  };
  const [left, right] = [column(producers), column(consumers)];
  const margin = PADDING + Math.max(left.width, right.width) + ZONE_GAP;
  const area = { x: margin, y, width: size.width - 2 * margin, height };
  return [
    ...top.placed,
    ...placeGroups(groups, area, [LARGE_BROKER, BROKER, SMALL_BROKER]),
    ...placeColumns(producers, { x: PADDING, y, width: left.width, height }, left.shape),
    ...placeColumns(consumers, { x: size.width - PADDING - right.width, y, width: right.width, height }, right.shape),
  ];
}

function layOutNarrow({ namesrvs, producers, consumers, groups }: Zones, size: Size): Placed {
  const [x, width] = [PADDING / 2, size.width - PADDING];
  const sharesRow = producers.length + namesrvs.length <= fitting(width, SMALL_CLIENT.width, SMALL_CLIENT.gap);
  const first = placeRows(sharesRow ? [...producers, ...namesrvs] : namesrvs, { x, y: PADDING, width }, 2);
  const second = sharesRow
    ? { ...first, placed: [] }
    : placeRows(producers, { x, y: first.bottom + PADDING, width }, 2);
  // A single master and its slave stand side by side, because the slave would hide the master's links to consumers.
  const cells = groups.length === 1 && groups[0]?.length === 2 ? groups[0].map((id) => [id]) : groups;
  const rows = (cells[0]?.length ?? 1) > 1 || cells.length > 2 ? 2 : 1;
  const height = extent(rows, SMALL_BROKER.height, 56);
  const brokers = placeGroups(cells, { x, y: second.bottom + ZONE_GAP, width, height }, [SMALL_BROKER]);
  const y = Math.max(...brokers.map(([, box]) => box.y + box.height / 2)) + ZONE_GAP;
  return [...first.placed, ...second.placed, ...brokers, ...placeRows(consumers, { x, y, width }, 2).placed];
}

/** Spreads nodes over rows, with the largest shape that needs at most `maxRows` of them. */
function placeRows(
  ids: readonly number[],
  { x, y, width }: Omit<Area, "height">,
  maxRows: number,
): { readonly placed: Placed; readonly bottom: number } {
  const capacity = (shape: Shape): number => fitting(width, shape.width, shape.gap);
  const fits = (shape: Shape): boolean => capacity(shape) * (shape === NAMESRV ? 1 : maxRows) >= ids.length;
  const shape = [NAMESRV, SMALL_CLIENT, BRIEF_CLIENT].find(fits) ?? DOT;
  const columns = Math.min(ids.length, capacity(shape));
  const pitch = Math.min(shape.width + 56, (width - shape.width) / Math.max(1, columns - 1));
  const placed = ids.map((id, index): readonly [number, Box] => {
    const [row, column] = [Math.floor(index / columns), index % columns];
    const center = {
      x: x + width / 2 + (column - (columns - 1) / 2) * pitch,
      y: y + shape.height / 2 + row * (shape.height + shape.gap),
    };
    return [id, { ...shape, ...center }];
  });
  return { placed, bottom: y + extent(Math.ceil(ids.length / columns), shape.height, shape.gap) };
}

/** Stacks nodes in as many columns as the area has, centered vertically. */
function placeColumns(ids: readonly number[], area: Area, shape: Shape): Placed {
  const columns = fitting(area.width, shape.width, shape.gap);
  const rows = Math.ceil(ids.length / columns);
  const spread = Math.min(shape.height * 1.8, (area.height - shape.height) / Math.max(1, rows - 1));
  const pitch = Math.max(shape.height + shape.gap, spread);
  const top = area.y + Math.max(shape.height, area.height - (rows - 1) * pitch) / 2;
  return ids.map((id, index) => {
    const x = area.x + shape.width / 2 + (index % columns) * (shape.width + shape.gap);
    return [id, { ...shape, x, y: top + Math.floor(index / columns) * pitch }];
  });
}

/** Gives each replica group a cell of a grid, and puts its brokers as far apart as the cell allows. */
function placeGroups(groups: Groups, area: Area, fullShapes: readonly Shape[]): Placed {
  const slots = slotsOf(groups[0]?.length ?? 1);
  const [across, down] = [new Set(slots.map(({ x }) => x)).size, new Set(slots.map(({ y }) => y)).size];
  // The top of a triangle is between the other two nodes and needs no column of its own.
  const cellColumns = Math.min(across, slots.length > 4 ? 3 : 2);
  const gridFor = (shape: Shape): { readonly columns: number; readonly rows: number; readonly height: number } => {
    const maxColumns = Math.max(1, Math.floor(fitting(area.width, shape.width, shape.gap) / cellColumns));
    // Single brokers form a column between the clients. Replica groups stand side by side.
    const wanted =
      slots.length > 1 ? groups.length : Math.ceil(groups.length / fitting(area.height, shape.height, shape.gap));
    const columns = Math.min(maxColumns, wanted);
    const rows = Math.ceil(groups.length / columns);
    return { columns, rows, height: extent(rows * down, shape.height, shape.gap) };
  };
  const fits = (shape: Shape): boolean =>
    extent(cellColumns, shape.width, shape.gap) <= area.width && gridFor(shape).height <= area.height;
  const shapes = fullShapes.map((shape) =>
    slots.length < 3 ? { ...shape, height: shape.height - DIAL_HEIGHT } : shape,
  );
  const shape =
    shapes.find((shape) => fits(shape) && (slots.length > 1 || gridFor(shape).columns === 1)) ??
    [...shapes, BRIEF_BROKER].find(fits) ??
    BROKER_DOT;
  const { columns, rows, height } = gridFor(shape);
  const cell = {
    width: (area.width + shape.gap) / columns,
    height: (Math.max(height, area.height) + shape.gap) / rows,
  };
  // The gap between two groups is larger than the gaps within one, if the space allows.
  const inner = (size: number, count: number, cells: number, length: number): number => {
    const free = size - shape.gap - length;
    return cells === 1 ? free : Math.max((count - 1) * (length + shape.gap), free * 0.7);
  };
  const span = {
    x: inner(cell.width, cellColumns, columns, shape.width),
    y: Math.min(400, inner(cell.height, down, rows, shape.height)),
  };
  return groups.flatMap((group, index) => {
    const row = Math.floor(index / columns);
    const inRow = Math.min(columns, groups.length - row * columns);
    const x = area.x + area.width / 2 + ((index % columns) - (inRow - 1) / 2) * cell.width;
    const y = area.y + (row + 0.5) * cell.height - shape.gap / 2;
    return group.map((id, replica): readonly [number, Box] => {
      const slot = slots[replica] ?? { x: 0, y: 0 };
      return [id, { ...shape, x: x + slot.x * span.x, y: y + slot.y * span.y }];
    });
  });
}
