// Tests of the console's connection: the relay to brokers, the token, sign-in, and a server that stops.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { assertAccessible, goTo, openConsole, row, submitDialog } from "./console-support.mjs";
import { expectText, runCommands } from "./groups-support.mjs";
import { folder, live, openPage, serve, stage, startGateway, startServerIn, waitFor } from "./support.mjs";

const USERS = `authenticationEnabled=true
initAuthenticationUser={"username":"admin","password":"correct-horse"}
innerClientAuthenticationCredentials={"accessKey":"admin","secretKey":"correct-horse"}
`;

const set = stage();

/** Starts a server for the duration of the test `t`. `settings` is the text of its configuration file. */
async function start(t, args, { settings = "", env = {} } = {}) {
  const home = folder();
  const config = join(home.path, "server.conf");
  writeFileSync(config, settings);
  const common = ["--listen", "127.0.0.1:0", "--dir", join(home.path, "data"), "--config", config];
  const server = await serve(home, [...args, ...common], env);
  t.after(() => server.stop());
  return server;
}

/** Closes a page at the end of the test `t`. */
async function during(t, opening) {
  const opened = await opening;
  t.after(opened.close);
  return opened;
}

/** Waits until the Brokers view shows that the page gets responses from the broker. */
async function brokerIsUp(page, { broker }) {
  await goTo(page, { place: "cluster" });
  await row(page, broker).getByText("Up", { exact: true }).waitFor();
}

async function enterKeys(page, secretKey) {
  await page.getByTestId("access-key").fill("admin");
  await page.getByTestId("secret-key").fill(secretKey);
}

function status(page, state) {
  return page.locator(`[data-testid="status"][data-state="${state}"]`).waitFor();
}

test("the printed address works for a NameServer and a broker that were started by hand", async (t) => {
  const namesrv = await start(t, ["namesrv"]);
  const broker = await start(t, ["broker", "--namesrv", namesrv.namesrv]);
  const { page, faults } = await during(t, openConsole(set.browser, namesrv));
  await brokerIsUp(page, broker);
  await page.locator('[data-testid="status"] [data-tone="good"]').waitFor();
  assert.match(await page.getByTestId("server-menu").innerText(), /This server/);
  assert.deepEqual(faults, []);
});

test("a copied URL opens in a second tab, and never contains the token (SEC-11)", async (t) => {
  const { page, context, faults } = await during(t, openConsole(set.browser, set.server, { place: "cluster" }));
  assert.equal(new URL(page.url()).hash, "#place=cluster");
  const second = await context.newPage();
  await second.goto(page.url());
  await row(second, set.server.broker).waitFor();
  await page.reload();
  await live(page);

  await second.goto(`${page.url()}&token=wrong`);
  await second.waitForURL(page.url());
  await live(second);
  assert.deepEqual(await page.evaluate(() => localStorage.getItem("skylark.token")), set.server.token);
  assert.deepEqual(faults, []);

  await page.getByTestId("server-menu").click();
  await page.getByTestId("forget-token").click();
  await Promise.all([status(page, "token"), status(second, "token")]);
});

test("without a token, the page says where to get one, takes a pasted URL, and offers the demo", async (t) => {
  const { page, faults } = await during(t, openPage(set.browser, set.server.playground.split("#")[0]));
  const screen = page.getByTestId("connection-screen");
  assert.match(await screen.innerText(), /skylark up.* prints a URL with an access token.*Open the playground/s);
  await assertAccessible(page, "token screen");
  assert.deepEqual(faults, []);

  await page.getByTestId("token").fill("not-the-token");
  await page.keyboard.press("Enter");
  await screen.getByText("The server did not accept the token").waitFor();
  assert.equal(await page.getByTestId("token").inputValue(), "not-the-token");
  await page.getByTestId("token").fill(set.server.playground);
  await page.keyboard.press("Enter");
  await live(page);
  assert.ok(!page.url().includes(set.server.token));
});

