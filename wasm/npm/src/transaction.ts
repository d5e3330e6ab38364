// Transactions: the message is stored first, and consumers receive it once the program's own work has succeeded.
//
// A broker that does not hear how a transaction ended asks. What this client knows it answers by itself; for what happened before it
// started, it asks the program's `check`.

import type { WasmClient } from "./client.js";
import { ConnectionError, RefusedError, SkylarkError, TimeoutError } from "./errors.js";
import type { Message, SendResult } from "./types.js";

/** The delays before the retries of a commit that did not reach a writable broker, in ms. */
const COMMIT_BACKOFF_MS = [250, 500, 1_000, 2_000, 4_000];

/** Sends the message with `send`, does the work, and tells the broker how it ended. */
export async function transact<T>(
  client: WasmClient, group: string, send: () => Promise<SendResult>, work: (sent: SendResult) => T | Promise<T>,
): Promise<T> {
  const sent = await send();
  const id = sent.messageId;
  const rollBack = async (): Promise<void> => {
    client.transactions.set(id, false);
    try {
      await tell(client, group, sent, false, false);
      client.transactions.delete(id);
    } catch (error) {
      // Unless the transaction is already resolved, the broker sends a check, which `transactions` answers.
      if (isAlreadyResolved(error)) client.transactions.delete(id);
    }
  };
  client.transactions.set(id, undefined);
  let result: T;
  try {
    result = await work(sent);
  } catch (error) {
    await rollBack();
    throw error;
  }
  await commitTransaction(client, group, sent);
  return result;
}

/** Commits a transaction whose work has succeeded. Rejects unless the broker confirms the commit. */
async function commitTransaction(client: WasmClient, group: string, sent: SendResult): Promise<void> {
  const id = sent.messageId;
  client.transactions.set(id, true);
  for (let attempt = 0; ; attempt++) {
    try {
      await tell(client, group, sent, true, false);
      client.transactions.delete(id);
      return;
    } catch (cause) {
      const backoff = COMMIT_BACKOFF_MS[attempt];
      if (backoff !== undefined && isTransient(cause)) {
        await new Promise((resolve) => setTimeout(resolve, backoff));
        continue;
      }
      if (isAlreadyResolved(cause)) client.transactions.delete(id);
      // After a retry, the transaction may have been resolved by this client's own earlier attempt.
      throw commitError(id, isAlreadyResolved(cause) && attempt === 0, cause);
    }
  }
}

function commitError(id: string, isLate: boolean, cause: unknown): SkylarkError {
  const reason = isLate
    ? "the broker had already resolved or abandoned it, and delivers the message only if a check returned true; " +
      "return undefined from check while a transaction may be running"
    : `the broker did not confirm the commit (${cause instanceof Error ? cause.message : String(cause)}); ` +
      "keep a producer of the group running with a check function, so that the broker can resolve it";
  const message = `cannot commit transaction ${id}, although its work succeeded: ${reason}`;
  return new SkylarkError(message, -1, isLate ? "COMMIT_TOO_LATE" : "COMMIT_UNCONFIRMED", false, { cause });
}

/** Returns true if a later attempt to end the transaction may succeed. */
function isTransient(error: unknown): boolean {
  if (error instanceof ConnectionError || error instanceof TimeoutError) return true;
  return error instanceof SkylarkError && error.retryable && !isAlreadyResolved(error);
}

/** Returns true if the broker has no open transaction for the message. It has no dedicated response code for this. */
function isAlreadyResolved(error: unknown): boolean {
  return error instanceof RefusedError && error.codeName === "SYSTEM_ERROR";
}

/** A broker asks how a transaction ended. */
export async function tellEnd(client: WasmClient, message: Message): Promise<void> {
  const { messageId } = message;
  const group = message.properties["PGROUP"] ?? "";
  const known = client.transactions.has(messageId);
  try {
    const commit = known ? client.transactions.get(messageId) : await client.checks.get(group)?.(message);
    await tell(client, group, message, commit, true);
    if (commit !== undefined) client.transactions.delete(messageId);
  } catch (error) {
    if (isAlreadyResolved(error)) return void client.transactions.delete(messageId);
    // It asks again.
    console.error(`cannot answer the transaction check for message ${messageId}:`, error);
  }
}

async function tell(
  client: WasmClient, group: string, message: Pick<Message, "queue" | "offset" | "offsetMessageId" | "messageId">, commit: boolean | undefined,
  checked: boolean,
): Promise<void> {
  const { queue, offset, offsetMessageId, messageId: key } = message;
  await client.ask({ op: "endTransaction", group, broker: queue.broker, offset: Number(offset), offsetMessageId, key, commit, checked });
}
