// Service workers forbid `import()`, so `skylark-mq/inline` must connect without it.

import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { folder as built } from "./package.mjs";

test("the inline client signs requests and accepts hooks without dynamic imports", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "skylark-inline-"));
  t.after(() => rmSync(dir, { recursive: true }));
  symlinkSync(new URL("wasm", built), join(dir, "wasm"));
  for (const name of readdirSync(built, { recursive: true }).filter((name) => /^(?!wasm|up).*\.js(on)?$/.test(name))) {
    mkdirSync(join(dir, name, ".."), { recursive: true });
    const source = readFileSync(new URL(name, built), "utf8");
    writeFileSync(join(dir, name), source.replaceAll('import("', 'Promise.reject("'));
  }
  const { connect } = await import(join(dir, "inline.js"));
  class WebSocket {
    constructor() {
      throw new Error("offline");
    }
  }
  const options = { WebSocket, accessKey: "a", secretKey: "b", hooks: {}, tls: true };
  await assert.rejects(connect("wss://127.0.0.1/ws", options), { name: "ConnectionError" });
});
