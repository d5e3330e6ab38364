// The demo cluster, which runs in a worker of the page, and its storage view.

import assert from "node:assert/strict";
import { test } from "node:test";
import {
  assertAccessible,
  chooseCluster,
  goTo,
  messageRow,
  openConsole,
  openTopic,
  row,
  sendInPage,
  submitDialog,
} from "./console-support.mjs";
import { live, stage, startServer } from "./support.mjs";

const set = stage();
/** An archive also contains the topic that is named after the broker that exported it. */
const IMPORTED_TOPICS = 2;

/** Opens the demo cluster for the duration of the test `t`, which fails if the page logs an error. */
async function openDemo(t, server, options) {
  const opened = await openConsole(set.browser, server, {}, options);
  t.after(async () => {
    await opened.close();
    assert.deepEqual(opened.faults, []);
  });
  await chooseCluster(opened.page, "tab");
  return opened;
}

async function hasMessage(page, topic, body) {
  await openTopic(page, topic);
  await messageRow(page, body).first().waitFor();
}

/** Waits until the storage view shows these counts. */
async function stores(page, topics, messages) {
  await goTo(page, { place: "storage" });
  const hasText = new RegExp(`Topics\\s*${topics}\\s*Messages\\s*${messages}(?!\\d)`);
  await page.getByTestId("storage-facts").filter({ hasText }).waitFor();
}

test("the demo cluster works without a network or a server", async (t) => {
  const server = await startServer();
  const { page, context } = await openDemo(t, server);
  // Views load on demand, and this context has no service worker to cache them.
  await sendInPage(page, { topic: "alone", body: "online" });
  await hasMessage(page, "alone", "online");
  await context.setOffline(true);
  await server.stop();
  const requests = [];
  page.on("request", (request) => requests.push(request.url()));

  await sendInPage(page, { topic: "alone", body: "offline {n}", count: 200 });
  await messageRow(page, "offline").first().waitFor();
  await goTo(page, { place: "topics" });
  await row(page, "alone").locator('[data-column="messages"]').getByText("201").waitFor();
  assert.deepEqual(requests, []);
});

test("the demo cluster keeps its messages across a switch to the server, a reload and a second tab", async (t) => {
  const { page, context } = await openDemo(t, set.server);
  await sendInPage(page, { topic: "stays", body: "persisted" });
  await chooseCluster(page, "server");
  await goTo(page, { place: "topics" });
  await page.getByTestId("empty").waitFor();
  await chooseCluster(page, "tab");
  await hasMessage(page, "stays", "persisted");
  await page.reload();
  await messageRow(page, "persisted").waitFor();

  const second = await context.newPage();
  await second.goto(set.server.playground);
  await chooseCluster(second, "tab");
  await hasMessage(second, "stays", "persisted");
  await stores(second, 1, 1);
  await second.getByText("Another tab", { exact: true }).waitFor();

  await t.test("erasing and importing state their consequence, and apply to all tabs", async () => {
    await stores(page, 1, 1);
    await page.getByText("Storage used by this site").waitFor();
    await assertAccessible(page, "the storage view");
    const [download] = await Promise.all([page.waitForEvent("download"), page.getByTestId("export").click()]);
    await page.getByTestId("erase").click();
    assert.match(await page.getByRole("dialog").innerText(), /deletes the demo cluster's 1 message in 1 topic/);
    await submitDialog(page);
    await Promise.all([stores(page, 0, 0), stores(second, 0, 0)]);

    await page.getByTestId("import-file").setInputFiles(await download.path());
    assert.match(await page.getByRole("dialog").innerText(), /will replace the demo cluster's 0 messages/);
    await submitDialog(page);
    await stores(page, IMPORTED_TOPICS, 1);
    await hasMessage(page, "stays", "persisted");
    await second.close();
  });

  await t.test("an invalid archive changes nothing", async () => {
    await stores(page, IMPORTED_TOPICS, 1);
    const file = { name: "notes.txt", mimeType: "text/plain", buffer: Buffer.from("not an archive") };
    await page.getByTestId("import-file").setInputFiles(file);
    await page.getByTestId("submit").click();
    await page.getByRole("dialog").getByTestId("error").waitFor();
    await page.getByRole("button", { name: "Cancel" }).click();
    await hasMessage(page, "stays", "persisted");
  });

  await t.test("running in memory leaves the stored data alone, and leaving it needs confirmation", async () => {
    await stores(page, IMPORTED_TOPICS, 1);
    await page.getByRole("radio", { name: "Memory only" }).check();
    await stores(page, 0, 0);
    await sendInPage(page, { topic: "volatile", body: "{n}", count: 2 });
    await stores(page, 1, 2);
    await page.getByRole("radio", { name: "This browser" }).click();
    assert.match(await page.getByRole("dialog").innerText(), /loses the 2 messages in 1 topic/);
    await page.getByRole("button", { name: "Cancel" }).click();
    assert.ok(await page.getByRole("radio", { name: "Memory only" }).isChecked());
    await page.getByRole("radio", { name: "This browser" }).click();
    await submitDialog(page);
    await stores(page, IMPORTED_TOPICS, 1);
  });
});

test("the page reports that the browser cleared the demo cluster's data, and continues", async (t) => {
  const phone = { viewport: { width: 390, height: 844 }, hasTouch: true, isMobile: true };
  const { page, context } = await openDemo(t, set.server, phone);
  await sendInPage(page, { topic: "before", body: "{n}", count: 40 });
  await goTo(page, { place: "storage" });
  const devtools = await context.newCDPSession(page);
  await devtools.send("Storage.clearDataForOrigin", { origin: new URL(page.url()).origin, storageTypes: "indexeddb" });
  await page.getByTestId("tab-cleared").waitFor();
  await live(page);
  await stores(page, 0, 0);
  await assertAccessible(page, "the notice on a phone");
  await sendInPage(page, { topic: "after", body: "it continues" });
  await messageRow(page, "it continues").waitFor();
});
