// The npm package's error for a broker that advertises an address which the client cannot reach.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { connectHere, startServer } from "./support.mjs";

for (const failure of ["refused", "timed out"]) {
  test(`a ${failure} connection names the advertised address and the setting`, async (t) => {
    // A listener that never answers the WebSocket handshake makes the connection time out.
    const listener = createServer((socket) => socket.on("error", () => undefined).resume());
    await once(listener.listen(0, "127.0.0.1"), "listening");
    const advertised = `127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (listener.address()).port}`;
    const server = await startServer("--advertise", advertised);
    t.after(() => server.stop());
    if (failure === "refused") listener.close();
    else listener.unref();

    const client = await connectHere(server);
    t.after(() => client.close());
    const message = new RegExp(`${advertised}.*--advertise \\(brokerIP1\\)`);
    await assert.rejects(client.producer().send({ topic: "orders", body: "x" }), { message });
  });
}
