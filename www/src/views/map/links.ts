// Routes the map's links and places their labels. A client's link ends at a replica set's frame, so a failover does not
// move it. On a compact or narrow map, it ends at the frame of all brokers.

import type { BrokerNode } from "../../data/monitor/brokers.ts";
import { type Area, type Box, centerOf, type Point } from "../../ui/diagram/geometry.ts";
import type { Line, LineStyle } from "../../ui/diagram/lines.tsx";
import { type Curve, createRouter, pointOn, reverse, roundedLine } from "../../ui/diagram/routing.ts";
import { BROKER, brokerId, type MapLayout, PADDING, setId } from "./layout.ts";
import type { Card, Health, MapSet, Model } from "./model.ts";

/** A line in the direction of its messages. */
export interface Link extends Line {
  readonly rate?: number | null;
}

export interface Label extends Point {
  readonly health?: Health;
  /** The number of a step in RocketMQ's architecture diagram, from 1 to 5. */
  readonly step?: number;
  readonly rate?: number | null | undefined;
  readonly lag?: number | null | undefined;
  readonly replica?: BrokerNode;
}

export interface Connections {
  readonly links: readonly Link[];
  readonly labels: readonly Label[];
}

const RADIUS = 20;
/** The distance from a frame to the center of a label beside it. */
const LABEL_OFFSET = 40;
/** The distance from a frame to the far side of a label beside it. */
const LABEL_END = 76;
const NOWHERE: Area = { x: 0, y: 0, width: 0, height: 0 };

const left = (area: Area): Point => ({ ...centerOf(area), x: area.x });
const right = (area: Area): Point => ({ ...centerOf(area), x: area.x + area.width });
const top = (area: Area): Point => ({ ...centerOf(area), y: area.y });
const bottom = (area: Area): Point => ({ ...centerOf(area), y: area.y + area.height });
const frame = ({ frames }: MapLayout, id: string): Area => frames.get(id) ?? NOWHERE;
const line = (...points: readonly Point[]): readonly Curve[] => roundedLine(points, RADIUS);
/** Returns a line that leaves and arrives horizontally, and is vertical at `x`. */
const elbow = (from: Point, x: number, to: Point): readonly Curve[] => line(from, { x, y: from.y }, { x, y: to.y }, to);

export function connect(model: Model, layout: MapLayout): Connections {
  const { consumers, groups, edges } = model.cards;
  const parts = [
    connectNamesrvs(layout),
    connectProducers(model, layout),
    ...model.sets.map((set) => connectReplicas(set, model, layout)),
    ...[...consumers, ...groups].map((card) => connectCard(card, "deliver", model, layout)),
    ...edges.map((card) => connectCard(card, "bridge", model, layout)),
  ];
  return { links: parts.flatMap(({ links }) => links), labels: parts.flatMap(({ labels }) => labels) };
}

function connectNamesrvs(layout: MapLayout): Connections {
  const [namesrvs, producers, brokers] = [
    frame(layout, "namesrvs"),
    top(frame(layout, "producers")),
    frame(layout, "brokers"),
  ];
  const consumers = layout.frames.get("consumers") ?? frame(layout, "groups");
  const [middle, below] = [centerOf(namesrvs).y, bottom(namesrvs).y];
  const y = below + 26;
  const dotted = (...lines: readonly (readonly Curve[])[]): Link[] =>
    lines.map((curves) => ({ style: "namesrv", curves }));
  if (!layout.isNarrow) {
    const { x } = top(consumers);
    return {
      links: dotted(
        line(producers, { ...producers, y: middle }, left(namesrvs)),
        line(top(consumers), { x, y: middle }, right(namesrvs)),
        line(top(brokers), bottom(namesrvs)),
      ),
      labels: [
        { step: 1, x: producers.x, y },
        { step: 3, x, y },
        { step: 5, x: top(brokers).x, y },
      ],
    };
  }
  const [x, outside] = [right(brokers).x - 56, right(brokers).x + 8];
  const corner = { x: top(consumers).x + 24, y: consumers.y - 26 };
  return {
    links: dotted(
      line(producers, { ...producers, y: below }),
      line(
        { ...corner, y: consumers.y },
        corner,
        { ...corner, x: outside },
        { x: outside, y: middle },
        right(namesrvs),
      ),
      line({ x, y: brokers.y }, { x, y: below }),
    ),
    labels: [
      { step: 1, x: producers.x, y },
      { step: 3, ...corner },
      { step: 5, x, y },
    ],
  };
}

