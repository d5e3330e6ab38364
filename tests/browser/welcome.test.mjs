// The welcome screen, which a page without a Skylark server opens on.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { assertAccessible } from "./console-support.mjs";
import { labOf } from "./lab-support.mjs";
import { serveSite } from "./site-support.mjs";
import { launch, openPage, root } from "./support.mjs";

let browser;
before(async () => {
  browser = await launch();
});
after(() => browser?.close());

/** Opens the site on a static host. The host sends the second half of lab.wasm once `released` resolves. */
async function openSite(t, released = Promise.resolve()) {
  const files = [];
  const send = async (response, bytes, file) => {
    files.push(file);
    response.setHeader("content-length", bytes.length);
    const half = file.endsWith("lab.wasm") ? bytes.length >> 1 : 0;
    response.write(bytes.subarray(0, half));
    if (half > 0) await released;
    response.end(bytes.subarray(half));
  };
  const host = await serveSite({ send });
  const { page, faults, close } = await openPage(browser, host.url);
  t.after(async () => {
    await close();
    host.close();

    assert.deepEqual(faults, []);
  });
  return { page, files, report: page.getByTestId("welcome-report"), ...labOf(page) };
}

test("the text and the buttons work while the simulator downloads", async (t) => {
  let release;
  const { page, report, files } = await openSite(t, new Promise((resolve) => (release = resolve)));
  await page.getByText("Skylark is a message broker").waitFor();
  await page.waitForFunction(() => Math.round(100 * document.querySelector(".lab-loading progress")?.position) === 50);

  await page.getByTestId("welcome-install").click();
  const commands = (await page.getByTestId("install").locator("pre").allTextContents()).flatMap((text) =>
    text.split("\n"),
  );
  const docs = ["README.md", "docs/start/install.md"].map((file) => readFileSync(join(root, file), "utf8")).join("\n");
  assert.ok(commands.includes("cargo xtask install"));
  assert.deepEqual(
    commands.filter((command) => !docs.includes(command)),
    [],
  );
  await page.keyboard.press("Escape");

  await page.getByTestId("welcome-diagram").waitFor();
  assert.equal(files.filter((file) => file.endsWith(".wasm")).length, 1, "other modules compete with the simulator");
  await page.getByTestId("welcome-kill").click();
  release();
  await report.getByText(/became leader in term 2/).waitFor();
});

test("killing the leader repeatedly elects a new one each time and loses nothing", async (t) => {
  const { page, report, leader, count, waitForMore, act, node } = await openSite(t);
  await waitForMore("acked", 10);
  for (const term of [2, 3]) {
    await page.getByTestId("welcome-kill").dblclick();
    await report
      .getByText(
        new RegExp(
          `became leader in term ${term}, [\\d.]+ s after the kill\\. None of the \\d+ acknowledged messages was lost`,
        ),
      )
      .waitFor();
    await leader.filter({ hasText: (await report.innerText()).split(" ")[0] }).waitFor();
    assert.equal(await page.locator('[data-health="down"]').count(), 1);
    await waitForMore("acked", 5);
  }
  assert.equal(await count("lost"), 0);
  await assertAccessible(page);

  await page.getByTestId("welcome-restart").click();
  await page.getByTestId("lab-quorum").getByText("Quorum: 3 of 3").waitFor();
  assert.equal(await page.evaluate(() => document.activeElement.dataset.testid), "welcome-kill");

  for (const id of [1, 5]) await act(id, "kill");
  await report.getByText("The group has no quorum").waitFor();
  await page.getByTestId("welcome-kill").click();
  await node(5).and(page.locator('[data-health="up"]')).waitFor();
  await page.getByTestId("lab-quorum").getByText("Quorum: 3 of 3").waitFor();
});

test("the first page explains the four roles before any Raft term, and lists the lessons", async (t) => {
  const { page } = await openSite(t);
  await page.getByTestId("lesson-storage").waitFor();
  const text = await page.locator("main").innerText();
  const beforeRaft = text.slice(0, text.search(/raft|leader|follower|quorum/i));
  assert.match(beforeRaft, /Producer\n.*Broker\n.*Consumer\n.*NameServer\n/s);
  assert.deepEqual(await page.locator("header nav a").allInnerTexts(), ["Learn", "Build", "Manual"]);
});

test("the manual opens from the first screen, and its links lead to pages and sections", async (t) => {
  const { page } = await openSite(t);
  await page.getByTestId("entry-manual").click();
  await page.locator('.manual a[href$="grow"]').click();
  await page.getByRole("heading", { name: "Grow a cluster" }).waitFor();
  await assertAccessible(page);
  await page.getByRole("link", { name: "moves its keys" }).first().click();
  await page.waitForFunction(
    () => document.getElementById("manual-moving-keys")?.getBoundingClientRect().top < innerHeight,
  );
});
