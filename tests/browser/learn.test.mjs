// The ten lessons, taken step by step as a person would, in both languages; and the questions with their samples.

import assert from "node:assert/strict";
import { test } from "node:test";
import { openPage, stage, waitFor } from "./support.mjs";

const set = stage();

/** What a person does for each step of a lesson: a node and what is done to it, or more. */
const LESSONS = {
  roles: [({ page }) => page.getByTestId("lab-rate").selectOption("20"), ({ act }) => act(3, "kill"), ({ act }) => act(3, "start")],
  routes: [({ act }) => act(3, "kill"), ({ act }) => act(3, "start"), ({ act }) => act(4, "power"), ({ page }) => page.getByTestId("lab-speed").selectOption("100")],
  namesrvs: [
    async ({ act }) => (await act(0, "kill"), await act(1, "kill")),
    ({ act }) => act(2, "kill"),
    async ({ act }) => (await act(6, "kill"), await act(6, "start")),
  ],
  choice: [({ act }) => act(1, "kill"), ({ act }) => act(1, "start")],
  keys: [({ act }) => act(5, "stop"), ({ act }) => act(5, "start")],
  slaves: [({ act }) => act(1, "kill"), () => undefined, ({ act }) => act(1, "start")],
  copies: [
    ({ cutCopy }) => cutCopy(),
    ({ act }) => act(1, "wipe"),
    async ({ page, act, cutCopy }) => {
      await page.getByTestId("lesson-other").click();
      await page.locator('[data-figure="done"] dd').filter({ hasText: /\d\d/ }).waitFor();
      await cutCopy();
      await act(1, "wipe");
    },
  ],
  raft: [({ killLeader }) => killLeader(), ({ killLeader }) => killLeader(), ({ act }) => act(1, "start")],
  shares: [
    ({ killOwner }) => killOwner(),
    async ({ killOwner, isDone }) => {
      while (!(await isDone(1))) await killOwner();
    },
  ],
  retries: [({ page }) => page.getByTestId("lab-burst").click(), () => undefined, () => undefined],
};

/** What a lesson says where books and today's RocketMQ differ, in both languages. */
const DIFFERS = {
  routes: /(every 10 s.*5 s.*filter servers|每 10 秒.*5 秒.*过滤服务器)/,
  choice: /(for 10 s|避开 10 秒)/,
  keys: /(from 0 on each broker|每个 Broker 上都从 0)/,
  slaves: /(A plain pair does not|普通的一主一从不会)/,
};

for (const locale of process.env.SKYLARK_SOAK ? ["en-US", "zh-CN"] : ["en-US"]) {
  test(`all lessons are done, ${locale}`, async () => {
    const { page, faults, close } = await openPage(set.browser, set.server.playground.replace("#", "#place=learn&"), { locale });
    const step = (n) => page.getByTestId("steps").locator("li").nth(n);
    const act = async (node, name) => {
      await page.locator(`[data-node="${node}"]`).click();
      await page.locator(`[data-act="${name}"]`).first().click({ delay: 100 });
    };
    const killFirst = async (words) => act(await page.locator("[data-node]:not(.down)").filter({ hasText: words }).first().getAttribute("data-node"), "kill");
    const tools = {
      page,
      act,
      isDone: async (n) => (await step(n).getAttribute("data-done")) === "true",
      killLeader: () => killFirst(/leader/i),
      killOwner: () => killFirst(/\d (queue|个队列)/),
      cutCopy: async () => {
        await page.locator('[data-node="1"]').click();
        await page.getByTestId("lab-node").locator("details button").filter({ hasText: "broker-1-1" }).click();
      },
    };
    for (const [name, steps] of Object.entries(LESSONS)) {
      await page.getByTestId(`lesson-${name}`).click();
      await page.getByTestId("lab-map").waitFor();
      await page.getByTestId("lab-speed").selectOption("5");
      assert.equal(await page.getByTestId("steps").locator("li").count(), steps.length, name);
      assert.match(await page.getByTestId("lesson").innerText(), DIFFERS[name] ?? /./);
      for (const [n, take] of steps.entries()) {
        await take(tools);
        await waitFor(`step ${n + 1} of ${name}`, () => tools.isDone(n), 40_000);
      }
      await page.getByTestId("lesson-done").filter({ hasText: /\S/ }).waitFor();
      await page.getByTestId("place-learn").click();
      await page.getByTestId("lessons").waitFor();
    }
    // Ticks stay in this browser.
    await page.reload();
    await waitFor("ten ticks", async () => (await page.getByTestId("lessons").locator(".badge").count()) === 10);
    assert.deepEqual(faults, []);
    await close();
  });
}

