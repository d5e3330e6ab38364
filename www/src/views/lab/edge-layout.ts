// Places the nodes of a cluster with an edge. The two sites are side by side, or stacked in a narrow diagram, and only
// the bridge's links cross the gap between them.

import type { Kind, LabNode, Site } from "../../lab/engine.ts";
import type { Area, Box, Size } from "../../ui/diagram/geometry.ts";
import type { Layout } from "./layout.ts";

/** A node's position within its site, from 0 to 1 on both axes. */
type Slots = Readonly<Record<Site, Partial<Record<Kind, readonly [x: number, y: number]>>>>;

const SIDE_BY_SIDE: Slots = {
  edge: { namesrv: [0, 0], broker: [0, 0.5], producer: [0, 1], bridge: [1, 0.5] },
  center: { namesrv: [0.5, 0], broker: [0.5, 0.5], consumer: [0.5, 1] },
};
const STACKED: Slots = {
  edge: { producer: [0, 0], namesrv: [1, 0], broker: [0, 1], bridge: [1, 1] },
  center: { namesrv: [0, 0], broker: [1, 0], consumer: [1, 1] },
};
const MARGIN = 12;
/** The height of a site's title. */
const TITLE = 28;
const STACKED_SITE_HEIGHT = 190;
const MIN_HEIGHT = 270;

export function layOutSites(nodes: readonly LabNode[], size: Size, isNarrow: boolean): Layout {
  const sites = isNarrow ? stack(size) : placeSideBySide(size);
  const brokerWidth = size.width < 720 ? 130 : 172;
  const boxOf = ({ kind, site = "center" }: LabNode): Box => {
    const area = sites[site];
    const [across, down] = (isNarrow ? STACKED : SIDE_BY_SIDE)[site][kind] ?? [0, 0];
    const shape =
      kind === "broker" ? { width: brokerWidth, height: 78 } : { width: kind === "namesrv" ? 146 : 128, height: 46 };
    // The centers of a row or column line up, whatever the shapes of its nodes.
    const [insetX, insetY] = [MARGIN + brokerWidth / 2, isNarrow && down === (site === "edge" ? 1 : 0) ? 39 : 23];
    const [top, bottom] = [area.y + TITLE + insetY, area.y + area.height - MARGIN - insetY];
    const x = area.x + insetX + across * (area.width - 2 * insetX);
    return { ...shape, detail: "full", gap: 0, x, y: top + down * (bottom - top) };
  };
  const height = Math.ceil(sites.center.y + sites.center.height + MARGIN);
  return { boxes: new Map(nodes.map((node) => [node.node, boxOf(node)])), height, isNarrow, sites };
}

function placeSideBySide(size: Size): Record<Site, Area> {
  const width = Math.min(size.width - 2 * MARGIN, 900);
  const height = Math.floor(Math.max(MIN_HEIGHT, Math.min(size.height - 2 * MARGIN, 440)));
  const [x, y] = [(size.width - width) / 2, Math.max(MARGIN, Math.floor((size.height - height) / 2))];
  return {
    edge: { x, y, width: 0.58 * width, height },
    center: { x: x + 0.7 * width, y, width: 0.3 * width, height },
  };
}

function stack(size: Size): Record<Site, Area> {
  const area = { x: MARGIN / 2, width: size.width - MARGIN, height: STACKED_SITE_HEIGHT };
  return { edge: { ...area, y: MARGIN }, center: { ...area, y: MARGIN + STACKED_SITE_HEIGHT + 32 } };
}
