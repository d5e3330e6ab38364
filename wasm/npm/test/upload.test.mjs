// The limits within which the embedded broker reads the body of a refused request.

import assert from "node:assert/strict";
import { test } from "node:test";
import { folder as built } from "./package.mjs";

const { Upload } = await import(new URL("server/upload.js", built));

const upload = (source) => {
  const body = new ReadableStream(source, { highWaterMark: 0 });
  return new Upload(new Request("http://localhost/", { method: "POST", body, duplex: "half" }));
};

test("an endless body is discarded up to 16 MiB", async () => {
  let chunks = 0;
  const pull = (controller) => {
    chunks++;
    controller.enqueue(new Uint8Array(1 << 20));
  };
  await upload({ pull }).discard();
  assert.equal(chunks, 16);
});

test("a stalled or broken body does not withhold the refusal", async (t) => {
  await assert.doesNotReject(upload({ pull: (controller) => controller.error(new Error("reset")) }).discard());
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const stalled = upload({}).discard();
  t.mock.timers.tick(3000);
  await assert.doesNotReject(stalled);
});