test("the page reports a stopped server, counts down, and reconnects when the server is back", async (t) => {
  const home = folder();
  const first = await startServerIn(home, "127.0.0.1:0", "127.0.0.1:0");
  const { page } = await during(t, openConsole(set.browser, first));
  // The Overview loads these parts separately, from the server.
  await page.getByTestId("throughput").waitFor();
  await page.getByTestId("getting-started").waitFor();
  await first.kill();
  const notice = page.getByTestId("disconnected");
  await notice.getByText(/Retrying in \d+ s/).waitFor();
  assert.ok((await notice.innerText()).includes(`Cannot reach ${first.namesrv}`));
  await assertAccessible(page, "disconnected");
  const second = await startServerIn(home, first.namesrv, "127.0.0.1:0");
  t.after(() => second.stop());
  await live(page);
  await brokerIsUp(page, second);
});

test("a view whose script fails to load has a heading, and a reload shows the view", async (t) => {
  const { page } = await during(t, openConsole(set.browser, set.server));
  await page.route("**/assets/charts-*.js", (route) => route.abort());
  await page.reload();
  await page.getByRole("heading", { level: 1, name: "This view failed to load" }).waitFor();
  await assertAccessible(page, "failed view");
  await page.unrouteAll();
  await page.getByTestId("view-failed").getByRole("button").click();
  await page.getByTestId("throughput").waitFor();
});

test("a broker with users asks for a sign-in through the relay, and the keys are not stored", async (t) => {
  const namesrv = await start(t, ["namesrv"]);
  const broker = await start(t, ["broker", "--namesrv", namesrv.namesrv], { settings: USERS });
  const { page, context } = await during(t, openConsole(set.browser, namesrv));
  await enterKeys(page, "wrong");
  await page.getByTestId("submit").click();
  await page.getByRole("dialog").getByText("check signature failed").waitFor();
  await assertAccessible(page, "sign-in");
  await enterKeys(page, "correct-horse");
  await submitDialog(page);
  await brokerIsUp(page, broker);
  await goTo(page, { place: "commands", command: "listUser" });
  await page.getByTestId("run").click();
  await page.getByTestId("result").getByRole("cell", { name: "admin" }).waitFor();

  const stored = [await context.storageState({ indexedDB: true }), await page.evaluate(() => ({ ...sessionStorage }))];
  assert.ok(!JSON.stringify([stored, page.url()]).includes("correct-horse"));
  await page.getByTestId("server-menu").click();
  await page.getByTestId("sign-out").click();
  await page.getByTestId("sign-in-notice").waitFor();
});

test("a user signs in through a gateway, without a token, to a cluster whose NameServer has users", async (t) => {
  const namesrv = await start(t, ["namesrv"], { settings: USERS });
  const broker = await start(t, ["broker", "--namesrv", namesrv.namesrv], { settings: USERS });
  const keys = ["--access-key", "admin", "--secret-key", "correct-horse"];
  const gateway = await startGateway(namesrv, "--allow", "127.0.0.1", "--users", "--dir", folder().path, ...keys);
  t.after(() => gateway.stop());
  for (const hasToken of [false, true]) {
    const { page } = await during(
      t,
      openPage(set.browser, hasToken ? gateway.playground : `http://${gateway.address}/`),
    );
    if (!hasToken) await page.getByTestId("open-sign-in").click();
    await enterKeys(page, "correct-horse");
    await submitDialog(page);
    await brokerIsUp(page, broker);
  }
});

test("a shared token keeps its privileges on a broker with users that allows the page's origin", async (t) => {
  const env = { SKYLARK_TOKEN: "one-token-for-all-servers" };
  const namesrv = await start(t, ["namesrv"], { env });
  const args = ["broker", "--namesrv", namesrv.namesrv, "--origin", `http://${namesrv.namesrv}`];
  const early = await start(t, args, { settings: USERS, env });
  const { page, faults } = await during(t, openConsole(set.browser, namesrv));
  await brokerIsUp(page, early);
  await brokerIsUp(page, await start(t, [...args, "--name", "late"], { settings: USERS, env }));
  assert.equal(await page.getByRole("dialog").count(), 0);
  assert.deepEqual(faults, []);
});

