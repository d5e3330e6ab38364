import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { Marked } from "marked";
import { gfmHeadingId } from "marked-gfm-heading-id";
import { MOVED } from "../src/views/manual/moved.ts";

test("each moved page is gone, and its target exists", () => {
  for (const [former, target] of Object.entries(MOVED)) {
    const [page, section] = target.split("#");
    assert.ok(!existsSync(`../${former}.md`), `${former} still exists`);
    const html = new Marked(gfmHeadingId()).parse(readFileSync(`../${page}.md`, "utf8"), { async: false });
    assert.ok(section === undefined || html.includes(` id="${section}"`), `${target} does not exist`);
  }
});