test("each statement on a card names the test that verifies it, including where books are wrong", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground.replace("#", "#place=learn&"));
  const card = async (name) => {
    const card = page.getByTestId(`card-${name}`);
    await card.locator("summary").click();
    return card;
  };
  const names = async (card) => card.locator("tbody th").allInnerTexts();
  assert.deepEqual(await names(await card("q6")), ["Routing", "Service", "Clients", "Storage"]);
  for (const [name, columns] of [["q7", 1], ["q9", 2]]) {
    const table = (await card(name)).locator("table");
    assert.equal(await table.locator("td .learn-proof").count(), columns * (await table.locator("tbody tr").count()));
  }
  assert.deepEqual((await names(page.getByTestId("card-q7"))).slice(0, 6), ["Consistency", "Nodes talk to each other", "Alive at least", "Complexity", "Resources", "Speed"]);
  const clocks = await card("q11");
  assert.match(await clocks.locator("table").innerText(), /every 30 s, after a failure/);
  const looks = clocks.getByTestId("sayings").locator("li").filter({ hasText: "every 10 s" });
  assert.match(await looks.innerText(), /^not quite.*Apache’s look every 5 s today/);
  assert.match(await looks.getByRole("link", { name: "Apache" }).getAttribute("href"), /NamesrvConfig\.java$/);
  assert.equal(await looks.locator(".learn-proof").innerText(), "✓");
  await looks.locator(".learn-proof").click();
  assert.match(await looks.locator(".learn-proof").innerText(), /^✓ core\/src\/namesrv\/tests\.rs: inactive_broker_expires\w+$/);
  assert.equal(await looks.getByRole("link").count(), 1, "only Apache's source is a link");
  assert.deepEqual(await names(await card("q14")), ["Wait for the result", "Go on, and hear later", "Send and forget"]);
  assert.equal((await names(await card("q15"))).length, 5);
  assert.deepEqual(faults, []);
  await close();
});

test("a message is followed on its way, step by step, to the broker of the third queue", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground.replace("#", "#place=learn&"));
  await page.getByTestId("card-q12").locator("summary").click();
  const step = async (n, said) => {
    await page.getByTestId("walk-next").click();
    await page.getByTestId("walk-steps").locator("li").nth(n).getByText(said).waitFor();
  };
  await step(0, /^OrderTopic has 4 queues on 2 brokers\./);
  assert.equal(await page.getByTestId("walk-topics").innerText(), "OrderTopic, PaymentTopic, LogTopic");
  await step(1, /1\. Now it is the turn of queue 2\.$/);
  await step(2, "Queue 2 is on broker-b, so the message goes to broker-b.");
  assert.deepEqual(faults, []);
  await close();
});

test("each question has an answer that is right, and each way to send runs here", async () => {
  const { page, faults, close } = await openPage(set.browser, set.server.playground.replace("#", "#place=learn&"));
  const cards = page.getByTestId("cards").locator("details");
  await waitFor("fourteen cards", async () => (await cards.count()) === 14);
  for (const card of await cards.all()) {
    await card.locator("summary").click();
    const verdicts = [];
    for (const option of await card.getByRole("radio").all()) {
      await option.check();
      verdicts.push(await card.getByTestId("verdict").innerText());
    }
    assert.equal(verdicts.filter((verdict) => verdict.startsWith("That is right.")).length, 1);
  }
  await page.getByTestId("chooser").getByRole("textbox").fill("订单");
  assert.equal(await page.getByTestId("chooser").locator("output").innerText(), "It goes to queue 3.");
  for (const [sample, said] of Object.entries({
    wait: /SEND_OK, at offset 0/,
    later: /went on at once\s+heard later: SEND_OK/,
    oneway: /nobody says whether it arrived/,
    batch: /at offsets 0, 1, 2/,
    keys: /ann: queue (\d)\s+bob: queue \d\s+ann: queue \1/,
    chosen: /the last queue: 3/,
  })) {
    const shown = page.getByTestId(`sample-${sample}`).first();
    await shown.getByRole("button").click();
    await waitFor(`the sample ${sample}`, async () => said.test(await shown.locator("output").innerText()));
  }
  assert.deepEqual(faults, []);
  await close();
});
