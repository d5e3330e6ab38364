// The popover of a node: its state, and the faults that can be injected or healed there.

import { Popover } from "@kobalte/core/popover";
import X from "lucide-solid/icons/x";
import { createMemo, createSignal, For, Index, type JSX, Show } from "solid-js";
import { f } from "../../i18n/index.ts";
import type { LabNode, LabState } from "../../lab/engine.ts";
import { diagramText } from "../../ui/diagram/strings.ts";
import { describeFaults, describeLoad, setName } from "./describe.ts";
import type { FaultAction, NodeHighlight } from "./highlight.ts";
import { text } from "./strings.ts";
import { hasLinkFault, isolatedNodes, linkKind, raftOf, replicasOf, roleOf } from "./topology.ts";

const CLOCK_JUMP_MS = 60_000;
const LATENCY_MS = 500;
const SECTIONS: Readonly<Record<FaultAction, Section["title"]>> = {
  kill: "process",
  power: "process",
  stop: "process",
  start: "process",
  pause: "process",
  resume: "process",
  cut: "network",
  join: "network",
  lag: "network",
  slow: "disk",
  full: "disk",
  heal: "disk",
  rot: "disk",
  wipe: "disk",
  clock: "clock",
};

interface Action {
  readonly command: FaultAction;
  /** The command's argument after the node: a duration, or the other end of a link. */
  readonly value?: number;
  readonly label: string;
  readonly isRepair?: boolean;
}

interface Props {
  readonly state: LabState;
  readonly node: LabNode;
  readonly names: readonly string[];
  readonly anchor: HTMLElement;
  readonly isNarrow: boolean;
  readonly highlight: NodeHighlight | undefined;
  readonly onCommand: (line: string) => void;
  readonly onClose: () => void;
}

export function FaultPopover(props: Props): JSX.Element {
  let content!: HTMLDivElement;
  let isDismissedOutside = false;
  const id = props.node.node;
  const isIsolated = createMemo(() => isolatedNodes(props.state).has(id));
  // A lesson's popover starts with only the section that the step needs, so that it does not cover the instructions.
  const guided = props.highlight?.action;
  const [isExpanded, setExpanded] = createSignal(guided === undefined);
  const sections = createMemo(() =>
    sectionsOf(props.state, props.node, isIsolated()).filter(
      ({ title }) => isExpanded() || title === (guided && SECTIONS[guided]),
    ),
  );
  const expand = (): void => {
    // The button that was pressed is about to disappear.
    content.focus({ preventScroll: true });
    setExpanded(true);
  };
  const peers = createMemo(() => peersOf(props.state, props.node), [], { equals: (a, b) => a.join() === b.join() });
  const isReplica = (peer: number): boolean => replicasOf(props.state, props.node).some(({ node }) => node === peer);
  const others = createMemo(() => peers().filter((peer) => !isReplica(peer)));
  const linkAction = (peer: number): Action =>
    hasLinkFault(props.state, "cut", id, peer)
      ? { command: "join", value: peer, label: text().actions.join(props.names[peer] ?? ""), isRepair: true }
      : { command: "cut", value: peer, label: text().actions.cut(props.names[peer] ?? "") };

  const ActionButton = (button: { readonly action: Action; readonly peer?: number }): JSX.Element => (
    <button
      type="button"
      class="lab-action"
      data-act={button.action.command}
      data-peer={button.peer}
      data-repair={button.action.isRepair ? "" : undefined}
      data-highlight={
        props.highlight?.action === button.action.command && props.highlight.peer === button.peer ? "" : undefined
      }
      onClick={() => props.onCommand([button.action.command, id, button.action.value ?? []].flat().join(" "))}
    >
      {button.action.label}
    </button>
  );
  const PeerButton = (peer: number): JSX.Element => <ActionButton action={linkAction(peer)} peer={peer} />;

  return (
    <Popover
      open
      onOpenChange={() => props.onClose()}
      anchorRef={() => props.anchor}
      placement={props.isNarrow || guided !== undefined ? "bottom" : "right"}
      gutter={10}
      overlap
    >
      <Popover.Portal>
        <Popover.Content
          ref={content}
          class="lab-popover"
          data-testid="lab-node"
          onOpenAutoFocus={(event) => {
            event.preventDefault();
            (
              content.querySelector<HTMLElement>("[data-highlight]") ?? content.querySelector<HTMLElement>("[data-act]")
            )?.focus({ preventScroll: true });
          }}
          onInteractOutside={(event) => {
            // A click on the node itself closes the popover through the node's own handler.
            if (event.target instanceof Node && props.anchor.contains(event.target)) event.preventDefault();
            else isDismissedOutside = true;
          }}
          onCloseAutoFocus={(event) => {
            event.preventDefault();
            if (!isDismissedOutside && document.activeElement === document.body) props.anchor.focus();
          }}
        >
          <div class="lab-popover-head">
            <Popover.Title>{props.names[id]}</Popover.Title>
            <Popover.CloseButton class="quiet icon" aria-label={text().actions.close}>
              <X size={16} aria-hidden="true" />
            </Popover.CloseButton>
          </div>
          <p data-testid="lab-node-status">{statusOf(props.node, isIsolated())}</p>
          {/* Keyed by position, so that a button stays in place while the state changes under the pointer. */}
          <Index each={sections()}>
            {(section) => (
              <fieldset>
                <legend>{text().actions[section().title]}</legend>
                <Index each={section().actions}>{(action) => <ActionButton action={action()} />}</Index>
                <Show when={section().title === "network"}>
                  <For each={peers().filter(isReplica)}>{PeerButton}</For>
                  <Show when={others().length > 0}>
                    <details open={others().includes(props.highlight?.peer ?? -1)}>
                      <summary>{text().actions.otherLinks(others().length)}</summary>
                      <For each={others()}>{PeerButton}</For>
                    </details>
                  </Show>
                </Show>
              </fieldset>
            )}
          </Index>
          <Show when={!isExpanded()} fallback={<Details state={props.state} node={props.node} />}>
            <button type="button" class="link" data-testid="lab-more-faults" onClick={expand}>
              {text().actions.more}
            </button>
          </Show>
        </Popover.Content>
      </Popover.Portal>
    </Popover>
  );
}

