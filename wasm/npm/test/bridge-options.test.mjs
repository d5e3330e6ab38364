// The validation of `bridge` and `maxLogBytes`. tests/browser/bridge.test.mjs tests the bridge with a center.

import assert from "node:assert/strict";
import { test } from "node:test";
import { startTabCluster, UsageError } from "./package.mjs";

const bridge = { name: "shop-17", to: "ws://127.0.0.1:1/ws", out: ["orders"] };

test("an invalid option is refused before anything starts, and the error names it", async () => {
  const cases = [
    [{ bridge: "ws://127.0.0.1:1/ws" }, /option bridge: expected an object/],
    [{ bridge: { ...bridge, name: "shop 17" } }, /bridge\.name: expected 1 to 64/],
    [{ bridge: { ...bridge, to: undefined } }, /bridge\.to: expected a URL/],
    [{ bridge: { ...bridge, to: "nonsense" } }, /"nonsense" is not a URL/],
    [{ bridge: { ...bridge, out: "orders" } }, /bridge\.out: expected an array/],
    [{ bridge: { ...bridge, in: ["a,b"] } }, /bridge\.in: .* got "a,b"/],
    [{ bridge: { ...bridge, out: ["a", "a:a"] } }, /bridge\.out: .* got "a:a" twice/],
    [{ bridge: { ...bridge, in: ["a@latest", "a:a@24h"] } }, /got "a:a@24h" twice/],
    [{ bridge: { ...bridge, in: ["a@soon"] } }, /"@latest" .* got "a@soon"/],
    [{ bridge: { ...bridge, out: [] } }, /at least one topic/],
    [{ bridge: { ...bridge, whenFull: "drop" } }, /bridge\.whenFull: expected "refuse" or "dropOldest"/],
    [{ bridge: { ...bridge, keepaliveInterval: 30 } }, /bridge\.keepaliveInterval: expected milliseconds/],
    [{ bridge: { ...bridge, accessKey: "shop" } }, /both accessKey and secretKey/],
    [{ bridge: { ...bridge, accessKey: "shop", secretKey: "s", token: () => "" } }, /either token or accessKey/],
    [{ bridge: { ...bridge, token: "Bearer x" } }, /invalid token: .*remove "Bearer "/],
    [{ bridge: { ...bridge, resolve: String } }, /bridge\.resolve: .*\?gateway/],
    [{ maxLogBytes: "1 GB" }, /maxLogBytes: expected a whole number/],
    [{ preset: "raft", bridge }, /option bridge: preset "raft" does not support it/],
    [{ preset: "masters", maxLogBytes: 1 << 30 }, /option maxLogBytes: preset "masters"/],
  ];
  for (const [options, message] of cases) {
    await assert.rejects(startTabCluster(options), (error) => {
      assert.ok(error instanceof UsageError);
      assert.match(error.message, message);
      return true;
    });
  }
});

test("unknown options are reported, and a topic that the bridge refuses shows in the status", async (t) => {
  const warnings = [];
  t.mock.method(console, "warn", (text) => warnings.push(text));
  let onStopped;
  const stopped = new Promise((resolve) => {
    onStopped = resolve;
  });
  const cluster = await startTabCluster({
    maxLogByte: 1,
    bridge: { ...bridge, to: `${bridge.to}?token=secret`, in: ["TBW102"], whenfull: "refuse" },
    on: ({ kind, status }) => kind === "bridge" && status.topics[0].state === "stopped" && onStopped(),
  });
  t.after(() => cluster.close());
  assert.match(warnings[0], /startTabCluster option "maxLogByte"; did you mean "maxLogBytes"/);
  assert.match(warnings[1], /bridge option "whenfull"; did you mean "whenFull"/);
  assert.deepEqual([cluster.bridge.name, cluster.bridge.remote], ["shop-17", bridge.to]);
  await stopped;
  assert.match(cluster.bridge.topics[0].error, /not running: invalid bridge topic 'TBW102': it is a system topic/);
});
