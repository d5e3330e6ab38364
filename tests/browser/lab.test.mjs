// The Lab: fault injection in simulated clusters, the diagram and the timeline, and shared links.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { assertAccessible } from "./console-support.mjs";
import { labOf } from "./lab-support.mjs";
import { openPage, simulator, stage, waitFor } from "./support.mjs";

const set = stage();
/** The node ids of the brokers in the preset "raft". The first is the initial leader. */
const RAFT = [1, 5, 6];

/** Opens the Lab with a URL fragment, and fails the test if the page logs an error. */
async function open(t, fragment = "", options = {}) {
  const { page, faults, close } = await openPage(
    set.browser,
    set.server.playground.replace("#", `#place=lab&${fragment}`),
    options,
  );
  t.after(async () => {
    await close();
    assert.deepEqual(faults, []);
  });
  return { page, ...labOf(page) };
}

/** Opens the Lab and waits until a preset is consuming messages at the given speed. */
async function openPreset(t, preset, speed = 5, options = {}) {
  const lab = await open(t, "", options);
  await lab.page.getByTestId("lab-map").waitFor();
  await lab.page.getByTestId("lab-speed").selectOption(`${speed}`);
  if (preset !== "raft") {
    await lab.page.getByTestId("lab-cluster").selectOption(preset);
    await lab.page.locator('[data-role="master"]').first().waitFor();
  }
  await lab.waitForMore("done", 0);
  return lab;
}

const overflow = (page) =>
  page.evaluate(() => {
    const { scrollWidth, clientWidth, scrollHeight, clientHeight } = document.documentElement;
    return { x: scrollWidth - clientWidth, y: scrollHeight - clientHeight };
  });

async function assertInViewport(page, locator, what) {
  const [{ x, y, width, height }, viewport] = [await locator.boundingBox(), page.viewportSize()];
  assert.ok(
    x >= 0 && y >= 0 && x + width <= viewport.width && y + height <= viewport.height,
    `${what} at ${[x, y, width, height]}`,
  );
}

test("a Raft group fits one viewport, with its replicas far apart and their roles, terms and logs shown", async (t) => {
  const { page, node, leader } = await openPreset(t, "raft");
  for (const viewport of [
    { width: 1400, height: 900 },
    { width: 1280, height: 720 },
  ]) {
    await page.setViewportSize(viewport);
    await waitFor("the new layout", () =>
      page
        .getByTestId("lab-map")
        .evaluate((map) => Math.abs(map.firstChild.getBoundingClientRect().height - map.clientHeight) < 2),
    );
    assert.deepEqual(await overflow(page), { x: 0, y: 0 });
    for (const part of ["lab-map", "lab-counters", "lab-timeline", "lab-events", "lab-rate"]) {
      await assertInViewport(page, page.getByTestId(part), part);
    }
    const boxes = await Promise.all(RAFT.map((id) => node(id).boundingBox()));
    for (const [index, a] of boxes.entries()) {
      const b = boxes[(index + 1) % 3];
      const gap = Math.hypot(Math.max(0, Math.abs(a.x - b.x) - a.width), Math.max(0, Math.abs(a.y - b.y) - a.height));
      assert.ok(gap >= 60, `two replicas are ${gap} px apart at a width of ${viewport.width}`);
    }
  }
  assert.match(await leader.textContent(), /term 1 broker-a-0\s*Leader.*index \d+\s*commit \d+/);
  assert.match(await node(5).textContent(), /term 1 broker-a-1\s*Follower/);
  const background = (id) => node(id).evaluate((element) => getComputedStyle(element).backgroundColor);
  assert.notEqual(await background(1), await background(5));
  assert.ok((await node(5).locator('[data-entry="committed"]').count()) >= 5);
});

