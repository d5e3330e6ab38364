// The lessons, completed by following their highlights, and the questions with their examples.

import assert from "node:assert/strict";
import { test } from "node:test";
import { assertAccessible, goTo } from "./console-support.mjs";
import { labOf } from "./lab-support.mjs";
import { openPage, RELEASE_TIER, stage, waitFor } from "./support.mjs";

const set = stage();

/** The number of steps of each lesson, in the lessons' order. */
const STEPS = {
  roles: 3,
  routes: 4,
  namesrvs: 3,
  choice: 2,
  keys: 2,
  slaves: 3,
  copies: 4,
  raft: 3,
  shares: 2,
  retries: 3,
  edge: 3,
};

/** The notes on where common descriptions of RocketMQ are outdated, in both languages. */
const NOTES = {
  routes: /every 10\ss.*5\ss.*filter servers|每 10\s秒.*5\s秒.*Filter Server/,
  choice: /for 10\ss|规避 10\s秒/,
  keys: /from 0 on each broker|每个 Broker 上都从 0/,
  slaves: /pair has no failover|普通主从不支持自动切换/,
};

const QUESTIONS = Array.from({ length: 14 }, (_, index) => `q${index + 6}`);

function open(route = {}, options = {}) {
  const address = `${set.server.playground}&${new URLSearchParams({ place: "learn", ...route })}`;
  return openPage(set.browser, address, options);
}

async function begin(page) {
  await page.getByTestId("lab-map").waitFor();
  await page.getByTestId("lesson-begin").click();
  await page.getByTestId("lab-speed").selectOption("5");
}

/** Uses the highlighted controls until the open step is complete. Calls `inspect` with each before using it. */
async function completeStep(page, inspect = () => undefined) {
  const forward = page.getByTestId("lesson-forward");
  const highlighted = page.locator(".lab-stage [data-highlight]:not([data-figure])");
  const instruction = await page.getByTestId("lesson-step").innerText();
  for (;;) {
    await forward.or(highlighted).first().waitFor();
    const [control] = await highlighted.evaluateAll((all) => all.map(({ dataset }) => ({ ...dataset })));
    if (await forward.isVisible()) return;
    if (control === undefined) continue;
    await inspect(highlighted);
    if (control.node !== undefined) {
      await highlighted.click();
      const button = labOf(page).popover.locator("[data-highlight]");
      await inspect(button);
      const label = await button.innerText();
      assert.ok(instruction.includes(label), `"${instruction}" does not name the highlighted "${label}"`);
      await button.click();
    } else if (control.testid === "lab-rate") {
      await highlighted.selectOption("20");
    } else if (control.testid === "lab-speed") {
      await highlighted.selectOption("100");
      // On a busy machine, the player simulates the two minutes far more slowly than at 100×.
      return forward.waitFor({ timeout: 120_000 });
    } else if (control.testid === "lab-burst" || control.testid === "lab-uplink") {
      await highlighted.click();
    } else {
      await highlighted.getByRole("radio", { checked: false }).click();
    }
  }
}

/** Asserts that an element is entirely inside the viewport, and that nothing covers its corners. */
function assertFullyVisible(locator) {
  const isVisible = (element) => {
    const { left, top, right, bottom } = element.getBoundingClientRect();
    // The inset allows for rounded corners.
    const isOnTop = (x, y) => element.contains(document.elementFromPoint(x, y));
    const isUncovered = [left + 6, right - 6].every((x) => isOnTop(x, top + 6) && isOnTop(x, bottom - 6));
    return left >= 0 && top >= 0 && right <= innerWidth && bottom <= innerHeight && isUncovered;
  };
  // A popover is positioned after it appears.
  return waitFor(`${locator} to be fully visible`, () => locator.evaluate(isVisible));
}

const LESSON_COUNT = RELEASE_TIER || process.env.SKYLARK_SOAK ? 11 : 3;

