// The card of a node, and its Kill or Start button.

import ArrowLeftRight from "lucide-solid/icons/arrow-left-right";
import Crown from "lucide-solid/icons/crown";
import Database from "lucide-solid/icons/database";
import Inbox from "lucide-solid/icons/inbox";
import Send from "lucide-solid/icons/send";
import Signpost from "lucide-solid/icons/signpost";
import X from "lucide-solid/icons/x";
import { createMemo, Index, type JSX, Show } from "solid-js";
import { Dynamic } from "solid-js/web";
import { escapeControls } from "../display.tsx";
import type { Area } from "./geometry.ts";
import type { Box } from "./layout.ts";
import type { DiagramNode } from "./model.ts";
import { diagramText } from "./strings.ts";
import "./node.css";

const ICONS = {
  namesrv: Signpost,
  broker: Database,
  producer: Send,
  consumer: Inbox,
  bridge: ArrowLeftRight,
  queue: undefined,
} as const;
/** The numbers of colors that node.css defines for terms and for consumers. */
const COLORS = { terms: 4, owners: 6 };

export function place({ x, y, width, height }: Area): JSX.CSSProperties {
  return { left: `${x}px`, top: `${y}px`, width: `${width}px`, height: `${height}px` };
}

export function NodeCard(props: {
  readonly node: DiagramNode;
  readonly box: Box;
  /** A link to the node's page, a button that opens a popover, or a part of a picture. */
  readonly tag: "a" | "button" | "div";
  readonly isTabStop: boolean;
  readonly isSelected: boolean;
  readonly onSelect: (anchor: HTMLElement) => void;
  readonly onPower: () => void;
}): JSX.Element {
  const isBrief = createMemo(() => props.box.detail === "brief");
  const summary = createMemo(() => {
    const { name, note, fault, details = [] } = props.node;
    return escapeControls([name, note, fault, ...details].filter(Boolean).join("\n"));
  });
  const icon = createMemo(() => {
    const { kind, role, health } = props.node;
    if (isBrief() && health === "down" && kind === "broker") return X;
    return isBrief() && (role === "master" || role === "leader") ? Crown : ICONS[kind];
  });
  const tabindex = (): number => (props.isTabStop ? 0 : -1);
  const attributes = createMemo(() => {
    if (props.tag === "div") return {};
    const common = {
      "data-node": props.node.id,
      tabindex: tabindex(),
      "aria-label": isBrief() ? summary() : undefined,
    };
    if (props.tag === "a") return { ...common, href: props.node.href, title: summary() };
    const title = isBrief() ? summary() : undefined;
    return { ...common, title, type: "button", "aria-haspopup": "dialog", "aria-expanded": props.isSelected };
  });
  return (
    <>
      <Dynamic
        component={props.tag as "div"}
        {...attributes()}
        class="diagram-node"
        style={place(props.box)}
        data-kind={props.node.kind}
        data-detail={props.box.detail}
        data-role={props.node.role}
        data-health={props.node.health}
        data-owner={props.node.owner === undefined ? undefined : props.node.owner % COLORS.owners}
        data-stack={props.node.isStack ? "" : undefined}
        data-highlight={props.node.isHighlighted ? "" : undefined}
        onClick={(event: MouseEvent & { currentTarget: HTMLElement }) => props.onSelect(event.currentTarget)}
      >
        <span class="diagram-node-head">
          <Show
            when={!isBrief() && props.node.raft}
            fallback={<Dynamic component={icon()} class="diagram-node-icon" aria-hidden="true" />}
          >
            {(raft) => <Dial term={raft().term} timer={raft().timer} />}
          </Show>
          <span class="diagram-node-text">
            <b>{escapeControls(props.node.name)}</b>{" "}
            <span class="diagram-node-note">{escapeControls(props.node.note)}</span>
          </span>
        </span>
        <Show when={!isBrief()}>
          <Log node={props.node} />
          <Show when={props.node.figures}>
            <span class="diagram-node-figures" data-lagging={props.node.isLagging ? "" : undefined}>
              <Index each={props.node.figures}>{(figure) => <span>{escapeControls(figure())}</span>}</Index>
            </span>
          </Show>
          <Show when={props.node.fault}>
            <span class="diagram-node-fault">{props.node.fault}</span>
          </Show>
        </Show>
      </Dynamic>
      <Show when={!isBrief() && props.node.power}>
        {(action) => (
          <button
            type="button"
            class="diagram-power"
            style={{ left: `${props.box.x + props.box.width}px`, top: `${props.box.y}px` }}
            tabindex={tabindex()}
            aria-label={`${diagramText()[action()]} ${props.node.name}`}
            data-action={action()}
            onClick={() => props.onPower()}
          >
            {diagramText()[action()]}
          </button>
        )}
      </Show>
    </>
  );
}

/** A Raft term, inside a ring that empties as the election timer runs. */
function Dial(props: { readonly term: number; readonly timer: number }): JSX.Element {
  return (
    <span class="diagram-dial">
      <svg viewBox="0 0 40 40" aria-hidden="true">
        <circle cx="20" cy="20" r="18" />
        <circle
          cx="20"
          cy="20"
          r="18"
          pathLength="100"
          data-timer={props.timer}
          stroke-dashoffset={100 - props.timer}
        />
      </svg>
      <small>{diagramText().term}</small> <b data-term>{props.term}</b>{" "}
    </span>
  );
}

function Log(props: { readonly node: DiagramNode }): JSX.Element {
  return (
    <>
      <Show when={props.node.entries}>
        <span class="diagram-entries" aria-hidden="true">
          <Index each={props.node.entries}>
            {(cell) => (
              <i data-entry={cell().state} data-color={cell().term === 0 ? undefined : cell().term % COLORS.terms}>
                {cell().term > 0 && cell().term < 10 ? cell().term : ""}
              </i>
            )}
          </Index>
        </span>
      </Show>
      <Show when={props.node.bytes}>
        <span class="diagram-bytes" aria-hidden="true">
          <Index each={props.node.bytes}>{(part) => <i style={{ width: `${(100 * part()).toFixed(1)}%` }} />}</Index>
        </span>
      </Show>
    </>
  );
}
