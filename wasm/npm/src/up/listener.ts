// A loopback port that serves both RocketMQ's remoting protocol and HTTP.

import { once } from "node:events";
import type { Server as HttpServer } from "node:http";
import { type AddressInfo, createServer, type Socket } from "node:net";

/** A remoting frame starts with its length in four bytes, and has at most 16 MiB. HTTP starts with ASCII text. */
const MAX_FIRST_REMOTING_BYTE = 1;

export interface Protocols {
  remoting(socket: Socket): void;
  readonly http: HttpServer;
}

export interface Listener {
  readonly port: number;
  readonly address: string;
  /** Starts serving. Earlier connections wait for this call. */
  serve(protocols: Protocols): void;
  /** Closes the port and its connections. */
  close(): void;
}

/** Listens on `port`. An error names `flag` as the way to choose another port. */
export async function listen(port: number, flag: string): Promise<Listener> {
  const sockets = new Set<Socket>();
  let serve: Listener["serve"] = () => undefined;
  const ready = new Promise<Protocols>((resolve) => {
    serve = resolve;
  });
  const server = createServer({ noDelay: true }, (socket) => {
    sockets.add(socket);
    socket.on("error", () => undefined).on("close", () => sockets.delete(socket));
    void ready.then((protocols) => detectProtocol(socket, protocols));
  });
  try {
    await once(server.listen(port, "127.0.0.1"), "listening");
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    const reason = code === "EADDRINUSE" ? "it is in use; stop the process that uses it, or" : `${message};`;
    throw new Error(`cannot listen on port ${port}: ${reason} choose another port with ${flag}`);
  }
  const bound = server.address() as AddressInfo;
  const close = (): void => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
  return { port: bound.port, address: `${bound.address}:${bound.port}`, serve, close };
}

function detectProtocol(socket: Socket, { remoting, http }: Protocols): void {
  socket.once("data", (bytes: Buffer) => {
    socket.pause().unshift(bytes);
    if (bytes.readUInt8() <= MAX_FIRST_REMOTING_BYTE) remoting(socket);
    else http.emit("connection", socket);
    socket.resume();
  });
}