for (const locale of process.env.SKYLARK_SOAK ? ["en-US", "zh-CN"] : ["en-US"]) {
  test(`${LESSON_COUNT} lessons can be completed with their highlighted controls, ${locale}`, async () => {
    const { page, faults, close } = await open({}, { locale, reducedMotion: "reduce" });
    await page.getByTestId("lesson-continue").click();
    const titles = new Set();
    for (const [name, steps] of Object.entries(STEPS).slice(0, LESSON_COUNT)) {
      await page.waitForURL(new RegExp(`lesson=${name}$`));
      await page.getByTestId("lesson-begin").waitFor();
      if (name === "roles") assert.equal(await page.getByTestId("flow").locator("[data-from]").count(), 5);
      await begin(page);
      titles.add(await page.title());
      for (let step = 0; step < steps; step++) {
        await completeStep(page);
        assert.match(await page.getByTestId("lesson-status").innerText(), /\S/, `the result of ${name}`);
        await page.getByTestId("lesson-forward").click();
      }
      await page.getByTestId("lesson-done").waitFor();
      assert.equal(await page.getByTestId("lesson").locator("ul li").count(), 2, `the key points of ${name}`);
      if (name in NOTES) assert.match(await page.getByTestId("lesson").innerText(), NOTES[name]);
      await page.getByTestId("lesson-next").click();
    }
    assert.equal(titles.size, LESSON_COUNT);
    // Only the last lesson leads back to the index.
    await page.goto(page.url().replace(/&lesson=.*/, ""));
    await page.getByTestId("lessons").waitFor();
    await page.reload();
    await page.getByTestId("lessons").waitFor();
    assert.equal(await page.getByTestId("lessons").locator("[data-completed]").count(), LESSON_COUNT);
    assert.deepEqual(faults, []);
    await close();
  });
}

test("at 1280x720, a lesson shows its step, the control, the Lost counter and the events together", async () => {
  const { page, faults, close } = await open({ lesson: "copies" }, { viewport: { width: 1280, height: 720 } });
  const lab = labOf(page);
  const inspect = async (control) => {
    const parts = [
      page.getByTestId("lesson"),
      control,
      page.locator('[data-figure="lost"]'),
      page.getByTestId("lab-events"),
    ];
    for (const part of parts) await assertFullyVisible(part);
    assert.equal(await page.evaluate(() => document.documentElement.scrollHeight - innerHeight), 0);
    assert.equal(await page.locator(".lab-side").evaluate((side) => side.scrollHeight - side.clientHeight), 0);
  };
  await begin(page);
  await completeStep(page, inspect);
  await page.getByTestId("lesson-forward").click();
  await completeStep(page, inspect);
  assert.ok((await lab.count("lost")) >= 20);
  await inspect(lab.event(/lost \d+ acknowledged messages/));
  await assertAccessible(page, "a completed step");

  await page.getByTestId("lesson-restart").click();
  await waitFor("a new cluster", async () => (await lab.count("lost")) === 0);
  assert.match(await page.getByTestId("lesson").innerText(), /^Step 1 of 4/);
  assert.equal(await page.getByTestId("steps").locator("[data-done]").count(), 0);
  assert.deepEqual(faults, []);
  await close();
});

test("at 390 px, a step, its node and its button fit on one screen", async () => {
  const options = { viewport: { width: 390, height: 844 }, colorScheme: "dark" };
  const { page, faults, close } = await open({ lesson: "copies" }, options);
  await page.getByTestId("lab-map").waitFor();
  await page.getByTestId("lesson-begin").click();
  const inspect = async (control) => {
    const parts = [page.getByTestId("lesson-step"), page.locator("[data-node][data-highlight]"), control];
    for (const part of parts) await assertFullyVisible(part);
  };
  await completeStep(page, inspect);
  await page.getByTestId("lesson-forward").click();
  await completeStep(page, inspect);
  await assertFullyVisible(page.locator('[data-figure="lost"]'));
  await page.setViewportSize({ width: 360, height: 740 });
  await assertAccessible(page, "a lesson at 360 px");
  assert.deepEqual(faults, []);
  await close();
});

test("a lesson works with the keyboard, and offers its key points and code at any time", async () => {
  const { page, faults, close } = await open({ lesson: "raft" });
  await labOf(page).leader.waitFor();
  await page.getByTestId("lesson-begin").press("Enter");
  assert.equal(await page.locator(":focus").innerText(), "Step 1 of 3");
  await page.getByTestId("lesson-locate").press("Enter");
  await page.locator('[data-act="kill"]:focus').press("Enter");
  await page.getByTestId("lesson-forward").waitFor();

  await page.getByRole("button", { name: "Key points" }).press("Enter");
  assert.equal(await page.getByTestId("lesson-done").count(), 0);
  await page.getByTestId("lesson-code").press("Enter");
  assert.match(await page.getByTestId("code").innerText(), /skylark cluster --preset raft/);
  await page.getByRole("radio", { name: "JavaScript" }).check();
  assert.match(await page.getByTestId("code").innerText(), /preset: "raft"/);
  assert.deepEqual(faults, []);
  await close();
});