test("election timers run out after the leader is killed by keyboard, and the focus stays on its node", async (t) => {
  const { page, node, leader, popover, event } = await openPreset(t, "raft");
  await page.getByTestId("lab-play").click();
  const focused = () => page.evaluate(() => document.activeElement.dataset.node ?? document.activeElement.dataset.act);
  await node(5).focus();
  await page.keyboard.press("ArrowLeft");
  for (const key of ["Escape", "Enter"]) {
    await page.keyboard.press("Enter");
    await waitFor("the focus on Kill", async () => (await focused()) === "kill");
    if (key === "Escape") await assertAccessible(page);
    await page.keyboard.press(key);
    await popover.waitFor({ state: "detached" });
    await waitFor("the focus on the node", async () => (await focused()) === "1");
  }
  assert.equal(await node(1).getAttribute("data-health"), "down");
  assert.equal(await page.getByTestId("lab-quorum").innerText(), "Electing a leader…");

  const timer = async () => Number(await node(5).locator("[data-timer]").getAttribute("data-timer"));
  const before = await timer();
  for (let step = 0; step < 5; step++) await page.getByTestId("lab-step").click();
  await waitFor("the election timer to run down", async () => (await timer()) < before - 15);

  await page.getByTestId("lab-play").click();
  await event(/broker-a-[12] became leader in term 2/).waitFor();
  await event(/broker-a-[12] voted for broker-a-[12]/).waitFor();
  assert.equal(await leader.locator("[data-term]").innerText(), "2");
  await node(1)
    .getByText(/lag \d+/)
    .waitFor();
  const markers = (kind) => page.getByTestId("lab-timeline").locator(`[data-marker="${kind}"]`).count();
  assert.deepEqual([await markers("fault"), await markers("election")], [1, 2]);
});

test("sends are counted as failed while a Raft group has no quorum", async (t) => {
  const { page, act, count, waitForMore, node } = await openPreset(t, "raft");
  const bars = () => page.locator('[data-series="failed"]').getAttribute("d");
  assert.deepEqual([await count("failed"), await bars()], [0, ""]);
  await act(5, "kill");
  await act(6, "cut");
  assert.equal(await page.getByTestId("lab-quorum").innerText(), "No quorum: 1 of 3");
  assert.ok((await page.locator(".diagram-cut-mark").count()) >= 2);
  await waitForMore("failed", 20);
  const acked = await count("acked");
  await waitForMore("failed", 20);
  assert.equal(await count("acked"), acked);
  assert.notEqual(await bars(), "");
  assert.ok((await node(1).locator('[data-entry="uncommitted"]').count()) > 0);
  await act(6, "join");
  await waitForMore("acked", 20);
  assert.equal(await count("lost"), 0);
});

test("on a phone, a node, its popover and the counters are on the first screen", async (t) => {
  const { page, node, popover } = await openPreset(t, "raft", 5, {
    viewport: { width: 360, height: 740 },
    colorScheme: "dark",
    locale: "zh-CN",
  });
  await assertInViewport(page, page.getByTestId("lab-counters"), "the counters");
  for (const id of RAFT) {
    await assertInViewport(page, node(id), `node ${id}`);
    await node(id).click();
    await assertInViewport(page, popover.locator('[data-act="kill"]'), "Kill");
    assert.equal((await overflow(page)).x, 0);
    await page.keyboard.press("Escape");
  }
  await page.getByTestId("lab-play").click();
  await assertAccessible(page);
});

test("traffic moves along the links, and stands still with reduced motion", async (t) => {
  const { page } = await openPreset(t, "raft", 1);
  const dots = page.locator('.diagram-traffic [data-key="copy"]');
  /** Returns the number of positions that the newest replication dot passes through, or 0 if there is none. */
  const positions = () =>
    dots.evaluateAll(
      (all) =>
        new Set(
          all
            .at(-1)
            ?.getAnimations()[0]
            ?.effect.getKeyframes()
            .map(({ transform }) => transform),
        ).size,
    );
  await waitFor("a moving dot", async () => (await positions()) > 1);
  await page.emulateMedia({ reducedMotion: "reduce" });
  await waitFor("a dot that stands still", async () => (await positions()) === 1);
});

test("each fault shows on its node and can be healed", async (t) => {
  const { page, node, act, popover, event } = await openPreset(t, "copied");
  for (const [fault, label, repair] of [
    ["pause", "Paused", "resume"],
    ["kill", "Down", "start"],
    ["power", "Down", "start"],
    ["stop", "Down", "start"],
    ["cut", "Isolated", "join"],
    ["slow", "Slow disk", "heal"],
    ["full", "Disk full", "heal"],
    ["clock", "Clock +60 s", "clock"],
  ]) {
    await act(1, fault);
    await node(1).getByText(label).waitFor();
    await act(1, repair);
    await node(1).and(page.locator('[data-health="up"]')).waitFor();
  }
  const slowLinks = () => page.locator('[data-fault="slow"]').count();
  await act(1, "lag");
  assert.ok((await slowLinks()) > 0);
  await node(1).click();
  // The press lasts as long as a finger's, while the figures around the button change.
  await popover.getByRole("button", { name: "Remove latency" }).click({ delay: 150 });
  assert.equal(await slowLinks(), 0);
  await waitFor("the simulator to accept a bit flip", async () => {
    await act(1, "rot");
    return (await page.getByTestId("lab-fault").innerText()) === "";
  });
  await event("Flipped a bit in the log of broker-a-0").waitFor();
});

