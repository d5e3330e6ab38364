// Tests that the console presents the diagnosis of `skylark status`, and that its remedies work, on two brokers.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { assertAccessible, goTo, listSummary, openConsole, submitDialog } from "./console-support.mjs";
import { expectText, runCommands } from "./groups-support.mjs";
import { connectHere, stage, startCluster, waitFor } from "./support.mjs";

const set = stage();

test("the console explains failures, and offers their remedies", async (t) => {
  const cluster = await startCluster("async");
  const client = await connectHere(cluster);
  t.after(() => client.close().finally(() => cluster.stop()));
  const cli = (line) => runCommands(`skylark ${line} -n '${cluster.namesrv}' || true`);
  await cli("topic create orders --queues 1");
  await waitFor("the route", async () => (await client.admin.route("orders")).queues.length === 2);
  const producer = client.producer();
  for (let n = 0; n < 6; n++) {
    await producer.send({
      topic: "orders",
      keys: `order-${n}`,
      body: `{"name":"\\u5f20\\u4e09${n}"}`,
      properties: { region: n < 2 ? "eu" : "us" },
    });
  }
  await producer.send({ topic: "orders", keys: "later", body: "x", delay: 7_200_000 });
  const consume = (group, options, errorOf) =>
    client.consumer("orders", { group, from: "first", ...options }).run(
      ({ keys: [key] }) => {
        if (errorOf(key)) throw new Error(errorOf(key));
      },
      { failed: () => undefined },
    );
  consume("payments", {}, () => "<b>database</b> is down");
  consume("ledger", { ordered: true, retries: 1_000 }, (key) => key === "order-0" && "invalid amount");
  consume("export", { retries: 0 }, (key) => (key === "order-5" ? "invalid order" : "timeout"));
  await cli("group create tryout");
  await cli("group reset tryout --topic orders --to earliest --yes");
  const { page, close } = await openConsole(set.browser, cluster);
  t.after(close);
  const byId = (id) => page.getByTestId(id);
  const check = (name) => assertAccessible(page, name);

  await t.test("the Overview lists the findings of status, and the group's page has the error", async () => {
    await byId("attention").getByRole("button", { name: "Show all 5" }).click();
    const { status, problems, notes } = JSON.parse(await cli("status --json"));
    assert.equal(status, "degraded");
    assert.deepEqual(
      await byId("attention")
        .locator("a")
        .evaluateAll((all) => all.map((one) => one.dataset.kind)),
      [...problems, ...notes].map(({ kind }) => kind),
    );
    await check("overview");
    await byId("attention").getByText("payments is failing").click();
    await expectText(byId("errors"), /<b>database<\/b> is down/);
    await expectText(byId("stat-retrying"), /\b6$/);
    await check("failing");
    await goTo(page, { place: "map" });
    await expectText(page.locator('[data-node^="group:"][data-health="down"]'), /payments[\s\S]*Failing/);
    await check("map");
  });

  await t.test("a search shows each group's state, scheduled messages and decoded JSON", async () => {
    await goTo(page, { place: "messages", q: "order-0" });
    await expectText(
      byId("journey"),
      /export · Moved.*ledger · Failed.*invalid amount.*payments · Failed\s+Next attempt.*tryout · Waiting/s,
    );
    await check("search");
    await goTo(page, { place: "messages", q: "later" });
    await expectText(byId("deferred"), /Scheduled.*is due at/s);
    await check("scheduled");
    await goTo(page, {
      place: "messages",
      topic: "orders",
      contains: "张三",
      property: "region=eu",
      since: "2020-01-01T00:00:00Z",
    });
    await expectText(byId("message-list"), /张三1/);
    assert.match(await listSummary(page), /^2 matches/);
    await check("filters");
    await byId("filter-since").fill("2999-01-01T00:00:01");
    await expectText(byId("list-status"), /0 matches · scanned 0 of 0/);
  });

  await t.test("a blocking message is skipped, and unused offsets are removed", async () => {
    await goTo(page, { place: "groups", item: "ledger" });
    await byId("skip").click();
    await expectText(page.getByRole("dialog"), /Skip 1 message.*order-0/s);
    await check("skip");
    await submitDialog(page);
    await expectText(byId("stat-lag"), /\b0$/);
    await goTo(page, { place: "groups", item: "tryout" });
    await byId("unsubscribe").click();
    await expectText(byId("consequence"), /2 queues, with 6 unconsumed messages/);
    await check("unsubscribe");
    await submitDialog(page);
    await expectText(byId("diagnosis"), /no offsets/);
  });

  await t.test("dead letters are filtered, exported as by the CLI, and dismissed", async () => {
    await goTo(page, { place: "groups", item: "export", tab: "dlq", reason: "TIMEOUT" });
    await expectText(byId("resend-all"), /Resend 5 matching/);
    await check("dead-letters");
    await byId("export").click();
    const [download] = await Promise.all([page.waitForEvent("download"), submitDialog(page)]);
    const parse = (text) =>
      new Set(
        text
          .trim()
          .split("\n")
          .map((line) => JSON.parse(line)),
      );
    assert.deepEqual(
      parse(readFileSync(await download.path(), "utf8")),
      parse(await cli("dlq export export --reason timeout")),
    );
    await byId("dismiss").click();
    await expectText(page.getByRole("dialog"), /Dismiss 5 dead letters/);
    await submitDialog(page);
    await expectText(byId("counts"), /^1 pending, 0 resent, 5 dismissed$/);
  });

  await t.test("without a broker, no verdict, total or search is whole", async () => {
    for (const { name, pid } of cluster.brokers) if (name === "broker-b") process.kill(pid, "SIGKILL");
    await goTo(page, { place: "groups", item: "tryout" });
    await expectText(byId("diagnosis"), /state is unknown/);
    await goTo(page, { place: "overview" });
    await expectText(byId("stat-dead-letters"), /(≥ \d|–)\s+Incomplete/);
    await check("partial-overview");
    await goTo(page, { place: "messages", q: "order-9" });
    await expectText(byId("message-browser"), /broker-b: it is down.*The search is incomplete/s);
    await check("partial-search");
  });
});