test("the index keeps the completion marks of earlier releases, and reports an unknown lesson", async () => {
  const { page, faults, close } = await open({ lesson: "missing" }, { viewport: { width: 360, height: 740 } });
  await page.getByText("This link does not match any lesson").waitFor();
  await page.evaluate(() => localStorage.setItem("skylark.lessons", " roles raft"));
  await page.reload();
  assert.equal(await page.getByTestId("lessons-completed").innerText(), "2 of 12 completed");
  assert.equal(await page.getByTestId("lesson-continue").innerText(), "Continue with lesson 2");
  assert.equal(await page.getByTestId("cards").getByRole("link").count(), 14);
  await assertAccessible(page, "the index");
  await page.getByTestId("card-q7").click();
  await page.getByTestId("statements").waitFor();
  await assertAccessible(page, "a question");
  assert.deepEqual(faults, []);
  await close();
});

test("each claim names the test that verifies it, and outdated claims are corrected", async () => {
  const { page, faults, close } = await open({ item: "q6" });
  const rowsOf = async (item) => {
    await goTo(page, { place: "learn", item });
    await page.getByText(`Question ${QUESTIONS.indexOf(item) + 1} of 14`).waitFor();
    return page.locator("tbody th").allInnerTexts();
  };
  const proofs = (parent) => parent.getByRole("button", { name: "Show the test" });
  assert.deepEqual(await rowsOf("q6"), ["Routing", "Service", "Client", "Storage"]);
  assert.deepEqual((await rowsOf("q7")).slice(0, 3), ["Consistency", "Communication between nodes", "Nodes required"]);
  assert.equal(await proofs(page.locator("table")).count(), 9);
  assert.equal((await rowsOf("q9")).length, 5);
  assert.equal(await proofs(page.locator("table")).count(), 10);
  assert.deepEqual(await rowsOf("q14"), ["Synchronous", "Asynchronous", "One-way"]);
  assert.equal((await rowsOf("q15")).length, 5);

  await rowsOf("q11");
  assert.match(await page.locator("table").innerText(), /every 30 s, and after a failure/);
  const scan = page.getByTestId("statements").locator("li").filter({ hasText: "every 10 s" });
  assert.match(await scan.innerText(), /^Partly true.*Apache’s now scan every 5\ss/s);
  assert.match(await scan.getByRole("link").getAttribute("href"), /NamesrvConfig\.java$/);
  assert.equal(await scan.getByTestId("proof").count(), 0);
  await proofs(scan).click();
  assert.match(
    await scan.getByTestId("proof").innerText(),
    /^core\/namesrv\/src\/tests\.rs: inactive_broker_expires\w+$/,
  );
  assert.deepEqual(faults, []);
  await close();
});

test("a send is traced from the route lookup to the broker of the third queue", async () => {
  const { page, faults, close } = await open({ item: "q12" });
  const step = async (index, result) => {
    await page.getByTestId("trace-next").click();
    await page.getByTestId("trace").locator("li").nth(index).getByText(result).waitFor();
  };
  await step(0, /^OrderTopic has 4 queues on 2 brokers\./);
  assert.equal(await page.getByTestId("trace-topics").innerText(), "OrderTopic, PaymentTopic, LogTopic");
  await step(1, /1, so queue 2 is next\.$/);
  await step(2, "Queue 2 is on broker-b, so broker-b received the message.");
  assert.deepEqual(faults, []);
  await close();
});

test("each question has its own title and exactly one correct answer", async () => {
  const { page, faults, close } = await open({ item: QUESTIONS[0] });
  const titles = new Set();
  for (const [index, name] of QUESTIONS.entries()) {
    if (index > 0) await page.getByRole("link", { name: "Next", exact: true }).click();
    await page.getByText(`Question ${index + 1} of 14`).waitFor();
    titles.add(await page.title());
    const verdicts = [];
    for (const option of await page.getByRole("main").getByRole("radio").all()) {
      await option.press("Space");
      verdicts.push(await page.getByTestId("verdict").innerText());
    }
    assert.equal(verdicts.filter((verdict) => /^Correct\. \S/.test(verdict)).length, 1, name);
  }
  assert.equal(titles.size, 14);
  assert.deepEqual(faults, []);
  await close();
});

test("a question links to its example, and the calculator maps a key to its queue", async () => {
  const { page, faults, close } = await open({ item: "q19" });
  assert.equal(await page.getByTestId("open-example").getAttribute("href"), "#place=editor&example=order&mode=raft");
  const calculator = page.getByTestId("sharding");
  await calculator.getByLabel("Sharding key").fill("订单");
  assert.equal(await calculator.locator("output").innerText(), "This key maps to queue 3.");
  await calculator.getByLabel("Number of queues").fill("2.5");
  await calculator.getByText("Enter a whole number from 1 to 65,535.").waitFor();
  assert.equal(await calculator.locator("output").innerText(), "");
  assert.deepEqual(faults, []);
  await close();
});
