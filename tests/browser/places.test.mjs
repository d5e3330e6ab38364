// A server's console and the playground are two places, and the URL says which cluster a view shows.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, goTo, openConsole, row } from "./console-support.mjs";
import { connectHere, live, stage } from "./support.mjs";

const set = stage();
const fragment = (page) => new URL(page.url()).hash;

async function open(t, route, options) {
  const opened = await openConsole(set.browser, set.server, route, options);
  t.after(async () => {
    await opened.close();
    assert.deepEqual(opened.faults, []);
  });
  return opened;
}

test("Back, a reload and a link show the cluster that they showed before", async (t) => {
  const { page, context } = await open(t, {});
  const byId = (id) => page.getByTestId(id);
  await page.locator("main").getByTestId("open-playground").waitFor();
  const client = await connectHere(set.server);
  t.after(() => client.close());
  await client.admin.createTopic("real-orders");
  const showsServer = async (page) => {
    await row(page, "real-orders").waitFor();
    assert.equal(await page.getByTestId("demo-bar").count(), 0);
  };
  const showsDemo = async (page) => {
    await page.getByTestId("demo-bar").waitFor();
    await page.getByTestId("empty").waitFor();
    assert.equal(await page.title(), "Topics · Demo cluster · Skylark");
  };
  await byId("place-topics").click();
  await showsServer(page);
  assert.equal(await byId("open-playground").count(), 1);

  await goTo(page, { place: "editor", example: "order", mode: "single" });
  await byId("run").waitFor();
  await page.goBack();
  await showsServer(page);
  await page.goForward();
  await byId("entry-manual").click();
  await byId("entry-editor").click();
  assert.equal(fragment(page), "#place=editor&example=order&mode=single");
  await byId("demo-bar").getByTestId("place-topics").click();
  await showsDemo(page);
  assert.equal(fragment(page), "#place=topics&mode=single");
  await page.reload();
  await showsDemo(page);

  const second = await context.newPage();
  await second.goto(page.url());
  await showsDemo(second);
  await second.goto("about:blank");
  await second.goto(`${set.server.playground}&place=topics`);
  await showsServer(second);

  await byId("open-server").click();
  await byId("place-topics").click();
  await showsServer(page);

  await goTo(page, { place: "topics", mode: "rafts" });
  await byId("error").getByText("unknown deployment").waitFor();
  await showsDemo(page);
});

test("Build fits on one screen, and a second tab asks before it stops the first tab's nodes", async (t) => {
  const { page, context } = await open(t, { place: "editor" }, { viewport: { width: 1400, height: 900 } });
  await page.locator('[data-role="leader"]').waitFor();
  assert.equal(fragment(page), "#place=editor&mode=raft");
  assert.equal(await page.evaluate(() => document.documentElement.scrollHeight), 900);

  const second = await context.newPage();
  await second.goto(page.url().replace("editor", "topics"));
  await second.getByTestId("take-over").waitFor();
  await assertAccessible(second);
  assert.equal(await page.locator('[data-action="start"]').count(), 0);
  await second.getByTestId("take-over").click();
  await live(second);
  await page.getByText("because another tab opened it").waitFor();
  await second.reload();
  await live(second);
});

test("Kill and Start apply to the single master in every tab", async (t) => {
  const { page, context } = await open(t, { place: "map", mode: "single" });
  const second = await context.newPage();
  await second.goto(page.url());
  await live(second);
  const button = (page, action) => page.locator(`[data-action="${action}"]`).first();
  await button(second, "kill").click();
  await Promise.all([page, second].map((page) => page.getByText("No NameServer is running").waitFor()));
  await button(page, "start").click();
  await Promise.all([live(page), live(second)]);
});
