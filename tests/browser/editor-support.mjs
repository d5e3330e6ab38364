// Drives the editor through `page.evaluate` alone, so that a test runs in every engine.

import assert from "node:assert/strict";
import { deflateSync } from "node:zlib";
import { waitFor } from "./support.mjs";

/** A cluster's start includes the compilation of its wasm module. */
const TIMEOUT_MS = 60_000;

export const byId = (id) => `[data-testid="${id}"]`;
export const encode = (script) => deflateSync(script).toString("base64url");

export function editorOf(page) {
  const texts = (selector) =>
    // biome-ignore lint/performance/useDomNodeTextContent: The tests match the rendered lines.
    page.evaluate((selector) => [...document.querySelectorAll(selector)].map((it) => it.innerText), selector);
  /** Waits for text in the matching elements, and returns the match. */
  const expect = async (selector, pattern = /./) => {
    const read = async () => (await texts(selector)).join("\n");
    return waitFor(selector, async () => pattern.exec(await read()), TIMEOUT_MS).catch(async () =>
      assert.fail(`${selector} lacks ${pattern}:\n${(await read()) || (await texts("main"))}`),
    );
  };
  const click = async (selector) => {
    await expect(`${selector}:not(:disabled)`);
    await page.evaluate((selector) => document.querySelector(selector).click(), selector);
  };
  const code = () =>
    waitFor(
      "the editor",
      () =>
        page.evaluate(
          () => document.querySelector(".editor-code")?.shadowRoot?.querySelector(".cm-content").textContent,
        ),
      TIMEOUT_MS,
    );
  const goTo = (fragment) =>
    page.evaluate(
      (fragment) =>
        new Promise((resolve) => {
          addEventListener("hashchange", () => resolve());
          // Like the page's links, stay on the demo cluster.
          const mode = /&mode=\w+/.exec(location.hash)?.[0] ?? "";
          location.assign(`#${fragment}${/&mode=|^place=(lab|learn|manual)/.test(fragment) ? "" : mode}`);
        }),
      fragment,
    );
  return {
    texts,
    expect,
    click,
    code,
    goTo,
    output: (pattern) => expect(byId("output"), pattern),
    async select(id, value) {
      await waitFor(id, async () => (await texts(byId(id))).length > 0, TIMEOUT_MS);
      const change = ([selector, value]) =>
        Object.assign(document.querySelector(selector), { value }).dispatchEvent(new Event("change"));
      await page.evaluate(change, [byId(id), value]);
    },
    /** Selects all text, and pastes `text`. */
    async type(text) {
      await code();
      await page.evaluate((text) => {
        const content = document.querySelector(".editor-code").shadowRoot.querySelector(".cm-content");
        const modifier = /Mac/.test(navigator.platform) ? "metaKey" : "ctrlKey";
        content.dispatchEvent(new KeyboardEvent("keydown", { key: "a", [modifier]: true, cancelable: true }));
        content.dispatchEvent(
          Object.assign(new Event("paste", { cancelable: true }), { clipboardData: { getData: () => text } }),
        );
      }, text);
    },
    async run(text) {
      if (text) await this.type(text);
      await click(byId("run"));
    },
    /** Presses Kill or Start on the first node that matches. */
    power: (node, action) => click(`.diagram-node${node} + [data-action="${action}"]`),
  };
}
