// A picture of ConsumeQueues whose entries point into one CommitLog.

import type { ConsumeQueueEntry } from "skylark-mq/admin";
import { Index, type JSX } from "solid-js";
import { messageRoute, positionId } from "../../data/message-route.ts";
import { href, route } from "../../data/route.ts";
import { type Area, centerOf, pathOf, sweep } from "../../ui/diagram/geometry.ts";
import { place } from "../../ui/diagram/node.tsx";
import { createSize } from "../../ui/diagram/size.ts";
import { s } from "./strings.ts";
import "../../ui/diagram/diagram.css";
import "./log-picture.css";

const PADDING = 8;
const GAP = 4;
/** The height of a frame's title, and of a cell. */
const [TITLE, CELL] = [26, 42];
const FRAME = TITLE + CELL + PADDING;
/** The distance between the queues and the log. */
const ARROWS = 56;

/** `entries` alternate between the topics, in log order. Until they are known, the picture has `count` empty cells. */
export function LogPicture(props: {
  readonly topics: readonly string[];
  readonly count: number;
  readonly entries: readonly ConsumeQueueEntry[];
  /** The `positionId` of the selected message. */
  readonly selected: string;
}): JSX.Element {
  let element!: HTMLDivElement;
  const { width } = createSize(() => element);
  const queueWidth = (): number => (width() + 3 * GAP) / props.topics.length - 3 * GAP;
  const queueX = (queue: number): number => queue * (queueWidth() + 3 * GAP);
  const cellIn = (x: number, y: number, width: number, index: number, count: number): Area => {
    const pitch = (width - 2 * PADDING + GAP) / count;
    return { x: x + PADDING + index * pitch, y, width: pitch - GAP, height: CELL };
  };
  const messages = (): readonly Message[] =>
    Array.from({ length: props.count }, (_, index) => {
      const [queues, entry] = [props.topics.length, props.entries[index]];
      const queue = index % queues;
      return {
        entry,
        queue,
        slot: cellIn(queueX(queue), TITLE, queueWidth(), Math.floor(index / queues), props.count / queues),
        record: cellIn(0, FRAME + ARROWS + PADDING, width(), index, props.count),
        isSelected: entry !== undefined && positionId(entry) === props.selected,
      };
    });
  const arrow = ({ slot, record }: Message): string =>
    pathOf(sweep({ ...centerOf(slot), y: slot.y + CELL }, { ...centerOf(record), y: record.y }, "y"), true);
  return (
    <figure class="log-picture" data-testid="log-picture">
      <div ref={element} class="diagram-scene" style={{ height: `${2 * FRAME + ARROWS}px` }}>
        <Index each={props.topics}>
          {(topic, queue) => (
            <Frame
              area={{ x: queueX(queue), y: 0, width: queueWidth(), height: FRAME }}
              title={topic()}
              note="ConsumeQueue"
            />
          )}
        </Index>
        <Frame area={{ x: 0, y: FRAME + ARROWS, width: width(), height: FRAME }} title="CommitLog" />
        <svg class="diagram-links" aria-hidden="true">
          <Index each={messages()}>
            {(message) => (
              <path d={arrow(message())} data-owner={message().queue + 1} data-selected={message().isSelected} />
            )}
          </Index>
        </svg>
        <Index each={messages()}>
          {(message) => (
            <>
              <Cell
                message={message()}
                area={message().slot}
                lines={({ offset, commitLogOffset }) => [`#${offset}`, `→ ${commitLogOffset}`]}
              />
              <Cell
                message={message()}
                area={message().record}
                lines={({ size, commitLogOffset }) => [`${commitLogOffset}`, `${size} B`]}
              />
            </>
          )}
        </Index>
      </div>
      <figcaption class="muted">{s().logPicture}</figcaption>
    </figure>
  );
}

interface Message {
  readonly entry: ConsumeQueueEntry | undefined;
  /** The index of its topic. */
  readonly queue: number;
  readonly slot: Area;
  readonly record: Area;
  readonly isSelected: boolean;
}

function Frame(props: { readonly area: Area; readonly title: string; readonly note?: string }): JSX.Element {
  return (
    <div class="diagram-frame" data-level="zone" style={place(props.area)}>
      <p>
        <bdi>{props.title}</bdi> <small>{props.note}</small>
      </p>
    </div>
  );
}

function Cell(props: {
  readonly message: Message;
  readonly area: Area;
  readonly lines: (entry: ConsumeQueueEntry) => readonly [string, string];
}): JSX.Element {
  const entry = (): ConsumeQueueEntry | undefined => props.message.entry;
  const read = <T,>(from: (entry: ConsumeQueueEntry) => T): T | undefined => {
    const current = entry();
    return current && from(current);
  };
  return (
    <a
      class="diagram-node"
      style={place(props.area)}
      href={read((entry) => href({ ...route(), ...messageRoute(entry), place: "learn" }))}
      title={read(positionId)}
      aria-current={props.message.isSelected || undefined}
      data-kind="queue"
      data-owner={props.message.queue + 1}
    >
      <b>{read(props.lines)?.[0]}</b> <span class="diagram-node-note">{read(props.lines)?.[1]}</span>
    </a>
  );
}
