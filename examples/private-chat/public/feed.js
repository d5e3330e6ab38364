// Shows a lite topic, which is a room or an inbox: its last messages, new ones, and older ones on request.

import { history } from "skylark-mq/history";
import { create, showError } from "./dom.js";

const PAGE_SIZE = 30;
const MAX_ENTRIES = 500;
const MAX_TEXT_LENGTH = 500;

/**
 * Resolves when the client closes. Rejects when `signal` aborts.
 *
 * @param {HTMLElement} container
 * @param {import("skylark-mq").Client} client
 * @param {{ topic: string } & Pick<import("skylark-mq").LiteReaderOptions, "lite" | "signal" | "trouble">} source
 * @param {(message: import("skylark-mq").Message) => void} [onMessage]
 */
export async function showFeed(container, client, { topic, lite, signal, trouble }, onMessage) {
  const list = create("ol", {});
  const older = create("button", { className: "plain", hidden: true, onclick: loadOlder }, "Load older messages");
  container.replaceChildren(list, older);
  /** @type {string | undefined} The cursor of the oldest message that was loaded. */
  let before;

  function trim() {
    while (list.childElementCount > MAX_ENTRIES) list.firstElementChild?.remove();
    if (list.childElementCount === MAX_ENTRIES) older.hidden = true;
  }

  async function loadOlder() {
    older.disabled = true;
    showError("");
    try {
      const { messages, more } = await history(client, topic, { lite, before, limit: PAGE_SIZE });
      list.prepend(...messages.map(render));
      before = messages[0]?.cursor ?? before;
      older.hidden = !more;
      trim();
    } catch (error) {
      showError(error);
    }
    older.disabled = false;
  }

  const gap = () => list.append(notice("Some messages may be missing."));
  const reader = client.consumer(topic, { lite, broadcast: true, from: { last: PAGE_SIZE }, signal, gap, trouble });
  for await (const message of reader) {
    if (before === undefined) {
      before = message.cursor;
      older.hidden = message.offset === 0n;
    }
    list.append(render(message));
    trim();
    onMessage?.(message);
  }
}

/** @param {import("skylark-mq").Message} message */
function render(message) {
  // The broker sets `subject` from the sender's token, so it can be trusted. The backend's messages have none.
  const { subject, storedAt } = message;
  let text;
  try {
    text = message.text().slice(0, MAX_TEXT_LENGTH);
  } catch {
    return notice("This message could not be read.");
  }
  if (subject === undefined) return notice(text);
  const time = storedAt.toLocaleTimeString(undefined, { timeStyle: "short" });
  return create("li", {}, create("b", {}, subject), create("time", {}, time), create("p", {}, text));
}

/** @param {string} text */
function notice(text) {
  return create("li", { className: "muted" }, create("p", {}, text));
}
