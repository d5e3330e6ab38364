// The Node.js servers of `cargo xtask bench http`. Prints its address, and serves until its input closes.
// Usage: node bench-http.mjs bare|fetch|broker FILE

import { execFileSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { buildOnce } from "./build-once.mjs";

const target = process.env.CARGO_TARGET_DIR ?? join(import.meta.dirname, "../../target");
const TOOLS = ["hono@5.0.6", "@hono/node-server@2.2.0"];
const [dir, kind, storage] = [join(target, "http-peers"), ...process.argv.slice(2)];
const adapt = (fetch) => createRequire(join(dir, "package.json"))("@hono/node-server").getRequestListener(fetch);

const listeners = {
  bare: () => (request, response) => request.on("end", () => response.end("{}\n")).resume(),
  fetch: () =>
    adapt(async (request) => {
      for await (const _ of request.body);
      return new Response("{}\n");
    }),
  async broker() {
    const { openBroker } = await import(pathToFileURL(join(target, "npm/skylark-mq/server.js")));
    const policies = [{ resource: "Topic:bench", actions: ["Sub"] }];
    const broker = await openBroker({ storage, tokens: { secret: crypto.randomUUID(), policies } });
    const operator = await broker.operator();
    await operator.createUser("bench", { password: "bench-password" });
    await operator.grant("bench", ["Topic:bench"], ["Pub"]);
    return adapt(broker.fetch);
  },
};

mkdirSync(dir, { recursive: true });
buildOnce(dir, TOOLS.join(), () => execFileSync("npm", ["install", "--prefix", dir, "--ignore-scripts", ...TOOLS]));
const server = createServer(await listeners[kind]());
server.listen(0, "127.0.0.1", () => console.log(`127.0.0.1:${server.address().port}`));
process.stdin.on("end", () => process.exit()).resume();
