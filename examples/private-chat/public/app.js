// The page: signs in, connects to Skylark with the backend's tokens, shows the inbox and sends notifications.

import { connect, liteName, SkylarkError } from "skylark-mq";
import { forgetInbox, readInbox, TOPIC } from "./inbox.js";

const RETRY_MS = 2000;

/** Tells this browser's other tabs that the user has changed. */
const sessionChanges = new BroadcastChannel("session");
/** @type {import("skylark-mq").TokenClient | undefined} */
let client;

sessionChanges.onmessage = restart;
element("sign-out").onclick = () => changeSession("DELETE", "/session").catch(showError);
onSubmit("sign-in", async ({ user = "" }) => {
  await changeSession("POST", `/session?${new URLSearchParams({ user: user.trim() })}`);
  return "";
});
start().catch(showError);

async function start() {
  const { user, skylark } = await (await fetch("/session")).json();
  element(user === undefined ? "signed-out" : "signed-in").hidden = false;
  if (user === undefined) return forgetInbox();
  element("user").textContent = user;
  client = await connectWithRetries(skylark);
  showError("");
  showStatus();

  const producer = client.producer();
  onSubmit("compose", async ({ to = "", text = "" }) => {
    await producer.send({ topic: TOPIC, lite: await liteName(to.trim()), body: text });
    /** @type {HTMLInputElement} */ (document.querySelector("[name=text]")).value = "";
    return `Sent to ${to}.`;
  });
  await readInbox(client, (entries) => element("inbox").replaceChildren(...entries.map(render)));
}

/**
 * Only the first connection needs this loop. After it, the client reconnects by itself.
 *
 * @param {string} url
 */
async function connectWithRetries(url) {
  for (;;) {
    showStatus();
    try {
      return await connect(url, { token: fetchToken, on: showStatus });
    } catch (error) {
      if (!(error instanceof SkylarkError && error.retryable)) throw error;
      showError(error);
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
}

/** The client calls this function when it connects, and again before each token expires. */
async function fetchToken() {
  const response = await fetch("/token", { method: "POST" });
  // The session has ended, for example because the backend restarted.
  if (response.status === 401) restart();
  if (!response.ok) throw new Error((await response.text()) || `the backend responded with ${response.status}`);
  return response.text();
}

/**
 * @param {"POST" | "DELETE"} method
 * @param {string} url
 */
async function changeSession(method, url) {
  const response = await fetch(url, { method });
  if (!response.ok) throw new Error(await response.text());
  sessionChanges.postMessage("changed");
  restart();
}

/** Stops receiving, and loads the page for the current session. */
function restart() {
  void client?.close({ timeout: 0 });
  location.reload();
}

function showStatus() {
  const isLive = client?.state === "connected";
  element("status").textContent = isLive ? "Live" : client === undefined ? "Connecting" : "Reconnecting";
  element("status").classList.toggle("live", isLive);
}

/** @param {unknown} error */
function showError(error) {
  element("error").textContent = messageOf(error);
}

/** @param {import("./inbox.js").Entry} entry */
function render(entry) {
  if ("notice" in entry) return create("li", { className: "notice", textContent: entry.notice });
  const time = new Date(entry.at).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" });
  const item = create("li", {});
  // `textContent` never interprets a message as HTML.
  item.append(
    create("b", { textContent: entry.from }),
    create("time", { textContent: time }),
    create("p", { textContent: entry.text }),
  );
  return item;
}

/**
 * Enables a form, and shows the result or the error of `action` in its `output` element.
 *
 * @param {string} id
 * @param {(fields: Record<string, string>) => Promise<string>} action
 */
function onSubmit(id, action) {
  const form = /** @type {HTMLFormElement} */ (element(id));
  const button = /** @type {HTMLButtonElement} */ (form.querySelector("button"));
  const output = /** @type {HTMLOutputElement} */ (form.querySelector("output"));
  button.disabled = false;
  form.onsubmit = async (event) => {
    event.preventDefault();
    const fields = Object.fromEntries([...form.querySelectorAll("input")].map(({ name, value }) => [name, value]));
    button.disabled = true;
    output.value = "";
    output.value = await action(fields).catch(messageOf);
    button.disabled = false;
  };
}

/** @param {unknown} error */
function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}

/**
 * @param {string} tag
 * @param {{ className?: string, textContent?: string }} properties
 */
function create(tag, properties) {
  return Object.assign(document.createElement(tag), properties);
}

/** @param {string} id */
function element(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}
