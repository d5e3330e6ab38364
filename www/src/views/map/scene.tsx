// Draws the map: frames, links, traffic, labels and nodes. It is one tab stop, and the arrow keys move between its nodes.

import { type Accessor, createEffect, createMemo, createSignal, For, Index, type JSX, onCleanup, Show } from "solid-js";
import { useCluster } from "../../data/context.ts";
import { createDots, reducedMotion } from "../../ui/diagram/dots.ts";
import { Lines } from "../../ui/diagram/lines.tsx";
import { createSize, moveFocus, place } from "../../ui/diagram/parts.tsx";
import { distance } from "../../ui/diagram/routing.ts";
import { UserText } from "../../ui/display.tsx";
import { common } from "../../ui/strings.ts";
import { describeLag } from "../brokers/node.tsx";
import { s as brokerText } from "../brokers/strings.ts";
import { PowerButton } from "./demo-controls.tsx";
import { describeSet, formatLag, formatRate } from "./describe.ts";
import { brokerId, layOutMap, rangeId, setId } from "./layout.ts";
import { connect, type Label, type Link } from "./links.ts";
import type { Model, Zone } from "./model.ts";
import { BrokerCard, ClientCard, type NodeAttributes, QueueCard } from "./nodes.tsx";
import { s } from "./strings.ts";

const TICK_MS = 400;
const MS_PER_PIXEL = 12;
const MOVES: Partial<Record<Link["style"], string>> = {
  send: "send",
  deliver: "deliver",
  bridge: "bridge",
  replication: "copy",
};

export function Scene(props: { readonly model: Model; readonly isAnimated: boolean }): JSX.Element {
  const { session, monitor } = useCluster();
  let element!: HTMLDivElement;
  const size = createSize(() => element);
  const width = createMemo(() => size().width);
  const layout = createMemo(() => layOutMap(props.model, width()));
  const connections = createMemo(() => connect(props.model, layout()));
  const [focused, setFocused] = createSignal("");
  // The focused node can disappear, and the map must keep a tab stop.
  createEffect(() => {
    layout();
    if (!element.querySelector(`[data-node="${CSS.escape(focused())}"]`)) setFocused("");
  });
  const attributes = (id: string): NodeAttributes => {
    const area = layout().nodes.get(id);
    const isTabStop = id === (focused() || props.model.cards.namesrvs[0]?.id);
    return { "data-node": id, style: area ? place(area) : {}, tabindex: isTabStop ? 0 : -1 };
  };
  const Frame = (frame: { id: string; title: string; note?: string; empty?: string; health?: string }): JSX.Element => (
    <Show when={layout().frames.get(frame.id)}>
      {(area) => (
        <div class="diagram-site map-frame" style={place(area())} data-frame={frame.id} data-health={frame.health}>
          <p>
            <UserText text={frame.title} /> <small>{frame.note}</small>
          </p>
          <small>{frame.empty}</small>
        </div>
      )}
    </Show>
  );
  const titleOf = (name: Zone): string => {
    const { topic, cards } = props.model;
    if (name === "consumers") return topic?.group?.group ?? "";
    if (name === "edges" && cards.edges[0]?.kind === "bridge") return s().zones.bridges;
    return s().zones[name === "groups" && cards.consumers.length > 0 ? "otherGroups" : name];
  };
  const noGroups = (): string => (monitor.groups() ? s().none : monitor.groupsError() ? "–" : common().loading);
  const zone = (name: Zone): JSX.Element => (
    <>
      <Frame
        id={name}
        title={titleOf(name)}
        note={name === "consumers" ? formatRate(props.model.topic?.group?.rate) : ""}
        empty={props.model.cards[name].length === 0 ? noGroups() : ""}
      />
      <Keyed each={props.model.cards[name]} by={({ id }) => id}>
        {(card, id) => (
          <>
            <ClientCard card={card()} zone={name} attributes={attributes(id)} />
            <Show when={card().kind === "namesrv"}>
              <PowerButton name="NameServer" address={id.replace("namesrv:", "")} area={layout().nodes.get(id)} />
            </Show>
          </>
        )}
      </Keyed>
    </>
  );
  return (
    <div
      ref={element}
      class="diagram-scene map-scene"
      style={{ height: `${layout().height}px` }}
      role="toolbar"
      aria-label={s().diagram}
      data-testid="map"
      data-compact={props.model.isCompact ? "" : undefined}
      onKeyDown={moveFocus}
      onFocusIn={(event) => setFocused(event.target.getAttribute("data-node") ?? "")}
    >
      <Lines lines={connections().links} />
      <Show when={props.isAnimated && session.client() !== null}>
        <Traffic links={connections().links} />
      </Show>
      <Index each={connections().labels}>{(label) => <LinkLabel label={label()} />}</Index>
      {zone("namesrvs")}
      {zone("producers")}
      <Show when={props.model.isCompact || props.model.sets.length === 0}>
        <Frame
          id="brokers"
          title={brokerText().title}
          note={brokerText().up(monitor.nodes().filter(({ state }) => state !== "down").length, monitor.nodes().length)}
          empty={props.model.sets.length === 0 ? brokerText().none : ""}
        />
      </Show>
      <Keyed each={props.model.sets} by={setId}>
        {(set, id) => (
          <>
            <Frame
              id={id}
              title={set().name}
              note={props.model.isCompact ? formatRate(set().rate) : describeSet(set())}
              health={set().health}
            />
            <Keyed each={set().nodes} by={brokerId}>
              {(node, id) => (
                <>
                  <BrokerCard node={node()} set={set()} isCompact={props.model.isCompact} attributes={attributes(id)} />
                  <PowerButton name={node().name} address={node().address} area={layout().nodes.get(id)} />
                </>
              )}
            </Keyed>
            <Index each={set().queues}>
              {(range, slot) => (
                <QueueCard range={range()} model={props.model} attributes={attributes(rangeId(set(), slot))} />
              )}
            </Index>
          </>
        )}
      </Keyed>
      {zone("consumers")}
      {zone("groups")}
      {zone("edges")}
    </div>
  );
}

