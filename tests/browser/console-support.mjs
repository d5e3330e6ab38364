// Helpers for tests of the console's views.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { promisify } from "node:util";
import { binary, live, openPage } from "./support.mjs";

const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

/** Opens a server's console at a route such as `{ place: "groups", item: "billing" }`, and waits until it is connected. */
export async function openConsole(browser, server, route = {}, options = {}) {
  const opened = await openPage(browser, `${server.playground}&${new URLSearchParams(route)}`, options);
  await live(opened.page);
  return opened;
}

/** Goes to a route without reloading the page. Like the page's links, it stays on the demo cluster if that is shown. */
export function goTo(page, route) {
  return page.evaluate((route) => {
    const mode = new URLSearchParams(location.hash.slice(1)).get("mode");
    const staysOnDemo = mode && !["lab", "learn", "manual"].includes(route.place);
    location.assign(`#${new URLSearchParams({ ...route, ...(staysOnDemo && { mode: route.mode ?? mode }) })}`);
  }, route);
}

/** Returns the table row with this ID. */
export function row(page, id) {
  return page.locator(`tr[data-id=${JSON.stringify(id)}]`);
}

/** Submits the open dialog and waits until it closes. Fails with the dialog's error if it shows one. */
export async function submitDialog(page) {
  const dialog = page.getByRole("dialog");
  await dialog.getByTestId("submit").click();
  await page.waitForFunction(() => {
    const open = document.querySelector("[role=dialog]");
    return open === null || open.querySelector(".dialog-foot [role=alert]") !== null;
  });
  assert.deepEqual(await dialog.allInnerTexts(), []);
}

/** Asserts that axe finds no violation, and that the page does not scroll sideways. */
export async function assertAccessible(page, label) {
  // The dialog library hides and reveals the rest of the page one frame after a dialog opens or closes.
  await page.waitForFunction(
    () => document.getElementById("root").hasAttribute("aria-hidden") === (document.querySelector(".dialog") !== null),
  );
  // Contrast is measured on one frame, so transitions must have finished.
  await page.evaluate(() => {
    const finite = document.getAnimations().filter(({ effect }) => effect?.getTiming().iterations !== Infinity);
    return Promise.allSettled(finite.map(({ finished }) => finished));
  });
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(AXE);
  const problems = await page.evaluate(async () => {
    const { violations } = await globalThis.axe.run(document, { resultTypes: ["violations"] });
    const found = violations.map(
      ({ id, help, nodes }) => `${id}: ${help}: ${nodes.map(({ target }) => target).join(", ")}`,
    );
    const overflow = document.documentElement.scrollWidth - innerWidth;
    return overflow > 0 ? [...found, `the page is ${overflow} px wider than the viewport`] : found;
  });
  assert.deepEqual(problems, [], label);
}

/** Opens the Overview of the "server" or the "tab" cluster, and waits until it is connected. */
export async function chooseCluster(page, choice) {
  if (choice === "server") await page.getByTestId("open-server").click();
  else await goTo(page, { place: "overview", mode: "single" });
  await page.getByTestId(choice === "server" ? "server-menu" : "demo-bar").waitFor();
  await live(page);
}

/** Opens a topic's page and waits until it shows the tab. */
export async function openTopic(page, topic, tab = "messages") {
  await goTo(page, { place: "topics", topic, tab });
  await page.getByRole("heading", { level: 1, name: topic, exact: true }).waitFor();
  await page.locator(`[data-testid="tab-${tab}"][aria-current]`).waitFor();
}

/** Sends from the Send dialog and ends on the topic's page. Returns the ID of the last message. */
export async function sendInPage(page, { topic, body, tag = "", keys = "", count = 1 }) {
  await goTo(page, { place: "topics", action: "send" });
  const dialog = page.getByRole("dialog");
  for (const [name, value] of Object.entries({ topic, body, tag, keys, count })) {
    await dialog.getByTestId(`send-${name}`).fill(`${value}`);
  }
  await dialog.getByTestId("submit").click();
  await dialog.locator(".dialog-foot .notice").first().waitFor();
  assert.deepEqual(await dialog.getByTestId("error").allInnerTexts(), []);
  const id = await dialog.getByTestId("send-id").innerText();
  await dialog.getByTestId("send-close").click();
  await page.getByRole("heading", { level: 1, name: topic, exact: true }).waitFor();
  return id;
}

/** Returns the rows of the message list that contain this text. */
export function messageRow(page, text = "") {
  return page.getByTestId("message-list").locator("tbody tr").filter({ hasText: text });
}

/** Waits until the message list has finished reading, and returns its summary. */
export function listSummary(page) {
  return page.locator('[data-testid="list-status"]:not([data-state="running"])').innerText();
}

/** Searches one topic or all for a key or a message ID, and returns the summary, such as "1 message". */
export async function findInPage(page, key, topic = "") {
  await goTo(page, { place: "messages" });
  await page.getByTestId("list-status").waitFor({ state: "detached" });
  await page.getByTestId("search-topic").fill(topic);
  await page.getByTestId("search-key").fill(key);
  await page.getByTestId("search-submit").click();
  return listSummary(page);
}

/** Runs the CLI equivalent that `scope` shows in a shell, with `extra` after each command. Returns the output. */
export async function runShownCommands(scope, extra = "") {
  const lines = (await scope.getByTestId("cli").innerText()).split("\n").map((line) => `${line} ${extra}`);
  const script = ['skylark() { "$SKYLARK_PROGRAM" "$@" </dev/null; }', ...lines].join("\n");
  const env = { ...process.env, SKYLARK_PROGRAM: binary() };
  return (await promisify(execFile)("bash", ["-ec", script], { env })).stdout;
}
