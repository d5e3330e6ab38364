// The page: signs in, connects to Skylark with the backend's tokens, and shows the rooms and the inbox.

import { connect, liteName } from "skylark-mq";
import { element, onSubmit, showError } from "./dom.js";
import { showFeed } from "./feed.js";
import { fetchToken, request, retry } from "./requests.js";
import { showRooms } from "./rooms.js";

/** A send waits this long for a server that is restarting. */
const TIMEOUT_MS = 15_000;

/** Tells this browser's other tabs that the user has changed. */
const sessionChanges = new BroadcastChannel("session");
/** @type {import("skylark-mq").TokenClient | undefined} */
let client;

sessionChanges.onmessage = restart;
element("sign-out").onclick = () => changeSession("DELETE").catch(showError);
onSubmit("sign-in", (fields) => changeSession("POST", fields));
start().catch(showError);

async function start() {
  const { user, skylark } = await retry(async () => (await request("GET", "/session")).json());
  element(user === undefined ? "signed-out" : "signed-in").hidden = false;
  if (user === undefined) return;
  element("user").textContent = user;
  showStatus();
  client = await connect(skylark, { token: fetchToken, wait: true, timeout: TIMEOUT_MS, on: showStatus });
  showStatus();

  const producer = client.producer();
  onSubmit("direct", async ({ to = "", text = "" }) => {
    await producer.send({ topic: "inbox", lite: await liteName(to.trim()), body: text });
    return `Sent to ${to}.`;
  });
  const reloadRooms = showRooms(client, user);
  await showFeed(element("inbox"), client, { topic: "inbox", lite: client.subject }, ({ subject }) => {
    // A message without a subject is the backend's notice that a room has changed.
    if (subject === undefined) void reloadRooms();
  });
}

/**
 * @param {"POST" | "DELETE"} method
 * @param {Record<string, string>} [fields]
 */
async function changeSession(method, fields) {
  await request(method, "/session", fields);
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