/** Keeps each item's element, and with it the focus, although every poll creates new objects. */
function Keyed<T>(props: {
  readonly each: readonly T[];
  readonly by: (item: T) => string;
  readonly children: (item: Accessor<T>, id: string) => JSX.Element;
}): JSX.Element {
  const items = createMemo(() => new Map(props.each.map((item) => [props.by(item), item])));
  return (
    <For each={[...items().keys()]}>
      {(id) =>
        props.children(
          createMemo<T>((last) => items().get(id) ?? (last as T)),
          id,
        )
      }
    </For>
  );
}

/** Screen readers get the figures from the nodes instead. */
function LinkLabel(props: { readonly label: Label }): JSX.Element {
  const text = (): string => {
    const { step = 0, rate, replica } = props.label;
    if (replica) return describeLag(replica);
    return formatRate(rate) || (s().shortSteps[step - 1] ?? "");
  };
  return (
    <span
      class="map-label"
      style={{ left: `${Math.round(props.label.x)}px`, top: `${Math.round(props.label.y)}px` }}
      data-health={props.label.health}
      aria-hidden="true"
    >
      <span>
        <Show when={props.label.step}>
          {(step) => (
            <span class="map-step" data-step={step()}>
              {step()}
            </span>
          )}
        </Show>
        {text()}
      </span>
      <span class="map-lag">{formatLag(props.label.lag)}</span>
    </span>
  );
}

/** Sends dots along the links that have traffic. Their frequency grows with the logarithm of the rate. */
function Traffic(props: { readonly links: readonly Link[] }): JSX.Element {
  const dots = createDots();
  let tick = 0;
  const timer = setInterval(() => {
    if (document.hidden || reducedMotion.matches) return;
    tick++;
    for (const [index, { style, rate, curves }] of props.links.entries()) {
      const move = MOVES[style];
      if (!move || !rate || (tick + index) % Math.max(2, Math.round(7 - 2 * Math.log10(rate))) !== 0) continue;
      const length = curves.reduce((sum, { start, end }) => sum + distance(start, end), 0);
      dots.launch(move, curves, { duration: length * MS_PER_PIXEL });
    }
  }, TICK_MS);
  onCleanup(() => clearInterval(timer));
  return dots.layer;
}
