// The user's rooms. The URL's fragment selects the open room.

import { create, element, onSubmit, showError } from "./dom.js";
import { showFeed } from "./feed.js";
import { request, retry } from "./requests.js";

/** @typedef {import("../rooms.mjs").Room} Room */

/**
 * Shows the rooms, and returns a function that reloads them.
 *
 * @param {import("skylark-mq").TokenClient} client
 * @param {string} user
 */
export function showRooms(client, user) {
  /** @type {Room[]} */
  let rooms = [];
  let openId = "";
  let reading = new AbortController();
  let isLoading = false;
  let isStale = false;

  async function reload() {
    isStale = true;
    if (isLoading) return;
    isLoading = true;
    while (isStale) {
      isStale = false;
      await retry(load).catch(showError);
    }
    isLoading = false;
  }

  async function load() {
    const current = await (await request("GET", "/rooms")).json();
    // The page can read a new room only after the server has a token that grants it.
    await client.refreshToken();
    rooms = current;
    render();
  }

  function render() {
    const room =
      rooms.find(({ id }) => `#${id}` === location.hash) ?? rooms.find(({ id }) => id === openId) ?? rooms[0];
    const links = rooms.map(({ id, name }) => create("a", { href: `#${id}`, ariaCurrent: `${id === room?.id}` }, name));
    element("rooms").replaceChildren(...links);
    element("no-room").hidden = room !== undefined;
    element("room").hidden = room === undefined;
    element("invite").hidden = room?.owner !== user;
    element("room-name").textContent = room?.name ?? "";
    element("members").replaceChildren(...(room?.members.map((member) => renderMember(room, member)) ?? []));
    if (room?.id !== openId) open(room?.id ?? "");
  }

  /** @param {string} id */
  function open(id) {
    openId = id;
    reading.abort();
    reading = new AbortController();
    // A draft must not go to another room.
    /** @type {HTMLFormElement} */ (element("post")).reset();
    if (id === "") return element("messages").replaceChildren();
    const { signal } = reading;
    /** @param {import("skylark-mq").SkylarkError | undefined} error */
    const trouble = (error) => {
      // The user was probably removed, and the backend's notice may not have arrived.
      if (error?.codeName === "NO_PERMISSION") void reload();
    };
    const feed = showFeed(element("messages"), client, { topic: "rooms", lite: id, signal, trouble });
    feed.catch((error) => signal.aborted || showError(error));
  }

  /**
   * @param {Room} room
   * @param {string} member
   */
  function renderMember({ id, owner }, member) {
    if (owner !== user || member === user) return create("li", {}, member);
    const onclick = () =>
      request("DELETE", "/members", { room: id, user: member }).then(() => showError(""), showError);
    return create("li", {}, member, create("button", { ariaLabel: `Remove ${member}`, onclick }, "×"));
  }

  onSubmit("create", async (fields) => {
    location.hash = await (await request("POST", "/rooms", fields)).text();
  });
  onSubmit("invite", (fields) => request("POST", "/members", { ...fields, room: openId }));
  onSubmit("post", ({ text = "" }) => client.producer().send({ topic: "rooms", lite: openId, body: text }));
  addEventListener("hashchange", render);
  void reload();
  return reload;
}
