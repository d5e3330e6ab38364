// Reads a user's lite topic. Each device saves its own position, so it receives what arrived while it was away.

/** @typedef {{ from: string, text: string, at: number } | { notice: string }} Entry */

export const TOPIC = "inbox";
const STORAGE_KEY = "inbox";
const MAX_ENTRIES = 100;
const MAX_TEXT_LENGTH = 500;

/**
 * Calls `show` with the saved entries, newest first, and again after each new one. Resolves when the client closes.
 *
 * @param {import("skylark-mq").TokenClient} client
 * @param {(entries: readonly Entry[]) => void} show
 */
export async function readInbox(client, show) {
  const { subject } = client;
  const stored = JSON.parse(localStorage.getItem(STORAGE_KEY) ?? "null");
  /** @type {{ next?: string, entries: Entry[] }} */
  const saved = stored?.subject === subject ? stored : { entries: [] };
  let { entries } = saved;
  show(entries);

  /** @type {(entry: Entry, next: string | bigint) => void} */
  const add = (entry, next) => {
    entries = [entry, ...entries].slice(0, MAX_ENTRIES);
    // One write saves both, so a reload neither skips nor repeats an entry.
    localStorage.setItem(STORAGE_KEY, JSON.stringify({ subject, next: String(next), entries }));
    show(entries);
  };

  const inbox = client.consumer(TOPIC, {
    lite: subject,
    broadcast: true,
    from: saved.next ?? "first",
    gap({ queue, from, to }) {
      if (to > from) return add({ notice: "Some notifications expired before this device received them." }, to);
      // The whole inbox has expired. The server no longer knows whether this device had read all of it.
      if (to === 0n) return add({ notice: "Notifications may have expired before this device received them." }, to);
      // The server has lost or replaced its data.
      entries = [];
      add({ notice: "The inbox was reset on the server." }, 0n);
      inbox.seek(queue, "first");
    },
  });
  for await (const message of inbox) add(entryOf(message), message.cursor);
}

/** Removes the last user's messages from this device. */
export function forgetInbox() {
  localStorage.removeItem(STORAGE_KEY);
}

/**
 * @param {import("skylark-mq").Message} message
 * @returns {Entry}
 */
function entryOf(message) {
  // The broker sets `subject` from the sender's token, so it can be trusted. The body can be anything.
  const from = message.subject ?? "System";
  try {
    return { from, text: message.text().slice(0, MAX_TEXT_LENGTH), at: message.storedAt.getTime() };
  } catch {
    return { notice: `A notification from ${from} could not be read.` };
  }
}
