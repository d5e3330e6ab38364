// Draws a diagram: frames, links, traffic, labels and nodes. It is one tab stop, and the arrow keys move between nodes.

import { type Accessor, createEffect, createMemo, createSignal, For, Index, type JSX, on, Show } from "solid-js";
import { UserText } from "../display.tsx";
import { type Launch, launchDot } from "./dots.ts";
import { clamp, type Point, pathOf, type Size } from "./geometry.ts";
import { type Box, layOut } from "./layout.ts";
import { Step } from "./legend.tsx";
import type { DiagramModel, DiagramNode, Link, Site, Zone } from "./model.ts";
import { NodeCard, place } from "./node.tsx";
import { createRouter, labelsOf, middleOf } from "./routing.ts";
import { createSize } from "./size.ts";
import { diagramText, formatRate } from "./strings.ts";
import "./diagram.css";

/** With more cut links than this, they get no marks. */
const MAX_MARKS = 24;

const ARROWS: readonly Link["kind"][] = ["send", "deliver", "copy", "fetch"];
/** A diagram with few nodes that fills more than this size is magnified, up to a limit. */
const NATURAL = { width: 900, height: 480, nodes: 14, maxScale: 1.4 };

type Frame = Omit<Zone, "nodes"> & { readonly level: "site" | "zone" | "set"; readonly isHidden?: boolean };

export function Diagram(props: {
  readonly model: DiagramModel;
  readonly label: string;
  readonly testid: string;
  /** A picture has no controls, and a screen reader reads only its label. */
  readonly isPicture?: boolean;
  /** Whether a wide diagram fills the height that CSS gives it. Otherwise its nodes decide the height. */
  readonly fills?: boolean;
  /** The node whose popover is open. */
  readonly selected?: string | undefined;
  /** Makes the nodes buttons instead of links. */
  readonly onSelect?: (id: string, anchor: HTMLElement) => void;
  readonly onPower?: (node: DiagramNode) => void;
  /** Called once, with the function that animates traffic. */
  readonly traffic?: (launch: Launch) => void;
}): JSX.Element {
  let element!: HTMLDivElement;
  let dots!: HTMLDivElement;
  const { width, height } = createSize(() => element);
  const nodes = createMemo(() => props.model.sites.flatMap(nodesOf));
  const scale = createMemo(() =>
    props.fills && nodes().length <= NATURAL.nodes
      ? clamp(Math.min(width() / NATURAL.width, height() / NATURAL.height), 1, NATURAL.maxScale)
      : 1,
  );
  const size = (): Size => ({
    width: Math.floor(width() / scale()),
    height: props.fills ? Math.floor(height() / scale()) : 0,
  });
  const placed = createMemo(() => layOut(props.model.sites, size()));
  // Most new models move nothing, and then the links keep their routes.
  const layout = createMemo(
    on(
      createMemo(() => JSON.stringify([placed().height, ...placed().boxes])),
      placed,
    ),
  );
  const router = createMemo(() => createRouter(layout()));
  createEffect(on(layout, () => dots.replaceChildren()));
  props.traffic?.((from, to, kind, delay = 0) => launchDot(dots, kind, router()(from, to), delay));

  const [focused, setFocused] = createSignal("");
  // The focused node can disappear, and the diagram must keep a tab stop.
  const tabStop = createMemo(() => (nodes().find(({ id }) => id === focused()) ?? nodes()[0])?.id);
  const marks = createMemo((): readonly Point[] => {
    const cut = props.model.links.filter(({ fault }) => fault === "cut");
    return cut.length > MAX_MARKS ? [] : cut.flatMap(({ from, to }) => middleOf(router()(from, to)) ?? []);
  });
  const withBox = (id: string, draw: (box: Accessor<Box>) => JSX.Element): JSX.Element => (
    <Show when={layout().boxes.get(id)}>{draw}</Show>
  );
  const isCompact = createMemo(() =>
    nodes().some(({ id, kind }) => kind === "broker" && layout().boxes.get(id)?.detail === "brief"),
  );

  return (
    <div
      ref={element}
      class="diagram"
      data-testid={props.testid}
      data-narrow={layout().isNarrow ? "" : undefined}
      data-compact={isCompact() ? "" : undefined}
    >
      {/* biome-ignore lint/a11y: The role is "img" or "toolbar". Both have a label, and only the toolbar gets events. */}
      <div
        class="diagram-scene"
        style={{ width: `${100 / scale()}%`, height: `${layout().height}px`, transform: `scale(${scale()})` }}
        role={props.isPicture ? "img" : "toolbar"}
        aria-label={props.label}
        onKeyDown={moveFocus}
        onFocusIn={(event) => setFocused((last) => event.target.getAttribute("data-node") ?? last)}
      >
        <Keyed each={props.model.sites.flatMap(framesOf)} by={({ id }) => id}>
          {(frame, id) => withBox(id, (box) => <FrameBox frame={frame()} box={box()} hasLinks={!props.isPicture} />)}
        </Keyed>
        <svg class="diagram-links" aria-hidden="true">
          <Keyed each={props.model.links.toSorted((a, b) => rank(a) - rank(b))} by={({ from, to }) => `${from} ${to}`}>
            {(link) => {
              const hasArrow = createMemo(() => !link().fault && ARROWS.includes(link().kind));
              const curves = createMemo(() => router()(link().from, link().to));
              const path = createMemo(() => pathOf(curves(), hasArrow()));
              return (
                <path
                  d={path()}
                  data-from={link().from}
                  data-to={link().to}
                  data-kind={link().kind}
                  data-rate={link().rate ?? ""}
                  data-fault={link().fault}
                />
              );
            }}
          </Keyed>
          <Index each={marks()}>
            {(mark) => (
              <g class="diagram-cut-mark" transform={`translate(${mark().x} ${mark().y})`}>
                <circle r="8" />
                <path d="M-3 -3L3 3M3 -3L-3 3" />
              </g>
            )}
          </Index>
        </svg>
        <div ref={dots} class="diagram-traffic" />
        <Index each={labelsOf(props.model.links, layout(), router())}>
          {(label) => (
            <span class="diagram-label" style={{ left: `${label().x}px`, top: `${label().y}px` }} aria-hidden="true">
              <Step step={label().step} />
              {label().hasText && (formatRate(label().rate) || diagramText().keys[label().kind])}
            </span>
          )}
        </Index>
        <Keyed each={nodes()} by={({ id }) => id}>
          {(node, id) =>
            withBox(id, (box) => (
              <NodeCard
                node={node()}
                box={box()}
                tag={props.isPicture ? "div" : props.onSelect ? "button" : "a"}
                isTabStop={tabStop() === id}
                isSelected={props.selected === id}
                onSelect={(anchor) => props.onSelect?.(id, anchor)}
                onPower={() => props.onPower?.(node())}
              />
            ))
          }
        </Keyed>
      </div>
    </div>
  );
}

