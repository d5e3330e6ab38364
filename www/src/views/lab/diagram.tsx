// The diagram of a simulated cluster: nodes, links and traffic. Selecting a node opens its fault popover.

import { createEffect, createMemo, createSignal, For, type JSX, on, Show } from "solid-js";
import type { LabState } from "../../lab/engine.ts";
import type { Player } from "../../lab/player.ts";
import { createSize, moveFocus, place } from "../../ui/diagram/parts.tsx";
import { createRouter } from "../../ui/diagram/routing.ts";
import { nodeNames } from "./describe.ts";
import { FaultPopover } from "./faults.tsx";
import { type Highlight, nodeHighlightOf } from "./highlight.ts";
import { layOut } from "./layout.ts";
import { Links } from "./links.tsx";
import { NodeCard } from "./node.tsx";
import { text } from "./strings.ts";
import { isolatedNodes } from "./topology.ts";
import { Traffic } from "./traffic.tsx";

const KIND_ORDER = ["broker", "bridge", "namesrv", "producer", "consumer"] as const;
const SITES = ["edge", "center"] as const;

export function Diagram(props: {
  readonly player: Player;
  readonly state: LabState;
  readonly highlight?: Highlight | null | undefined;
}): JSX.Element {
  let frame!: HTMLDivElement;
  const size = createSize(() => frame);
  const [open, setOpen] = createSignal<{ readonly id: number; readonly anchor: HTMLElement } | null>(null);
  const [focused, setFocused] = createSignal<number | null>(null);

  // The nodes of the latest state whose set of nodes differs from the one before.
  const members = createMemo(() => props.state.nodes, undefined, {
    equals: (a, b) =>
      a.length === b.length && a.every((node, id) => node.kind === b[id]?.kind && node.name === b[id]?.name),
  });
  const order = createMemo(() => KIND_ORDER.flatMap((kind) => members().filter((node) => node.kind === kind)));
  const names = createMemo(() => nodeNames({ nodes: members() }));
  const layout = createMemo(() => layOut(members(), size()));
  const router = createMemo(() => createRouter(layout().boxes));
  const height = (): number => (layout().isNarrow ? layout().height : Math.max(layout().height, size().height));
  const isolated = createMemo(() => isolatedNodes(props.state));
  const tabStop = createMemo(() => order().find(({ node }) => node === focused())?.node ?? order()[0]?.node);
  createEffect(on(members, () => setOpen(null), { defer: true }));

  const buttonOf = (id: number | undefined): HTMLElement | null => frame.querySelector(`[data-node="${id}"]`);
  const toggle = (id: number): void => {
    const anchor = buttonOf(id);
    setOpen(anchor === null || open()?.id === id ? null : { id, anchor });
  };

  return (
    <div class="lab-map" ref={frame} data-testid="lab-map" data-narrow={layout().isNarrow ? "" : undefined}>
      <div
        class="diagram-scene"
        style={{ height: `${height()}px` }}
        role="toolbar"
        aria-label={text().diagram}
        onKeyDown={moveFocus}
      >
        <For each={SITES}>
          {(site) => (
            <Show when={layout().sites?.[site]}>
              {(area) => (
                <div class="diagram-site" style={place(area())}>
                  {text().bridge.sites[site]}
                </div>
              )}
            </Show>
          )}
        </For>
        <Links state={props.state} router={router()} />
        <Traffic player={props.player} router={router()} />
        <For each={order()}>
          {(member) => {
            const id = member.node;
            // Most nodes of a large cluster do not change between two states.
            const node = createMemo(() => props.state.nodes[id] ?? member, undefined, {
              equals: (a, b) => a.kind !== "broker" && JSON.stringify(a) === JSON.stringify(b),
            });
            const isIsolated = createMemo(() => isolated().has(id));
            return (
              <Show when={layout().boxes.get(id)}>
                {(box) => (
                  <NodeCard
                    state={props.state}
                    node={node()}
                    name={names()[id] ?? ""}
                    box={box()}
                    isIsolated={isIsolated()}
                    isOpen={open()?.id === id}
                    isTabStop={tabStop() === id}
                    isHighlighted={nodeHighlightOf(props.highlight, id) !== undefined}
                    onClick={() => toggle(id)}
                    onFocus={() => setFocused(id)}
                  />
                )}
              </Show>
            );
          }}
        </For>
      </div>
      <Show when={open()} keyed>
        {({ id, anchor }) => (
          <Show when={props.state.nodes[id]}>
            {(node) => (
              <FaultPopover
                state={props.state}
                node={node()}
                names={names()}
                anchor={anchor}
                isNarrow={layout().isNarrow}
                highlight={nodeHighlightOf(props.highlight, id)}
                onClose={() => setOpen(null)}
                onCommand={(line) => {
                  anchor.focus({ preventScroll: true });
                  setOpen(null);
                  props.player.act(line);
                }}
              />
            )}
          </Show>
        )}
      </Show>
    </div>
  );
}
