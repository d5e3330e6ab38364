// One node of the diagram. A broker shows its role and its log, and a Raft node also its term and election timer.

import { createMemo, Index, type JSX, Match, Show, Switch } from "solid-js";
import { f } from "../../i18n/index.ts";
import type { LabNode, LabState, RaftState } from "../../lab/engine.ts";
import { areaOf, type Box } from "../../ui/diagram/geometry.ts";
import { Dial, ICONS, NodeText, place } from "../../ui/diagram/parts.tsx";
import { describeFaults, describeLoad } from "./describe.ts";
import { text } from "./strings.ts";
import { logCells, newestIndex, raftOf, replicasOf, roleOf } from "./topology.ts";

/** The number of colors that lab.css defines for terms. */
const TERM_COLORS = 4;
/** The width of a log entry's cell, with its gap, in pixels. */
const CELL_PITCH = 15;

export function NodeCard(props: {
  readonly state: LabState;
  readonly node: LabNode;
  readonly name: string;
  readonly box: Box;
  readonly isIsolated: boolean;
  readonly isOpen: boolean;
  readonly isTabStop: boolean;
  readonly isHighlighted: boolean;
  readonly onClick: () => void;
  readonly onFocus: () => void;
}): JSX.Element {
  const role = createMemo(() => roleOf(props.node));
  const faults = createMemo(() => describeFaults(props.node, props.isIsolated).join(", "));
  const roleName = (): string => {
    const current = role();
    return current === null ? "" : text().roles[current];
  };
  const detail = createMemo(() => props.box.detail);
  const Icon = ICONS[props.node.kind];
  const label = (): string => [props.name, roleName(), faults()].filter(Boolean).join(", ");
  return (
    <button
      type="button"
      class="diagram-node"
      style={place(areaOf(props.box))}
      data-node={props.node.node}
      data-kind={props.node.kind}
      data-detail={detail()}
      data-role={role() ?? undefined}
      data-health={props.node.runs ? (faults() === "" ? "up" : "faulty") : "down"}
      data-highlight={props.isHighlighted ? "" : undefined}
      title={detail() === "full" ? undefined : label()}
      tabindex={props.isTabStop ? 0 : -1}
      aria-haspopup="dialog"
      aria-expanded={props.isOpen}
      onClick={() => props.onClick()}
      onFocus={() => props.onFocus()}
    >
      <Switch>
        <Match when={detail() === "dot"}>
          <span class="sr-only">{label()}</span>
          <Icon size={12} aria-hidden="true" />
        </Match>
        <Match when={props.node.kind !== "broker"}>
          <NodeText icon={Icon} name={props.name} note={faults() || describeLoad(props.node)} />
        </Match>
        <Match when={true}>
          <span class="diagram-node-head">
            <Show when={raftOf(props.node)} fallback={<Icon class="diagram-node-icon" size={22} aria-hidden="true" />}>
              {(raft) => <TermDial raft={raft()} isRunning={props.node.runs} />}
            </Show>
            <span class="diagram-node-text">
              <b>{props.name}</b>
              <span class="diagram-role">{props.node.runs ? roleName() : text().node.down}</span>
            </span>
          </span>
          <Show when={detail() === "full"}>
            <Show when={raftOf(props.node)} fallback={<ByteLog state={props.state} node={props.node} />}>
              {(raft) => (
                <RaftLog raft={raft()} end={newestIndex(replicasOf(props.state, props.node))} width={props.box.width} />
              )}
            </Show>
            <Show when={props.node.runs && faults()}>
              <span class="diagram-node-fault">{faults()}</span>
            </Show>
          </Show>
        </Match>
      </Switch>
    </button>
  );
}

/** The term, inside a ring that empties as the election timer runs. A leader's ring is always full. */
function TermDial(props: { readonly raft: RaftState; readonly isRunning: boolean }): JSX.Element {
  const remaining = (): number => {
    const { role, elapsed, timeout } = props.raft;
    if (!props.isRunning) return 0;
    return role === "leader" ? 100 : Math.max(0, Math.round(100 - (100 * elapsed) / timeout));
  };
  return <Dial label={text().node.term} term={props.raft.term} filled={remaining()} />;
}

/** The node's entries at the indexes where the group's newest log ends, so that the bars of a group line up. */
function RaftLog(props: { readonly raft: RaftState; readonly end: number; readonly width: number }): JSX.Element {
  const cells = (): ReturnType<typeof logCells> =>
    logCells(props.raft, props.end, Math.floor((props.width - 16) / CELL_PITCH));
  const behind = (): number => props.end - props.raft.last;
  const pending = (): number => props.raft.last - props.raft.commit;
  const note = (): string => {
    if (behind() >= cells().length) return text().node.behind(f().count(behind()));
    if (pending() >= cells().length) return text().node.uncommitted(f().count(pending()));
    return "";
  };
  return (
    <>
      <span class="lab-entries" aria-hidden="true">
        <Index each={cells()}>
          {(cell) => (
            <i data-entry={cell().state} data-color={cell().term === 0 ? undefined : cell().term % TERM_COLORS}>
              {cell().term > 0 && cell().term < 10 ? cell().term : ""}
            </i>
          )}
        </Index>
      </span>
      <span class="diagram-node-figures">
        <span>{text().node.index(f().count(props.raft.last))}</span>
        <span classList={{ "lab-lagging": note() !== "" }}>
          {note() || text().node.commit(f().count(props.raft.commit))}
        </span>
      </span>
    </>
  );
}

/** The CommitLog of a master or a slave, on the scale of the longest log in the cluster. */
function ByteLog(props: { readonly state: LabState; readonly node: LabNode }): JSX.Element {
  const endOf = (node: LabNode): number => (node.final ?? node).end ?? 0;
  const scale = createMemo(() => Math.max(1, ...props.state.nodes.map(endOf)));
  const behind = (): number => Math.max(...replicasOf(props.state, props.node).map(endOf)) - endOf(props.node);
  const width = (bytes: number): string => `${((100 * bytes) / scale()).toFixed(1)}%`;
  return (
    <>
      <span class="lab-bytes" aria-hidden="true">
        <i style={{ width: width(endOf(props.node)) }} />
        <i style={{ width: width((props.node.final ?? props.node).flushed ?? 0) }} />
      </span>
      <span class="diagram-node-figures">
        <span>{text().node.log(f().bytes(endOf(props.node)))}</span>
        {/* A healthy slave is often one message behind, which would make the figure flicker. */}
        <Show when={behind() > 2048}>
          <span class="lab-lagging">−{f().bytes(behind())}</span>
        </Show>
      </span>
    </>
  );
}
