// The console of an edge broker, whose bridge loses its center.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, openConsole, row } from "./console-support.mjs";
import { connectHere, folder, launch, startServer, startServerIn } from "./support.mjs";

test("the Overview shows each bridged topic's state, backlog and last error", async (t) => {
  const home = folder();
  let center = await startServerIn(home, "127.0.0.1:0", "127.0.0.1:0");
  t.after(() => center.stop());
  const bridge = ["--bridge-name", "shop-17", "--bridge-to", `tcp://${center.namesrv}`];
  const [edge, browser] = await Promise.all([startServer(...bridge, "--bridge-out", "orders:all-orders"), launch()]);
  t.after(() => Promise.all([browser.close(), edge.stop()]));
  const client = await connectHere(edge);
  const { page } = await openConsole(browser, edge);
  const producer = client.producer();
  const send = (count) =>
    Promise.all(Array.from({ length: count }, () => producer.send({ topic: "orders", body: "x" })));
  const orders = row(page, "out orders:all-orders");
  const issue = page.getByTestId("attention").locator('[data-kind^="bridge-"]');

  await send(5);
  // The cells are the direction, the state, the lag, the age and the number of copied messages.
  await orders.filter({ hasText: /OutSynced0–5/ }).waitFor();

  await center.kill();
  await send(3);
  await client.close();
  await orders.filter({ hasText: /Last error:.*OutOffline3\d/ }).waitFor();
  assert.match(await issue.innerText(), /^Bridge shop-17 is not copying \(offline\)/);
  await page.getByTestId("events").getByText("Bridge shop-17 stopped copying").waitFor();
  await assertAccessible(page, "an offline bridge");

  center = await startServerIn(home, center.namesrv, center.broker);
  await orders.filter({ hasText: /OutSynced0–8/ }).waitFor();
  await issue.waitFor({ state: "detached" });
});
