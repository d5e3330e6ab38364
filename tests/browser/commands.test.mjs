// The view that runs admin commands.

import assert from "node:assert/strict";
import { after, test } from "node:test";
import { assertAccessible, goTo, openConsole, submitDialog } from "./console-support.mjs";
import { connectHere, launch, startServer } from "./support.mjs";

const [server, browser] = await Promise.all([startServer(), launch()]);
const [client, { page, faults }] = await Promise.all([
  connectHere(server),
  openConsole(browser, server, { place: "commands" }),
]);
after(async () => {
  await Promise.all([client.close(), browser.close()]);
  await server.stop();
  assert.deepEqual(faults, []);
});

const [list, result, dialog] = [page.getByTestId("commands"), page.getByTestId("result"), page.getByRole("dialog")];
const flag = (name) => page.getByTestId(`flag-${name}`);
const run = () => page.getByTestId("run").click();

/** Opens a command as a link does. */
async function open(command, flags = {}) {
  await goTo(page, { place: "commands", command, flags: `${new URLSearchParams(flags)}` });
  await page.getByRole("heading", { name: command, exact: true }).waitFor();
}

test("a command shows its CLI equivalent, has a dry run, and reports a missing flag", async () => {
  await list.getByText("updateTopic", { exact: true }).click();
  await flag("topic").fill("it's");
  assert.match(await page.getByTestId("cli").innerText(), /--topic 'it'\\''s'/);
  await flag("topic").fill("created");
  await flag("writeQueueNums").fill("3");
  assert.equal(
    await page.getByTestId("cli").innerText(),
    `skylark admin updateTopic --clusterName DefaultCluster --topic created --writeQueueNums 3 -n ${server.namesrv}`,
  );
  await page.getByRole("button", { name: "Dry run" }).click();
  await result.getByText("would send UPDATE_AND_CREATE_TOPIC").waitFor();
  assert.ok(!(await client.admin.topics()).includes("created"));
  await run();
  await result.getByText("topic created now has 8 read and 3 write queues").waitFor();

  await list.getByText("topicStatus", { exact: true }).click();
  await run();
  await page.getByTestId("error").getByText("Enter a value for --topic.").waitFor();
  await flag("topic").fill("created");
  await run();
  await result.locator("tbody tr").nth(7).waitFor();
  await assertAccessible(page, "a command's result");
  await page.goBack();
  await page.getByRole("heading", { name: "updateTopic", exact: true }).waitFor();
});

test("updateTopic keeps omitted settings, and a command that would reset them warns and needs confirmation", async () => {
  await client.admin.createTopic("wide", { readQueues: 16, writeQueues: 16 });
  await open("updateTopic", { topic: "wide", perm: "6" });
  await run();
  await result.waitFor();
  assert.equal((await client.admin.topicStats("wide")).length, 16);

  await open("updateSubGroup", { groupName: "billing", retryMaxTimes: "3" });
  assert.match(await page.getByTestId("replaces").innerText(), /leave empty reverts to its default/);
  await run();
  await result.waitFor();
  await flag("retryMaxTimes").fill("");
  await run();
  assert.match(await dialog.innerText(), /Replace the configuration of billing\?.*retryMaxTimes/s);
  await assertAccessible(page, "confirmation");
  await submitDialog(page);
  await result.waitFor();
});

test("a destructive command runs only after its target's name is typed", async () => {
  await client.admin.createTopic("doomed", { readQueues: 1, writeQueues: 1 });
  await open("deleteTopic", { topic: "doomed" });
  await run();
  await dialog.getByTestId("submit").click();
  await dialog.getByText("To continue, type doomed").waitFor();
  assert.ok((await client.admin.topics()).includes("doomed"));
  await dialog.getByTestId("confirm").fill("doomed");
  await submitDialog(page);
  await result.getByText(/deleted topic doomed from cluster/).waitFor();
});

test("a password stays out of the CLI equivalent and the URL", async () => {
  await open("createUser", { username: "alice" });
  await flag("password").fill("correct-horse");
  assert.match(await page.getByTestId("cli").innerText(), /--username alice --password SECRET /);
  assert.ok(!page.url().includes("correct-horse"));
});

test("the filter finds commands by the usual terms, and every command has a Chinese description", async () => {
  const expected = {
    lag: "consumerProgress",
    堆积: "statsAll",
    dlq: "topicStatus",
    dead: "updateSubGroup",
    user: "createAcl",
  };
  const chinese = await openConsole(browser, server, { place: "commands" }, { locale: "zh-CN" });
  const descriptions = chinese.page.getByTestId("commands").locator("small");
  await descriptions.first().waitFor();
  const untranslated = (await descriptions.allInnerTexts()).filter((text) => !/\p{Script=Han}/u.test(text));
  assert.deepEqual(untranslated, []);
  for (const shown of [page, chinese.page]) {
    for (const [query, command] of Object.entries(expected)) {
      await shown.getByTestId("filter").fill(query);
      const names = await shown.getByTestId("commands").locator(".mono").allInnerTexts();
      assert.ok(names.includes(command) && !names.includes("updateTopic"), `${query}: ${names}`);
    }
  }
  await chinese.close();
});