/** Orders links for painting. Where they share a rail, traffic covers idle links, and faults cover both. */
const rank = ({ rate, fault }: Link): number => (fault === "cut" || fault === "slow" ? 2 : rate ? 1 : 0);

function nodesOf({ namesrvs, sources, sets, sinks }: Site): readonly DiagramNode[] {
  return [
    ...[namesrvs, ...sources].flatMap(({ nodes }) => nodes),
    ...sets.flatMap(({ nodes, queues = [] }) => [...nodes, ...queues]),
    ...sinks.flatMap(({ nodes }) => nodes),
  ];
}

function framesOf({ id, title, namesrvs, sources, brokers, sets, sinks }: Site): readonly Frame[] {
  return [
    { id, title, level: "site", isHidden: !title },
    { ...brokers, level: "zone", isHidden: !brokers.title },
    ...[namesrvs, ...sources, ...sinks].map(
      (zone): Frame => ({ ...zone, level: "zone", isHidden: !zone.title && zone.nodes.length === 1 }),
    ),
    ...sets.map((set): Frame => ({ ...set, level: "set" })),
  ];
}

function FrameBox(props: { readonly frame: Frame; readonly box: Box; readonly hasLinks: boolean }): JSX.Element {
  return (
    <div
      class="diagram-frame"
      style={place(props.box)}
      data-frame={props.frame.id}
      data-node={props.hasLinks && props.frame.level === "zone" ? props.frame.id : undefined}
      data-level={props.frame.isHidden ? undefined : props.frame.level}
      data-state={props.frame.health}
    >
      <p>
        <UserText text={props.frame.title ?? ""} />{" "}
        <small data-testid={props.frame.noteTestid}>{props.frame.note}</small>
      </p>
      <small>{props.frame.empty}</small>
    </div>
  );
}

/** Moves the focus between nodes with the arrow keys, Home and End. */
function moveFocus(event: KeyboardEvent & { readonly currentTarget: HTMLElement }): void {
  const nodes = [...event.currentTarget.querySelectorAll<HTMLElement>(".diagram-node")];
  const at = nodes.indexOf(event.target as HTMLElement);
  const to = { ArrowRight: at + 1, ArrowDown: at + 1, ArrowLeft: at - 1, ArrowUp: at - 1, Home: 0, End: -1 }[event.key];
  if (at < 0 || to === undefined || event.altKey || event.metaKey) return;
  event.preventDefault();
  nodes.at(to % nodes.length)?.focus();
}

/** Keeps each item's element, and with it the focus, although every model has new objects. */
function Keyed<T>(props: {
  readonly each: readonly T[];
  readonly by: (item: T) => string;
  readonly children: (item: Accessor<T>, id: string) => JSX.Element;
}): JSX.Element {
  const items = createMemo(() => new Map(props.each.map((item) => [props.by(item), item])));
  const equals = (a: T, b: T): boolean => JSON.stringify(a) === JSON.stringify(b);
  return (
    <For each={[...items().keys()]}>
      {(id) =>
        props.children(
          createMemo<T, T>((last) => items().get(id) ?? last, items().get(id) as T, { equals }),
          id,
        )
      }
    </For>
  );
}
