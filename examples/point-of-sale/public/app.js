// The page: the menu, the current order, today's orders and the state of the bridge.

import { PRODUCTS } from "./catalog.mjs";
import { openRegister, REGISTER, totalOf } from "./register.js";

const MAX_ORDERS = 5;
const STATE_LABELS = {
  synced: "Connected",
  copying: "Connected",
  connecting: "Connecting",
  offline: "Offline",
  paused: "Paused",
  conflict: "Duplicate register",
  stopped: "Stopped",
};
const money = new Intl.NumberFormat("en-US", { style: "currency", currency: "USD" });
/** @type {Record<string, number>} The broker deletes old price updates, so the page saves the current prices. */
const prices = JSON.parse(localStorage.getItem("prices") ?? "{}");
/** @type {Map<string, number>} The quantity of each product in the current order. */
const cart = new Map();
const placeButton = /** @type {HTMLButtonElement} */ (element("place"));
/** @type {Awaited<ReturnType<typeof openRegister>> | undefined} Undefined at startup and while an order is saved. */
let placeOrder;

element("register").textContent = REGISTER;
element("products").append(...PRODUCTS.map(renderProduct));
placeButton.onclick = checkOut;
showPrices();
prepareForOffline().catch(showError);
openRegister({ onEvent, onOrder, onPrice, onError: showError }).then((place) => {
  placeOrder = place;
  showCart();
}, showError);

async function prepareForOffline() {
  // Without this, the browser may delete unsent orders when its disk is almost full.
  void navigator.storage.persist();
  await navigator.serviceWorker.register("offline.js");
  await navigator.serviceWorker.ready;
  element("offline-ready").hidden = false;
}

async function checkOut() {
  const [place, items] = [placeOrder, cartItems()];
  if (place === undefined) return;
  placeOrder = undefined;
  cart.clear();
  showCart();
  try {
    const { id, cents } = await place(items);
    element("receipt").textContent = `Saved order ${id} for ${format(cents)}.`;
    showError("");
  } catch (error) {
    for (const { product, quantity } of items) changeQuantity(product, quantity);
    showError(error);
  }
  placeOrder = place;
  showCart();
}

/** @param {import("skylark-mq/tab").TabEvent} event */
function onEvent(event) {
  if (event.kind === "bridge" && event.status !== undefined) showBridge(event.status);
  if (event.kind === "cleared") showError("The browser deleted this register's data. Reload the page.");
}

/** @param {import("./register.js").Order} order */
function onOrder({ at, items, cents }) {
  const time = new Date(at).toLocaleTimeString("en-US", { timeStyle: "short" });
  const summary = items.map(({ product, quantity }) => `${quantity}\u00a0×\u00a0${nameOf(product)}`).join(", ");
  const orders = element("orders");
  orders.prepend(
    create("li", "", create("time", "muted", time), create("span", "grow", summary), create("b", "", format(cents))),
  );
  orders.children[MAX_ORDERS]?.remove();
}

/**
 * @param {string} product
 * @param {number} cents
 */
function onPrice(product, cents) {
  if (!PRODUCTS.some(({ id }) => id === product)) return;
  prices[product] = cents;
  localStorage.setItem("prices", JSON.stringify(prices));
  element("price-news").textContent = `Latest price update: ${nameOf(product)} costs ${format(cents)}.`;
  showPrices();
}

/** @param {import("skylark-mq/tab").BridgeStatus} status */
function showBridge({ topics }) {
  const orders = topics.find(({ direction }) => direction === "out");
  if (orders === undefined) return;
  const { state, lag } = orders;
  setText("state", STATE_LABELS[state]);
  const count = lag === 1 ? "1 order" : `${lag || "No"} orders`;
  setText("backlog", lag === undefined ? "" : `${count} waiting`);
  element("sync").classList.toggle("connected", isUp(orders));
  // An error can outlast its cause, so show it only while the topic is down.
  setText("bridge-error", topics.find((topic) => !isUp(topic))?.error ?? "");
  const rows = topics.map(({ source, direction, state, lag }) => {
    const cells = [`${source} (${direction})`, state, String(lag ?? "unknown")];
    return create("tr", "", ...cells.map((text) => create("td", "", text)));
  });
  element("topics").replaceChildren(...rows);
}

/** @param {import("skylark-mq/tab").BridgedTopic} topic */
function isUp({ state }) {
  return state === "synced" || state === "copying";
}

/** @param {{ id: string, name: string }} product */
function renderProduct({ id, name }) {
  const button = create("button", "", name, Object.assign(create("span", ""), { id: `price-${id}` }));
  button.onclick = () => changeQuantity(id, 1);
  return button;
}

function showPrices() {
  for (const { id } of PRODUCTS) setText(`price-${id}`, format(priceOf(id)));
  showCart();
}

function showCart() {
  const items = cartItems();
  element("cart").replaceChildren(...items.map(renderItem));
  placeButton.textContent = items.length === 0 ? "Place order" : `Place order · ${format(totalOf(items))}`;
  placeButton.disabled = items.length === 0 || placeOrder === undefined;
}

/** @param {import("./register.js").Item} item */
function renderItem({ product, quantity, cents }) {
  const remove = Object.assign(create("button", "", "−"), { id: `remove-${product}` });
  remove.ariaLabel = `Remove one ${nameOf(product)}`;
  remove.onclick = () => {
    changeQuantity(product, -1);
    // The list was replaced, so move the focus to the new button, or else to the product.
    (element(remove.id) ?? element(`price-${product}`).parentElement).focus();
  };
  return create("li", "", create("span", "grow", `${quantity} × ${nameOf(product)}`), format(quantity * cents), remove);
}

/**
 * @param {string} product
 * @param {number} change
 */
function changeQuantity(product, change) {
  const quantity = (cart.get(product) ?? 0) + change;
  if (quantity > 0) cart.set(product, quantity);
  else cart.delete(product);
  showCart();
}

function cartItems() {
  return [...cart].map(([product, quantity]) => ({ product, quantity, cents: priceOf(product) }));
}

/** @param {string} product */
function priceOf(product) {
  return prices[product] ?? PRODUCTS.find(({ id }) => id === product)?.cents ?? 0;
}

/** @param {string} product */
function nameOf(product) {
  return PRODUCTS.find(({ id }) => id === product)?.name ?? product;
}

/** @param {number} cents */
function format(cents) {
  return money.format(cents / 100);
}

/** @param {unknown} error */
function showError(error) {
  setText("error", error instanceof Error ? error.message : String(error));
}

/**
 * Leaves unchanged text alone, so that screen readers do not repeat it.
 *
 * @param {string} id
 * @param {string} text
 */
function setText(id, text) {
  if (element(id).textContent !== text) element(id).textContent = text;
}

/**
 * Creates an element. Strings become text, never HTML.
 *
 * @param {string} tag
 * @param {string} className
 * @param {(Node | string)[]} children
 */
function create(tag, className, ...children) {
  const created = Object.assign(document.createElement(tag), { className });
  created.append(...children);
  return created;
}

/** @param {string} id */
function element(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}