function connectProducers(model: Model, layout: MapLayout): Connections {
  const [producers, brokers, { rate }] = [frame(layout, "producers"), frame(layout, "brokers"), model];
  if (layout.isNarrow) {
    const from = bottom(producers);
    return {
      links: [{ style: "send", rate, curves: line(from, { ...from, y: brokers.y }) }],
      labels: [{ step: 2, rate, ...from, y: (from.y + brokers.y) / 2 }],
    };
  }
  const from = right(producers);
  const sets = model.sets.filter(({ queueSlots }) => !model.topic || queueSlots > 0);
  const targets = model.isCompact
    ? [{ area: brokers, rate, health: "up" as const }]
    : sets.map((set) => ({ ...set, area: frame(layout, setId(set)) }));
  const routed = targets.map(({ area, rate, health }) => {
    const to = { x: area.x, y: nearestY(area, from.y, 48) };
    const link: Link = { style: health === "down" ? "cut" : "send", rate, curves: elbow(from, from.x + 16, to) };
    return { link, label: { step: 2, rate, x: (from.x + to.x) / 2 + 4, y: to.y } };
  });
  return { links: routed.map(({ link }) => link), labels: routed.map(({ label }) => label) };
}

function connectReplicas(set: MapSet, { isCompact }: Model, layout: MapLayout): Connections {
  const boxes = set.nodes.map((node): Box => {
    const area = layout.nodes.get(brokerId(node)) ?? NOWHERE;
    return { ...area, ...centerOf(area), detail: "full", gap: 0 };
  });
  const router = createRouter(new Map(boxes.entries()));
  const source = set.master ? set.nodes.indexOf(set.master) : 0;
  const [links, labels]: [Link[], Label[]] = [[], []];
  for (const [index, replica] of set.nodes.entries()) {
    // In a tile, a link to the master would run behind the replicas in between.
    const curve = index !== source && router(isCompact ? index + Math.sign(source - index) : source, index);
    if (!curve) continue;
    const isDown = replica.state === "down";
    const style = set.master === null || (isDown && isCompact) ? "closed" : isDown ? "cut" : "replication";
    links.push({ style, rate: isCompact ? null : set.rate, curves: index < source ? reverse([curve]) : [curve] });
    // The middle of a link that skips a row lies between other replicas, so its label is near its end.
    const along = Math.max(0.5, 1 - BROKER.gap / 2 / Math.abs(curve.end.y - curve.start.y));
    const position = pointOn(curve, index < source ? 1 - along : along);
    if (style === "replication" && !isCompact) labels.push({ ...position, replica });
  }
  return { links, labels };
}

function connectCard(card: Card, kind: "deliver" | "bridge", model: Model, layout: MapLayout): Connections {
  const sets = model.sets.filter(({ name }) => card.brokers?.includes(name));
  if (sets.length === 0) return { links: [], labels: [] };
  const [area, brokers] = [layout.nodes.get(card.id) ?? NOWHERE, frame(layout, "brokers")];
  const [end, direction] = kind === "bridge" && !layout.isNarrow ? [right(area), -1] : [left(area), 1];
  const route = (source: Area): readonly Curve[] => {
    if (layout.isNarrow) {
      const x = source.x + (kind === "bridge" ? 10 : 20);
      return line({ x, y: bottom(source).y }, { x, y: end.y }, end);
    }
    const start = kind === "bridge" ? { x: source.x, y: nearestY(source, end.y, 18) } : right(source);
    return elbow(
      model.isCompact ? { ...start, y: nearestY(source, end.y, 18) } : start,
      (start.x + end.x - direction * (PADDING + LABEL_END)) / 2,
      end,
    );
  };
  const sources = model.isCompact || layout.isNarrow ? [brokers] : sets.map((set) => frame(layout, setId(set)));
  const isOffline = card.kind === "group" && card.group.members.length === 0;
  const style: LineStyle = isOffline ? "closed" : kind === "bridge" && card.health === "down" ? "cut" : kind;
  const { rate, lag } = card;
  const health = card.kind === "group" && !card.group.diagnosis.isLagging ? "up" : card.health;
  const isInbound = card.kind === "edge" || card.kind === "fleet";
  return {
    links: sources.map(route).flatMap((curves): Link[] =>
      // Links share their first part, which must not look broken for all of them.
      style === "cut"
        ? [
            { style: "client", curves: curves.slice(0, -2) },
            { style, curves: curves.slice(-2) },
          ]
        : [{ style, rate: (rate ?? 0) / sources.length, curves: isInbound ? reverse(curves) : curves }],
    ),
    labels: [
      {
        x: end.x - direction * (PADDING + LABEL_OFFSET),
        y: end.y,
        rate,
        lag,
        health,
        ...(kind === "deliver" && { step: 4 }),
      },
    ],
  };
}

/** Returns the height on an area's side that is closest to `y`, and at least `inset` from its corners. */
function nearestY(area: Area, y: number, inset: number): number {
  return Math.max(area.y + inset, Math.min(area.y + area.height - inset, y));
}
