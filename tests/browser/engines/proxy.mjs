// Keeps a browser on loopback. Firefox and WebKit use this proxy for every other address, and it forwards nothing.

import { once } from "node:events";
import { createServer } from "node:net";

/**
 * Starts a proxy that closes every connection.
 *
 * @returns {Promise<{ port: number, close: () => Promise<void> }>}
 */
export async function startRefusingProxy() {
  const server = createServer((socket) => socket.destroy());
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  return { port, close: () => new Promise((resolve) => server.close(() => resolve())) };
}