test("in a lesson, a popover opens on the highlighted fault and reveals the others on request", async (t) => {
  const { page, popover } = await open(t);
  await page.evaluate(() => location.assign("#place=learn&lesson=raft"));
  await page.getByRole("button", { name: "Start the lesson" }).click();
  await page.locator("[data-node][data-highlight]").click();
  await popover.locator('[data-act="kill"][data-highlight]:focus').waitFor();
  assert.equal(await popover.locator('[data-act="wipe"]').count(), 0);
  await page.getByTestId("lab-more-faults").click();
  await popover.locator('[data-act="wipe"]').waitFor();
  assert.ok(await popover.evaluate((element) => element.contains(document.activeElement)));
});

test("a fault that is not possible yet is refused with the reason", async (t) => {
  const { page, act, node } = await open(t, "run=0-1-0*7.topics.1.brokers.1.slaves.1*500.0", { locale: "zh-CN" });
  await act(1, "wipe");
  assert.match(await page.getByTestId("lab-fault").innerText(), /^暂时无法清空磁盘/);
  assert.equal(await node(1).getAttribute("data-health"), "up");
});

for (const [preset, isLost] of [
  ["copied", true],
  ["doubled", false],
]) {
  test(`a wiped ${isLost ? "asynchronous master loses" : "synchronous master has no"} unreplicated messages`, async (t) => {
    const { page, act, count, event, waitForMore, node } = await openPreset(t, preset);
    await act(1, "cut", 6);
    await event("Cut the link between broker-a-0 and broker-a-1").waitFor();
    await waitForMore("acked", 30);
    await act(1, "wipe");
    await event(
      isLost ? /broker-a-0 restarted and lost \d+ acknowledged/ : /No acknowledged message was lost\.$/,
    ).waitFor();
    await node(1).and(page.locator('[data-health="up"]')).waitFor();
    assert.equal((await count("lost")) > 0, isLost);
    if (isLost) await waitFor("the loss on the timeline", () => page.locator('[data-series="lost"]').getAttribute("d"));
    assert.match(
      await page.getByTestId("lab-guarantee").innerText(),
      isLost ? /without waiting for its slave/ : /only after its slave has/,
    );
  });
}

test("a wipe after the slave has caught up loses nothing, and the run survives a visit to another view", async (t) => {
  const { page, act, count, event, seconds, waitUntil } = await openPreset(t, "copied");
  await page.getByTestId("lab-rate").selectOption("0");
  await waitUntil((await seconds()) + 1);
  await act(1, "wipe");
  const report = event(/broker-a-0 restarted from its slave’s disk\. No acknowledged message was lost, because/);
  await report.waitFor();
  const acked = await count("acked");
  assert.equal(await count("lost"), 0);
  await page.getByTestId("entry-learn").click();
  await page.getByTestId("lab").waitFor({ state: "detached" });
  await page.getByTestId("place-lab").click();
  await report.waitFor();
  await waitFor("the same counts", async () => (await count("acked")) >= acked);
});

test("wiping the only disk loses every message", async (t) => {
  const { act, count } = await openPreset(t, "single");
  const before = await count("acked");
  await act(1, "wipe");
  await waitFor("the loss", async () => (await count("lost")) >= before);
});

test("a power failure loses unflushed messages, unless the flush is synchronous", async (t) => {
  const { page, act, count, customize, waitForMore } = await openPreset(t, "single", 1);
  for (const syncFlush of [false, true]) {
    await customize({ brokers: 1 }, { syncFlush });
    const guarantee = syncFlush ? "also survives a power failure" : "A power failure can lose";
    await page.getByTestId("lab-guarantee").getByText(guarantee).waitFor();
    await page.getByTestId("lab-map").waitFor();
    await page.getByTestId("lab-rate").selectOption("1000");
    await waitForMore("acked", 500);
    await act(1, "power");
    await act(1, "start");
    await waitForMore("acked", 100);
    assert.equal((await count("lost")) > 0, !syncFlush);
  }
});

