// examples/point-of-sale, started as its README says. The tests run in order and share one register.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync } from "node:fs";
import { join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { assertAccessible } from "./console-support.mjs";
import { folder, launch, reserveAddress, root, serve, waitFor } from "./support.mjs";

const example = join(root, "examples/point-of-sale");
const home = folder();
const run = (program, ...args) => promisify(execFile)(program, args, { cwd: home.path });
cpSync(join(example, "consumer"), join(home.path, "consumer"), { recursive: true });
const compiled = run("mvn", "-q", "-f", "consumer", "compile");

// The backend needs Skylark's address before Skylark starts.
const namesrv = await reserveAddress();
const startBackend = (port) =>
  start(process.execPath, join(example, "server.mjs"), "--port", port, "--namesrv", namesrv);
let backend = startBackend("0");
const command = (await backend.printed(/skylark (up .*)\n/))
  .split(" ")
  .map((word) => word.replace(/^data/, `${home.path}/$&`));
const startCenter = (broker) => serve(home, [...command, "--namesrv", namesrv, "--broker", broker]);
let [center, browser] = await Promise.all([startCenter("127.0.0.1:0"), launch()]);
after(async () => {
  await browser.close();
  await backend.stop();
  await center.stop();
});
const origin = await backend.printed(/Ready\. Open (.*)\n/);
const page = await browser.newPage({ viewport: { width: 1100, height: 800 } });
const errors = [];
page.on("pageerror", (error) => errors.push(error.message));
await page.goto(origin);
const placed = [];

test("a price update from the center changes the menu and the next order", async () => {
  await shows(/^Connected/);
  await run(process.execPath, join(example, "set-price.mjs"), "espresso", "3.20");
  await page.getByRole("button", { name: "Espresso $3.20" }).waitFor();
  await order(["Espresso", "Espresso", "Cookie"], 860);
  await assertAccessible(page, "the connected register");
});

test("the page reloads and takes orders while the backend and the center are down", async () => {
  await page.getByText("Available offline").waitFor();
  await shows(/^Connected No orders waiting/);
  await order(["Green tea"], 300);
  await Promise.all([backend.stop(), center.kill()]);
  await page.reload();
  await order(["Espresso"], 320);
  await page.reload();
  await order(["Bagel", "Cappuccino"], 810);
  // The tea's order was placed just before the center stopped, so it may be waiting too.
  await shows(/^Offline [23] orders waiting/);
  await page.locator("#orders li").nth(3).waitFor();
  await page.setViewportSize({ width: 390, height: 800 });
  await page.getByRole("button", { name: /^Cookie/ }).click();
  await assertAccessible(page, "the offline register on a phone");
});

test("the Java consumer prints every order once and in order after the center returns", async (t) => {
  center = await startCenter(center.broker);
  backend = startBackend(new URL(origin).port);
  await Promise.all([backend.printed(/(Ready)/), compiled]);
  const classPath = "consumer/target/classes:consumer/target/dependency/*";
  const consumer = start("java", "-XX:TieredStopAtLevel=1", `-Duser.home=${home.path}`, "-cp", classPath, "Main");
  t.after(() => consumer.stop());
  await page.reload();
  await shows(/^Connected No orders waiting/);
  await order(["Sandwich"], 750);
  await consumer.printed(new RegExp(`(${placed.at(-1).id}).*\n`));
  const register = await page.locator("#register").innerText();
  const printed = [...consumer.output.matchAll(/^(\S+) (\{.*)$/gm)].map(([, sender, json]) => {
    const { id, cents } = JSON.parse(json);
    assert.equal(sender, register);
    return { id, cents };
  });
  assert.deepEqual(printed, placed);
  assert.deepEqual(errors, []);
});

/** Places an order, and checks its total. */
async function order(products, cents) {
  for (const product of products) await page.getByRole("button", { name: new RegExp(`^${product}`) }).click();
  await page.getByRole("button", { name: "Place order" }).click();
  const receipt = await page.getByText(`for $${(cents / 100).toFixed(2)}.`).innerText();
  placed.push({ id: /order (\w+)/.exec(receipt)[1], cents });
}

function shows(hasText) {
  return page.getByRole("status").filter({ hasText }).waitFor();
}

/** Starts a program in the example's working directory. */
function start(program, ...args) {
  const child = spawn(program, args, { cwd: home.path, stdio: ["ignore", "pipe", "inherit"] });
  const ended = once(child, "exit");
  process.once("exit", () => child.kill("SIGKILL"));
  const started = {
    output: "",
    printed: (pattern) => waitFor(`${program} to print ${pattern}`, () => pattern.exec(started.output)?.[1], 60_000),
    async stop() {
      child.kill("SIGKILL");
      await ended;
    },
  };
  child.stdout.on("data", (data) => {
    started.output += data;
  });
  return started;
}
