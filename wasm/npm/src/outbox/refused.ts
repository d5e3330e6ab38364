// Keeps the messages that a broker has refused, until the application discards them. They have a store of their own, so
// the sender never sees them, and they delay no other message.

import { errorFrom, type Failure, failureOf, type SkylarkError } from "../errors.js";
import { LITE_TOPIC } from "../lite-name.js";
import { unpack } from "../message.js";
import { type Letter, ZLIB } from "../producer.js";
import type { OutgoingMessage, RefusedMessage } from "../types.js";
import type { OutboxRecord, OutboxStore } from "./store.js";

/** This is a stored format. */
interface RefusedRecord extends OutboxRecord {
  readonly failure: Failure;
}

/** Durably saves a refused message. The outbox counts it toward its limit, so this store needs none. */
export async function keepRefused(
  store: OutboxStore,
  record: OutboxRecord,
  error: SkylarkError,
): Promise<RefusedMessage> {
  const refused: RefusedRecord = { ...record, failure: failureOf(error) };
  const [id] = await store.append([refused], { max: Number.MAX_SAFE_INTEGER, durable: true });
  if (id === undefined) throw new Error("the refused message was not saved");
  return toRefusedMessage(id, refused);
}

export async function listRefused(store: OutboxStore): Promise<RefusedMessage[]> {
  const messages: RefusedMessage[] = [];
  for (const { id } of await store.list(0, Number.MAX_SAFE_INTEGER)) {
    // Another tab may have discarded the message meanwhile.
    const record = await store.get(id);
    if (record !== undefined) messages.push(await toRefusedMessage(id, record as RefusedRecord));
  }
  return messages;
}

async function toRefusedMessage(id: number, { letter, failure }: RefusedRecord): Promise<RefusedMessage> {
  return { id, message: await messageOf(letter), error: errorFrom(failure) };
}

/** Reconstructs the message that the application passed to `send`. */
async function messageOf({ head, body: sent }: Letter): Promise<OutgoingMessage> {
  const properties = unpack(head.properties ?? "");
  const own = Object.entries(properties).filter(([name]) => !name.startsWith("\u0003") && name !== LITE_TOPIC);
  const inflated = (): ReadableStream =>
    new Blob([sent.slice()]).stream().pipeThrough(new DecompressionStream("deflate"));
  const body = properties[ZLIB] === undefined ? sent : new Uint8Array(await new Response(inflated()).arrayBuffer());
  const { topic, tag, keys } = head;
  const lite = properties[LITE_TOPIC];
  return { topic, ...(lite && { lite }), body, tag, keys: keys?.split(" "), properties: Object.fromEntries(own) };
}