/** The assigned queues of a consumer, or the data that a broker would lose if it failed now. */
function Details(props: { readonly state: LabState; readonly node: LabNode }): JSX.Element {
  const end = (): number => props.node.end ?? 0;
  const slave = (): LabNode | undefined => replicasOf(props.state, props.node).find((node) => roleOf(node) === "slave");
  const unreplicated = (): number | null => {
    const replica = slave();
    if (replica === undefined || props.node.role !== "ASYNC_MASTER") return null;
    return Math.max(0, end() - ((replica.final ?? replica).end ?? 0));
  };
  return (
    <>
      <Show when={props.node.runs && props.node.kind === "consumer"}>
        <p>{text().node.received(f().count(props.node.count ?? 0))}</p>
        <ul class="lab-queues" aria-label={text().node.assigned}>
          <For each={props.node.queues}>
            {(queue) => <li>{queue.replace(/broker-\w+/, (name) => setName(props.state.nodes, name))}</li>}
          </For>
        </ul>
      </Show>
      <Show when={props.node.runs && props.node.kind === "broker"}>
        <dl class="lab-risks">
          <dt>{text().node.unflushed}</dt>
          <dd>{f().bytes(Math.max(0, end() - (props.node.flushed ?? 0)))}</dd>
          <Show when={unreplicated() !== null}>
            <dt>{text().node.unreplicated}</dt>
            <dd>{f().bytes(unreplicated() ?? 0)}</dd>
          </Show>
        </dl>
      </Show>
      <p>{text().actions.undo}</p>
    </>
  );
}

function statusOf(node: LabNode, isIsolated: boolean): string {
  const role = roleOf(node);
  return [role && text().roles[role], ...describeFaults(node, isIsolated), describeLoad(node)]
    .filter(Boolean)
    .join(" · ");
}

interface Section {
  readonly title: "process" | "network" | "disk" | "clock";
  readonly actions: readonly Action[];
}

function sectionsOf(state: LabState, node: LabNode, isIsolated: boolean): readonly Section[] {
  const words = text().actions;
  const fault = (command: FaultAction, label: string): Action => ({ command, label });
  const repair = (command: FaultAction, label: string): Action => ({ command, label, isRepair: true });
  const pause = node.paused ? repair("resume", words.resume) : fault("pause", words.pause);
  const process = [fault("kill", diagramText().kill), fault("power", words.power), fault("stop", words.stop), pause];
  const network = [
    isIsolated ? repair("join", words.reconnect) : fault("cut", words.isolate),
    hasLinkFault(state, "slow", node.node)
      ? { ...repair("lag", words.unlag), value: 0 }
      : { ...fault("lag", words.lag(LATENCY_MS)), value: LATENCY_MS },
  ];
  const disk = [
    ...(node.slow || node.full ? [repair("heal", words.heal)] : [fault("slow", words.slow), fault("full", words.full)]),
    ...(state.bridge === undefined ? [fault("rot", words.rot)] : []),
    fault("wipe", words.wipe),
  ];
  const clock =
    node.clock === undefined
      ? [
          { ...fault("clock", words.clockForward), value: CLOCK_JUMP_MS },
          { ...fault("clock", words.clockBack), value: -CLOCK_JUMP_MS },
        ]
      : [{ ...repair("clock", words.clockReset), value: -node.clock }];
  const sections: readonly Section[] = [
    { title: "process", actions: node.runs ? process : [repair("start", diagramText().start)] },
    { title: "network", actions: network },
    { title: "disk", actions: node.kind === "broker" ? disk : [] },
    // The simulator requires the clocks of a Raft group to stay roughly in sync.
    { title: "clock", actions: raftOf(node) === undefined ? clock : [] },
  ];
  return sections.filter(({ actions }) => actions.length > 0);
}

/** Returns the node's replicas, and the nodes to which it has a connection or a faulty link. */
function peersOf(state: LabState, node: LabNode): readonly number[] {
  const ends = [...state.links, ...state.broken].flatMap(([a, b]) => (a === node.node ? b : b === node.node ? a : []));
  const linked = new Set(ends);
  const isPeer = (other: LabNode): boolean => {
    const kind = other.node === node.node ? null : linkKind(node, other);
    return kind === "replication" || (kind !== null && linked.has(other.node));
  };
  return state.nodes.filter(isPeer).map((other) => other.node);
}
