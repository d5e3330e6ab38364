// The part of the `ws` package that the server uses. xtask/src/build_web.rs copies that package into this directory of
// the build, so that skylark-mq has no dependencies and its tarball installs offline.

import type { IncomingMessage } from "node:http";
import type { Duplex } from "node:stream";
import type { ServerSocket } from "../../server/types.js";

export class WebSocketServer {
  constructor(options: { noServer: true; maxPayload: number });
  handleUpgrade(request: IncomingMessage, socket: Duplex, head: Buffer, done: (socket: ServerSocket) => void): void;
}

export function createWebSocketStream(socket: ServerSocket): Duplex;