test("a command that is given while a cluster starts takes effect once it runs", async (t) => {
  const { page, waitForMore } = await openPreset(t, "raft", 1);
  // Both changes happen in one task, so the cluster cannot finish starting between them.
  await page.evaluate(() => {
    for (const [name, value] of [
      ["cluster", "single"],
      ["rate", "1000"],
    ]) {
      const field = document.querySelector(`[data-testid="lab-${name}"]`);
      field.value = value;
      field.dispatchEvent(new Event("change", { bubbles: true }));
    }
  });
  await waitFor("the other cluster", async () => (await page.locator('[data-kind="broker"]').count()) === 1);
  await waitForMore("acked", 500);
  assert.equal(await page.getByTestId("lab-rate").inputValue(), "1000");
});

test("the legend shows rates and intervals, and a popover lists the node's connections", async (t) => {
  const { page, node, popover } = await openPreset(t, "routes", 100);
  const figure = (kind) => page.locator(`[data-often="${kind}"]`).innerText();
  // An interval is known after three occurrences, which takes a busy host a while to simulate.
  for (const kind of ["register", "route"]) {
    await waitFor(`the interval of ${kind}`, async () => (await figure(kind)) === "every 30 s", 90_000);
  }
  await page.getByTestId("lab-speed").selectOption("5");
  for (const kind of ["send", "deliver"])
    await waitFor(`the rate of ${kind}`, async () => /^\d+\/s$/.test(await figure(kind)));
  for (const broker of [3, 4]) {
    assert.match(await node(broker - 3).innerText(), /2 brokers/);
    await node(broker).click();
    const links = await popover.locator("[data-peer]").filter({ hasText: "NameServer" }).allTextContents();
    assert.deepEqual(
      links,
      [1, 2, 3].map((number) => `Cut link to NameServer-${number}`),
    );
    await page.keyboard.press("Escape");
  }
});

test("consumers divide the queues evenly, and surplus consumers get none", async (t) => {
  const { page, node, customize } = await openPreset(t, "orders");
  for (const [consumer, queues] of [
    [5, "a/0,a/1,b/0"],
    [6, "b/1,c/0,c/1"],
  ]) {
    await node(consumer).click();
    const assigned = async () =>
      (await page.locator(".lab-queues li").allInnerTexts()).map((queue) => queue.replace(/^.*broker-/, ""));
    await waitFor("the consumer's queues", async () => (await assigned()).join() === queues);
    await page.keyboard.press("Escape");
  }
  await customize({ brokers: 1, queues: 4, consumers: 8 });
  const notes = async () =>
    (await page.locator('[data-kind="consumer"] .diagram-node-note').allInnerTexts()).sort().join();
  await waitFor(
    "four idle consumers",
    async () => (await notes()) === [...Array(4).fill("1 queue"), ...Array(4).fill("no queues")].join(),
  );
});

test("a run can be rewound, and its link reproduces the moment in another page and in the native simulator", async (t) => {
  const { page, act, count, event, waitForMore, seconds } = await openPreset(t, "raft");
  await act(1, "kill");
  await event(/broker-a-\d became leader in term 2/).waitFor();
  const reached = await count("acked");
  await page.getByTestId("lab-back").click();
  await waitFor("an earlier moment", async () => (await count("acked")) < reached);
  await page.getByTestId("lab-slider").fill("16000");
  await waitFor("second 16", async () => (await seconds()) === 16);
  await page.getByTestId("lab-slider").press("ArrowLeft");
  await waitFor("second 15", async () => (await seconds()) === 15);
  await page.getByTestId("lab-later").getByText("1 later action will replay").waitFor();
  await page.getByTestId("lab-play").click();
  await event(/became leader in term 2/).waitFor();
  await waitFor("the same messages again", async () => (await count("acked")) > reached);

  await page.getByTestId("lab-share").click();
  const [link, script] = await Promise.all(
    ["lab-address", "lab-terminal"].map((id) => page.getByTestId(id).textContent()),
  );
  const hash = await page.getByTestId("lab").getAttribute("data-hash");
  assert.ok(!link.includes("token"));
  await page.keyboard.press("Escape");
  const other = await openPage(set.browser, link);
  await other.page.locator('[data-testid="lab-opened"][data-same="true"]').waitFor();
  assert.equal(await other.page.getByTestId("lab").getAttribute("data-hash"), hash);
  await other.close();
  const input = script.slice(script.indexOf("\n") + 1);
  const { stdout, stderr } = spawnSync(simulator(), ["--lab"], { input, encoding: "utf8", maxBuffer: 64 << 20 });
  assert.equal(JSON.parse(stdout.trim().split("\n").at(-1)).hash, hash, stderr);

  // Rewinding and discarding the later actions undoes the kill.
  await page.getByTestId("lab-slider").fill("15000");
  await page.getByTestId("lab-forget").click();
  await page.getByTestId("lab-play").click();
  await page.getByTestId("lab-speed").selectOption("20");
  await waitForMore("acked", reached);
  assert.doesNotMatch(await page.getByTestId("lab-events").innerText(), /is down/);
});

