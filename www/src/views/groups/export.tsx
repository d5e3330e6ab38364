// Saves dead letters in the JSON Lines format of `skylark dlq export`.

import type { DeadLetter, DeadLetterPage, MessagePosition } from "skylark-mq/admin";
import { createSignal, type JSX, Show } from "solid-js";
import { decodeText, toBase64 } from "../../data/body.ts";
import { useCluster } from "../../data/context.ts";
import { positionId } from "../../data/message-route.ts";
import { describeFailures } from "../../data/session.ts";
import { command } from "../../ui/cli-words.ts";
import { FormDialog } from "../../ui/dialog.tsx";
import { download } from "../../ui/download.ts";
import { filterFlags } from "./dead-letter-filters.tsx";
import { s } from "./strings.ts";

/** Returns the time at which a message became a dead letter, in Unix ms. A move to another broker changes its store time. */
export function deadLetteredAt(message: DeadLetter): number {
  const [original, stored] = [Number(message.properties.DLQ_TIME), message.storedAt.getTime()];
  return original > 0 && original < stored ? original : stored;
}

function toLine(message: DeadLetter): string {
  const { properties, body, bodyError, reconsumeTimes, resent, dismissed } = message;
  const text = bodyError === null ? decodeText(body) : null;
  const fields = {
    id: message.messageId,
    topic: message.originalTopic,
    tag: message.tag ?? null,
    keys: properties.KEYS ?? null,
    broker: message.queue.broker,
    offset: Number(message.offset),
    bornAt: message.bornAt.getTime(),
    storedAt: deadLetteredAt(message),
    reconsumeTimes,
    attempts: reconsumeTimes,
    cause: properties.DLQ_CAUSE ?? null,
    consumer: properties.DLQ_CONSUMER ?? null,
    error: properties.DLQ_ERROR ?? null,
    resent,
    dismissed,
    properties,
    bodySize: bodyError === null ? body.length : null,
    body: text,
    ...(text === null && { bodyBase64: toBase64(body) }),
  };
  return `${JSON.stringify(fields)}\n`;
}

export function Export(props: {
  readonly group: string;
  readonly pendingOnly: boolean;
  readonly count: number;
  readonly matches: readonly MessagePosition[] | undefined;
  readonly onClose: () => void;
}): JSX.Element {
  const { session } = useCluster();
  const { group, pendingOnly, count, matches } = props;
  const [written, setWritten] = createSignal(0);
  const save = async (signal: AbortSignal): Promise<void> => {
    const { operator } = await session.commands();
    // With a filter, each page would scan all dead letters again.
    const wanted = matches && new Set(matches.map(positionId));
    const parts: Blob[] = [];
    let [cursor, missing]: [string | undefined, string] = [undefined, ""];
    setWritten(0);
    do {
      const page: DeadLetterPage = await operator.listDeadLetters(group, { pendingOnly, cursor, limit: 1_000, signal });
      const lines = page.messages.filter((one) => wanted?.has(positionId(one)) ?? true).map(toLine);
      parts.unshift(new Blob(lines.reverse()));
      setWritten(written() + lines.length);
      [cursor, missing] = [page.older ?? undefined, missing || describeFailures(page)];
    } while (cursor !== undefined);
    download(new Blob(parts, { type: "application/jsonl" }), `${group}-dead-letters${missing && "-partial"}.jsonl`);
    if (missing) throw new Error(s().exportPartial(missing));
  };
  return (
    <FormDialog
      title={s().exportTitle(count)}
      submitLabel={s().export}
      cli={[command("dlq export", group, filterFlags(), !pendingOnly && "--include-resent")]}
      onSubmit={save}
      onClose={props.onClose}
    >
      <p>{s().exportText}</p>
      <Show when={written()}>
        <progress aria-label={s().export} max={count} value={written()} />
      </Show>
    </FormDialog>
  );
}
