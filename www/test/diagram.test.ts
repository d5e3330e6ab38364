// The diagram without a browser: its layout, and the geometry of its links.

import assert from "node:assert/strict";
import { test } from "node:test";
import { type Area, type Point, pointOn, type Size } from "../src/ui/diagram/geometry.ts";
import { layOut } from "../src/ui/diagram/layout.ts";
import { type DiagramNode, type Link, namesrvLinks, type Site, type Zone } from "../src/ui/diagram/model.ts";
import { createRouter, labelsOf } from "../src/ui/diagram/routing.ts";

const times = <T>(count: number, make: (index: number) => T): T[] => Array.from({ length: count }, (_, n) => make(n));

function zone(id: string, kind: DiagramNode["kind"], count: number, title?: string): Zone {
  const figures = kind === "broker" || kind === "consumer" ? [] : undefined;
  return {
    id,
    title,
    nodes: times(count, (n) => ({ id: `${id}/${n}`, kind, name: "", note: "", health: "up", figures })),
  };
}

function site(sets: number, replicas: number, [namesrvs, producers, consumers] = [2, 1, 3], queues = 0): Site {
  return {
    id: "site",
    namesrvs: zone("namesrvs", "namesrv", namesrvs),
    sources: [zone("producers", "producer", producers, "Producers")],
    brokers: { id: "brokers", title: "Brokers" },
    sets: times(sets, (n) => ({
      ...zone(`set${n}`, "broker", replicas),
      note: replicas > 1 ? "" : undefined,
      queues: zone(`queues${n}`, "queue", queues).nodes,
      queueSlots: queues,
    })),
    sinks: [zone("consumers", "consumer", consumers, "Consumers")],
  };
}

const overlaps = (a: Area, b: Area): boolean =>
  a.x < b.x + b.width && b.x < a.x + a.width && a.y < b.y + b.height && b.y < a.y + a.height;
/** Returns the distance from a point to an area's border, which is negative inside the area. */
const outside = ({ x, y }: Point, area: Area): number =>
  Math.max(area.x - x, x - area.x - area.width, area.y - y, y - area.y - area.height);

/** Links each broker to the first source and the last sink of its site, and checks the whole drawing. */
function assertDrawable(sites: readonly Site[], size: Size, what: string, more: readonly Link[] = []): void {
  const where = `${what} at ${size.width}x${size.height}`;
  const links = sites.flatMap((site): Link[] => [
    ...namesrvLinks(site),
    ...site.sets.flatMap(({ nodes }) =>
      nodes.flatMap(({ id }, index): Link[] => [
        ...site.sources.map((zone): Link => ({ from: zone.id, to: id, kind: "send" })),
        ...site.sinks.map((zone): Link => ({ from: id, to: zone.nodes.at(-1)?.id ?? zone.id, kind: "deliver" })),
        ...nodes.slice(0, index).map((other): Link => ({ from: id, to: other.id, kind: "copy" })),
      ]),
    ),
  ]);
  const layout = layOut(sites, size);
  const router = createRouter(layout);
  const nodes = [...layout.boxes.values()].filter(({ detail }) => detail !== "frame");
  const labels = labelsOf(links, layout, router).map(({ x, y, hasText }) =>
    hasText ? { x: x - 26, y: y - 9, width: 52, height: 18 } : { x: x - 7, y: y - 7, width: 14, height: 14 },
  );
  const areas = [...nodes, ...labels];
  for (const area of areas) {
    const isInside =
      area.x >= 0 && area.x + area.width <= size.width && area.y >= 0 && area.y + area.height <= layout.height;
    if (!isInside || areas.some((other) => other !== area && overlaps(area, other)))
      assert.fail(`${where}: ${JSON.stringify(area)} is outside the diagram or overlaps`);
  }
  assert.ok(
    nodes.every(({ width }) => width >= 24),
    where,
  );
  for (const { from, to, kind } of [...links, ...more]) {
    const [curves, source, target] = [router(from, to), layout.boxes.get(from), layout.boxes.get(to)];
    const [start, end, link] = [curves[0]?.start, curves.at(-1)?.end, `${where}: the link from ${from} to ${to}`];
    assert.ok(start && end && source && target, link);
    assert.ok(Math.abs(outside(start, source)) + Math.abs(outside(end, target)) < 1, `${link} misses an end`);
    if (kind === "copy") continue;
    const points = curves.flatMap((curve) => times(9, (step) => pointOn(curve, step / 8)));
    const isCrossed = (box: Area): boolean => points.some((point) => outside(point, box) < -1);
    assert.ok(!nodes.some((box) => box.column === "broker" && isCrossed(box)), `${link} crosses a broker`);
  }
}

const SIZES = [
  [326, 0],
  [372, 380],
  [620, 0],
  [668, 390],
  [790, 640],
  [1014, 328],
  [1134, 0],
  [2200, 800],
] as const;

test("nodes and labels never overlap, and a client's link reaches its broker without crossing another", () => {
  const counts: [number, number, number][] = [
    [1, 1, 0],
    [3, 1, 2],
    [2, 5, 12],
    [9, 99, 99],
  ];
  for (const [width, height] of SIZES) {
    for (const sets of [0, 1, 2, 3, 9]) {
      for (const replicas of [1, 2, 3, 5, 7]) {
        for (const [index, clients] of counts.entries()) {
          const cluster = site(sets, replicas, clients, index === 1 ? 4 : 0);
          assertDrawable([cluster], { width, height }, `${sets}x${replicas} brokers with ${clients}`);
        }
      }
    }
  }
});

test("two sites stand side by side or stacked, and a bridge links them", () => {
  const half = (id: string, sources: readonly Zone[], sinks: readonly Zone[]): Site => ({
    id,
    title: id,
    namesrvs: zone(`${id} namesrvs`, "namesrv", 1),
    sources,
    brokers: { id: `${id} brokers` },
    sets: [zone(`${id} set`, "broker", 1)],
    sinks,
  });
  const sites = [
    half("edge", [zone("producers", "producer", 1)], [zone("bridges", "bridge", 1)]),
    half("center", [], [zone("consumers", "consumer", 1)]),
  ];
  for (const [width, height] of [...SIZES, [860, 400]] as const) {
    assertDrawable(sites, { width, height }, "an edge", [{ from: "bridges/0", to: "center set/0", kind: "bridge" }]);
  }
});

test("each deployment of the demo fits beside the editor in full detail, and 30 brokers fit one screen", () => {
  for (const [sets, replicas] of [
    [1, 1],
    [3, 1],
    [2, 2],
    [1, 3],
  ] as const) {
    const { height, boxes } = layOut([site(sets, replicas, [2, 1, 3], 8)], { width: 790, height: 670 });
    assert.equal(height, 670, `${sets}x${replicas}`);
    assert.ok([...boxes.values()].every(({ detail }) => detail !== "brief"));
  }
  assert.ok(layOut([site(30, 1)], { width: 1134, height: 0 }).height < 900);
});