test("links from an earlier version open and play their scenarios", async (t) => {
  const { page, node, count, event } = await open(t);
  // No run ends with the hash in these links.
  for (const [run, time, effect] of [
    [
      "0-0-1*7.topics.1.consumers.2.brokers.2.slaves.1*5000.send.0.8.0*15000.rate.20*18856.power.1*25325.start.1*31615.clock.2.60000*37148.0000000000000000",
      "0:37.14",
      "lost power",
    ],
    [
      "0-0-1*7.topics.1.consumers.2.brokers.1.members.3*5000.send.0.4.0*15000.rate.20*17540.kill.1*21927.start.1*26942.lag.5.500*31033.0000000000000000",
      "0:31.03",
      "is down",
    ],
  ]) {
    // The Lab starts a preset, and so writes to the URL, before it has seen the link. The link must win.
    await page.getByTestId("lab-cluster").evaluate((presets, run) => {
      location.assign(`#place=lab&run=${run}`);
      presets.value = "raft";
      presets.dispatchEvent(new Event("change", { bubbles: true }));
    }, run);
    await page.getByTestId("lab-clock").getByText(time).waitFor();
    await page.getByTestId("lab-opened").getByText("This link is from version 0.0.1").waitFor();
    await event(effect).waitFor();
    assert.ok((await count("done")) > 0);
  }
  assert.equal(await node(1).getAttribute("data-role"), "follower");
});

test("a damaged link is reported, and the Lab stays usable", async (t) => {
  const { page, leader } = await open(t, "run=0-1-0*7.brok");
  await page.getByTestId("lab-opened").getByText("The link is incomplete or invalid").waitFor();
  await leader.waitFor();
  await page.evaluate(() => location.assign("#place=lab&run=0-1-0*7.brokers.50*1000.0"));
  await page.getByTestId("lab-fault").getByText("brokers is 50: expected a number from 1 to 9").waitFor();
  await page.getByTestId("lab-cluster").selectOption("single");
  await page.locator('[data-role="master"]').waitFor();
});

test("a cluster of 200 nodes fits the viewport and delivers messages", async (t) => {
  const { page, node, count, customize, act } = await openPreset(t, "raft");
  await customize({ namesrvs: 3, brokers: 9, producers: 89, consumers: 99 });
  await node(199).waitFor();
  await waitFor("messages", async () => (await count("done")) > 50);
  assert.deepEqual(await overflow(page), { x: 0, y: 0 });
  await assertInViewport(page, node(199), "the last consumer");
  await act(199, "kill");
  assert.equal(await node(199).getAttribute("data-health"), "down");
});

test("a shop takes orders while its uplink is cut, and the center then gets each of them once", async (t) => {
  const { page, count, event, waitForMore } = await openPreset(t, "edge", 20);
  const [uplink, state] = [page.getByTestId("lab-uplink"), page.locator("[data-bridge-state]")];
  await uplink.click();
  await event("Cut the uplink").waitFor();
  await state.getByText("Offline").waitFor();
  const stored = await count("stored");
  await waitForMore("lag", 100);
  assert.ok((await count("age")) >= 5);
  assert.equal(await count("stored"), stored);
  await assertAccessible(page);

  await page.getByTestId("lab-rate").selectOption("0");
  assert.equal(await uplink.innerText(), "Restore the uplink");
  await uplink.click();
  await state.getByText("In sync").waitFor();
  const acked = await count("acked");
  await waitFor("the center's consumer to catch up", async () => (await count("done")) === acked);
  const figures = await Promise.all(["stored", "lag", "repeated", "lost", "failed"].map(count));
  assert.deepEqual(figures, [acked, 0, 0, 0, 0]);

  await page.setViewportSize({ width: 360, height: 740 });
  await page.locator("[data-testid=lab-map][data-narrow]").waitFor();
  assert.equal((await overflow(page)).x, 0);
});