test("if the relay refuses a broker, the page connects directly, or else names the missing flag", async (t) => {
  const env = { SKYLARK_TOKEN: "one-token-for-all-servers" };
  const namesrv = await start(t, ["namesrv", "--tls", "enforcing"], { env });
  const args = ["broker", "--namesrv", namesrv.namesrv];
  const settings = "tls.enable=true\ntls.client.authServer=false\n";
  const [direct, refused] = await Promise.all([
    start(t, [...args, "--name", "direct", "--origin", `https://${namesrv.namesrv}`], { settings, env }),
    start(t, [...args, "--name", "refused"], { settings }),
  ]);
  const { page } = await during(t, openConsole(set.browser, namesrv, {}, { ignoreHTTPSErrors: true }));
  await brokerIsUp(page, direct);
  const notice = page.getByTestId("unreachable");
  await notice.getByText(`This page cannot reach broker refused (${refused.broker})`).waitFor();
  assert.match(await notice.innerText(), /restart skylark namesrv with this flag added:\s+--relay-tls/);
});

test("the console works through a forwarded port, and marks its figures while a poll is overdue", async (t) => {
  const sockets = [];
  const forwarder = createServer((near) => {
    const far = connect(new URL(set.server.playground).port, "127.0.0.1");
    near.pipe(far).pipe(near);
    for (const socket of [near, far]) sockets.push(socket.on("error", () => undefined));
  });
  await once(forwarder.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    forwarder.close();
    for (const socket of sockets) socket.destroy();
  });
  const playground = set.server.playground.replace(set.server.namesrv, `127.0.0.1:${forwarder.address().port}`);
  const { page, faults } = await during(t, openPage(set.browser, "about:blank"));
  // Holds back the responses that list consumer groups, as a large download on the same link would.
  let held = null;
  await page.routeWebSocket(/\/ws/, (socket) => {
    socket.connectToServer().onMessage((data) => {
      if (held !== null && data.includes("subscriptionGroupTable")) held.push(() => socket.send(data));
      else socket.send(data);
    });
  });
  await page.goto(playground);
  await brokerIsUp(page, set.server);
  assert.deepEqual(faults, []);

  held = [];
  await page
    .getByTestId("stale")
    .getByText(/not been updated since \d\d:\d\d:\d\d/)
    .waitFor();
  for (const send of held) send();
  held = null;
  await page.getByTestId("stale").waitFor({ state: "detached" });
});

test("a user who lacks permissions sees which, and never a healthy cluster", async (t) => {
  const settings = `${USERS}authorizationEnabled=true\n`;
  const namesrv = await start(t, ["namesrv"], { settings });
  await start(t, ["broker", "--namesrv", namesrv.namesrv], { settings });
  const keys = ["--access-key", "admin", "--secret-key", "correct-horse"];
  const gateway = await startGateway(namesrv, "--allow", "127.0.0.1", "--users", ...keys);
  t.after(() => gateway.stop());
  const run = (command) => runCommands(`skylark ${command} -n ${namesrv.namesrv} ${keys.join(" ")}`);
  await run("admin createUser -u alice -p wonderland");
  await run("group create billing");
  const { page } = await during(t, openPage(set.browser, `http://${gateway.address}/`));
  await page.getByTestId("open-sign-in").click();
  await page.getByTestId("access-key").fill("alice");
  await page.getByTestId("secret-key").fill("wonderland");
  await submitDialog(page);
  await page.getByTestId("refused").getByText("no permission to access Cluster:").waitFor();
  await page.getByTestId("status").getByText("Access denied").waitFor();

  await run("admin createAcl -s User:alice -r 'Cluster:*' -a Get,List");
  await page.getByTestId("attention").locator('[data-kind="groups-unchecked"]').getByText("billing").waitFor();
  assert.equal(await page.getByTestId("status").locator("[data-tone]").getAttribute("data-tone"), "warn");
});

