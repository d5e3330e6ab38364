// The playground's manual, on a server, whose content security policy applies.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { assertAccessible, goTo } from "./console-support.mjs";
import { editorOf } from "./editor-support.mjs";
import { expectText } from "./groups-support.mjs";
import { openPage, root, stage, waitFor } from "./support.mjs";

const set = stage();

async function openManual(t, item, options) {
  const url = `http://${set.server.namesrv}/#place=manual&item=${item}`;
  const { page, faults, close } = await openPage(set.browser, url, options);
  t.after(close);
  await page.locator(".manual h1").waitFor();
  return { page, faults };
}

const sectionIsShown = (page, id) =>
  page.waitForFunction((id) => {
    const top = document.getElementById(id)?.getBoundingClientRect().top;
    return scrollY > 0 && top > 0 && top < innerHeight;
  }, id);

test("a reader searches, follows the outline and the contents, and copies code", async (t) => {
  const { page, faults } = await openManual(t, "docs/start/install", { permissions: ["clipboard-read"] });
  const loaded = await page.evaluate(() => performance.getEntriesByType("resource").map(({ name }) => name));
  assert.equal(loaded.filter((name) => name.includes("manual-page-")).length, 2, "only the page and the contents load");

  await page.keyboard.press("/");
  await page.getByTestId("search-text").fill("zzzz");
  await page.getByText("Nothing matches").waitFor();
  await assertAccessible(page, "no results");
  await page.getByTestId("search-text").fill("retention");
  await expectText(page.getByRole("option").first(), /^Retention/);
  await expectText(page.getByRole("option").locator("mark"), /retention/i);
  await assertAccessible(page, "results");
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { level: 1, name: "Retention" }).waitFor();
  await expectText(page.getByTestId("manual-contents").locator("[aria-current]"), /^Retention/);
  assert.deepEqual(page.workers(), [], "the search starts no cluster");

  const heading = page.locator(".manual h2").nth(1);
  const link = page.getByTestId("manual-outline").getByRole("link", { name: await heading.innerText(), exact: true });
  await link.click();
  await sectionIsShown(page, await heading.getAttribute("id"));
  await link.and(page.locator("[aria-current]")).waitFor();

  const copy = async (block) => {
    await block.getByTestId("copy").click();
    await block.getByRole("button", { name: "Copied" }).waitFor();
    return page.evaluate(() => navigator.clipboard.readText());
  };
  const block = page.locator(".manual-code", { has: page.locator(".code-name"), hasNotText: "$ " }).first();
  assert.equal(await copy(block), await block.locator("pre").textContent());
  await assertAccessible(page, "page");

  await goTo(page, { place: "manual", item: "docs/operate/retention", section: "unknown" });
  await page.waitForFunction(() => scrollY === 0);
  await page.locator("a[rel=next]").click();
  await page.getByRole("heading", { level: 1, name: "Retention" }).waitFor({ state: "detached" });
  await goTo(page, { place: "manual", item: "docs/operate/security", section: "browser-access" });
  await sectionIsShown(page, "manual-browser-access");
  await goTo(page, { place: "manual", item: "docs/start/getting-started" });
  const session = page.locator(".manual-code", { hasText: "$ skylark up --dir" }).first();
  assert.match(await copy(session), /^skylark up --dir \S+$/, "only the commands of a shell session are copied");
  await goTo(page, { place: "manual", item: "constructor" });
  await page.getByText("The manual has no such page").waitFor();
  assert.deepEqual(faults, []);
});

test("every example that the manual offers to the editor runs without an error", async (t) => {
  const { page, faults } = await openManual(t, "docs/README");
  const files = [
    ...readdirSync(root),
    ...readdirSync(join(root, "docs"), { recursive: true }).map((it) => `docs/${it}`),
  ];
  const examples = [];
  for (const file of files.filter((name) => name.endsWith(".md"))) {
    if (!/^import .*"skylark-mq/m.test(readFileSync(join(root, file), "utf8"))) continue;
    const previous = await page.locator(".manual").elementHandle();
    await goTo(page, { place: "manual", item: file.slice(0, -3) });
    await previous.waitForElementState("hidden");
    for (const block of await page.locator(".manual-code[data-runnable]").all()) {
      const link = await block.getByTestId("open-in-editor").getAttribute("href");
      examples.push({ file, link, code: await block.locator("pre").textContent() });
    }
  }
  assert.ok(examples.filter(({ file }) => file === "docs/clients/javascript.md").length >= 3);

  const editor = editorOf(page);
  for (const { file, link, code } of examples) {
    await editor.goTo(link.slice(1));
    await waitFor("the example", async () => (await editor.code()).startsWith(code.replaceAll("\n", "").slice(0, 400)));
    await editor.run();
    await editor.expect('[data-testid="output"]:is([data-state="finished"], :has([data-level="error"]))');
    assert.deepEqual(await editor.texts('[data-testid="output"] [data-level="error"]'), [], `${file}:\n${code}`);
    await editor.click('[data-testid="stop"]');
  }
  assert.deepEqual(faults, []);
});
