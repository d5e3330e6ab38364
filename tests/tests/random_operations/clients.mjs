// Runs the npm and HTTP clients until stdin closes, and prints their events as JSON lines. Each line of stdin names a method.

import { createInterface } from "node:readline";
import { ShopLoad } from "../../browser/shop-load.mjs";

const [namesrvs, caFile, kinds, interval, timeout, users, mixed] = process.argv.slice(2);
const print = (event) => console.log(JSON.stringify(event));
const load = new ShopLoad(namesrvs.split(";"), caFile, kinds.split(","), Number(interval), print);
let done = load.start({ timeout: Number(timeout), hasUsers: users === "true", isMixed: mixed === "true" });
for await (const method of createInterface({ input: process.stdin })) done = done.then(() => load[method]());
process.exit(0);