test("a read-only user works from a shared link", async (t) => {
  const settings = `${USERS}authorizationEnabled=true\n`;
  const namesrv = await start(t, ["namesrv"], { settings });
  const startBroker = (name) => start(t, ["broker", "--name", name, "--namesrv", namesrv.namesrv], { settings });
  const [frozen] = await Promise.all(["a", "b"].map(startBroker));
  const run = (command, user = "admin") =>
    runCommands(`skylark ${command} -n ${namesrv.namesrv} --access-key ${user} --secret-key correct-horse`);
  await waitFor("both brokers", () => run("status --expect a,b").catch(() => false));
  for (const command of [
    "topic create orders --queues 1 -b b",
    "group create billing",
    "group reset billing --topic orders --to earliest --yes",
    "admin sendMessage -t orders -k order-1 -p apple",
    "group skip billing --topic orders --broker b --queue 0 --yes",
    "admin createUser -u viewer -p correct-horse",
    "user grant viewer --console",
  ])
    await run(command);
  const { page } = await during(
    t,
    openPage(set.browser, `http://${namesrv.namesrv}/#place=groups&item=billing&tab=dlq`),
  );
  await page.getByTestId("open-sign-in").click();
  await page.getByTestId("access-key").fill("viewer");
  await page.getByTestId("secret-key").fill("correct-horse");
  await submitDialog(page);
  await expectText(page.getByTestId("dead-letters"), /order-1.*apple/s);
  await expectText(page.getByTestId("status"), /^1 issue$/);
  await goTo(page, { place: "messages", q: "order-1" });
  await expectText(page.getByTestId("journey"), /billing · Moved/);
  assert.equal(await page.getByTestId("partial").count(), 0);
  for (const command of [
    "dlq resend billing --all",
    "dlq dismiss billing --all",
    "group unsubscribe billing -t orders",
    "group reset billing --to earliest",
    "topic delete orders",
  ]) {
    await assert.rejects(run(`${command} --yes`, "viewer"), /NO_PERMISSION/, command);
  }

  await t.test("the actions that the user lacks a permission for are disabled, with the reason", async () => {
    for (const [route, ids] of [
      [
        { place: "groups", item: "billing", tab: "dlq" },
        ["reset", "edit", "delete", "resend", "resend-all", "dismiss"],
      ],
      [{ place: "groups", item: "billing" }, ["unsubscribe"]],
      [{ place: "access", item: "admin" }, ["change-password", "change-status", "delete"]],
      [{ place: "topics" }, ["send", "create"]],
      [{ place: "topics", topic: "orders" }, ["send", "edit", "delete"]],
    ]) {
      await goTo(page, route);
      for (const id of ids)
        await page.locator(`[data-testid="${id}"][aria-disabled="true"][title^="viewer"]`).waitFor();
    }
    await page.getByTestId("delete").press("Enter");
    await expectText(page.getByTestId("toasts"), /viewer lacks the Delete permission on Topic:orders/);
    await assertAccessible(page, "disabled actions");
    await goTo(page, { place: "topics", action: "create" });
    await expectText(page.getByRole("dialog"), /viewer lacks the Create permission on any topic/);
    assert.equal(await page.getByTestId("submit").isDisabled(), true);
    await page.keyboard.press("Escape");
  });

  await t.test("a broker that stops responding is down, and the browser is not blamed", async () => {
    await goTo(page, { place: "overview" });
    await expectText(page.getByTestId("stat-brokers"), /2\s*of 2/);
    process.kill(frozen.pid, "SIGSTOP");
    try {
      await expectText(page.getByTestId("unresponsive"), /Broker a \(.*\) stopped responding at \d+:\d+/);
      await expectText(page.getByTestId("stat-brokers"), /1\s*of 2\s*1 down/);
      await expectText(page.getByTestId("attention"), /stopped responding at/);
      assert.doesNotMatch(await page.locator("main").innerText(), /--origin|this (page|browser)|unaffected/i);
      await goTo(page, { place: "cluster" });
      await expectText(row(page, frozen.broker), /Down\s+stopped responding at/);
    } finally {
      process.kill(frozen.pid, "SIGCONT");
    }
    await brokerIsUp(page, frozen);
    assert.equal(await page.getByTestId("unresponsive").count(), 0);
  });
});
