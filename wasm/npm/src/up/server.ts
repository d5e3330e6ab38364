// The development server: connects the sockets of two loopback ports to an embedded NameServer and broker.

import { createServer, type IncomingMessage, STATUS_CODES } from "node:http";
import { join } from "node:path";
import type { Duplex } from "node:stream";
import { setImmediate } from "node:timers/promises";
import type { SkylarkError } from "../errors.js";
import { EmbeddedBroker, SERVER_SOCKET_LIMITS } from "../server/broker.js";
import { API_PATH } from "../server/http.js";
import type { BrokerEvent } from "../server/types.js";
import { openSqliteFile } from "../sqlite/drivers.js";
import type { SqliteStorage } from "../sqlite/index.js";
import { TAB_NAMESRV } from "../way.js";
import { isSameToken, loadAccessToken } from "./access-token.js";
import { serveApi } from "./api.js";
import type { Config } from "./config.js";
import { listen, type Protocols } from "./listener.js";
import type { Options } from "./options.js";
import { checkOrigin } from "./origins.js";
import { respond, sendText } from "./site.js";
import { createWebSocketStream, WebSocketServer } from "./ws/wrapper.mjs";

/** Maximum size of an incoming WebSocket message. An older client that signs requests sends each frame as one message. */
const MAX_MESSAGE_BYTES = 17 << 20;

/** As on the native server, an upload has no time limit as a whole. */
const HTTP_OPTIONS = { maxHeaderSize: 32 << 10, keepAliveTimeout: 10_000, requestTimeout: 0, headersTimeout: 10_000 };

export interface DevServer {
  readonly namesrv: string;
  readonly broker: string;
  /** The console's URL. It has the access token only with `--tokens`. */
  readonly playground: string;
  /** Saves the broker's state and closes all connections. */
  close(): Promise<void>;
}

/** Starts the server. If this fails, the caller must exit to release the ports. */
export async function startServer(
  options: Options,
  config: Config | undefined,
  on: (event: BrokerEvent) => void,
): Promise<DevServer> {
  const namesrvListener = await listen(options.port, "--port");
  const brokerListener = await listen(options.brokerPort, "--broker-port");
  const broker = await EmbeddedBroker.open(
    { tokens: config?.tokens ?? options.tokens, on },
    {
      openStorage: () => openStorage(options.dir),
      sockets: SERVER_SOCKET_LIMITS,
      loopbackPort: brokerListener.port,
      fileSettings: config?.settings,
    },
  );
  // With --tokens, there is no user to sign in as, and TCP clients have full access anyway.
  const printsToken = options.tokens !== undefined;
  const accessToken = broker.isAuthenticationEnabled ? await loadAccessToken(options.dir, printsToken) : undefined;
  namesrvListener.serve(protocols(broker, TAB_NAMESRV, options, accessToken));
  brokerListener.serve(protocols(broker, brokerListener.address, options, accessToken));
  const close = async (): Promise<void> => {
    await broker.close();
    // The last responses reach their sockets in the next task.
    await setImmediate();
    namesrvListener.close();
    brokerListener.close();
  };
  const playground = `http://${namesrvListener.address}/${printsToken ? `#token=${accessToken}` : ""}`;
  return { namesrv: namesrvListener.address, broker: brokerListener.address, playground, close };
}

async function openStorage(dir: string | undefined): Promise<SqliteStorage | undefined> {
  if (dir === undefined) return undefined;
  return openSqliteFile(join(dir, "broker.db")).catch((error: SkylarkError) => {
    const { message } = error.cause instanceof Error ? error.cause : error;
    const reason = error.codeName === "STORAGE_LOCKED" ? "it is in use; stop the other server, or" : `${message};`;
    throw new Error(`cannot open the data directory ${dir}: ${reason} choose another directory with --dir`);
  });
}

/** Returns the handlers for the port of the server at `address`. Without authentication, there is no `accessToken`. */
function protocols(
  broker: EmbeddedBroker,
  address: string,
  { origins, tokens }: Options,
  accessToken: string | undefined,
): Protocols {
  const isOpen = accessToken === undefined;
  const webSockets = new WebSocketServer({ noServer: true, maxPayload: MAX_MESSAGE_BYTES });
  const http = createServer(HTTP_OPTIONS, (request, response) => {
    const refusal = checkOrigin(request.headers, origins);
    if (refusal !== undefined) sendText(response, 403, refusal);
    else if (request.url?.startsWith(API_PATH)) void serveApi(broker, request, response);
    else void respond(request, response, isOpen);
  });
  http.on("upgrade", (request: IncomingMessage, socket: Duplex, head: Buffer) => {
    const [path, query] = (request.url ?? "").split("?");
    const refusal = checkOrigin(request.headers, origins);
    if (refusal !== undefined) return refuseUpgrade(socket, 403, refusal);
    if (path !== "/ws") return refuseUpgrade(socket, 404, "unknown path; connect to /ws");
    const parameters = new URLSearchParams(query);
    const [to, token] = [parameters.get("to") ?? address, parameters.get("token")];
    const hasToken = !isOpen && token !== null;
    if (hasToken && !isSameToken(token, accessToken)) {
      return refuseUpgrade(
        socket,
        403,
        "the access token is wrong; use the one in skylark/token of the data directory",
      );
    }
    webSockets.handleUpgrade(request, socket, head, (webSocket) => {
      // The console waits for the empty message with which the native server's relay confirms a connection.
      if (hasToken && parameters.has("to")) webSocket.send(new Uint8Array());
      if (isOpen || hasToken) pipe(createWebSocketStream(webSocket), broker, to);
      else broker.accept(webSocket, gatewayUrl(to));
    });
  });
  // With --tokens, TCP clients keep full access.
  const serve = !isOpen && tokens === undefined ? acceptStream : pipe;
  return { http, remoting: (socket) => serve(socket, broker, address) };
}

function gatewayUrl(to: string): string {
  return `?gateway&${new URLSearchParams({ to })}`;
}

/** Connects a byte stream to the server at `address`. The client must present credentials. */
function acceptStream(stream: Duplex, broker: EmbeddedBroker, address: string): void {
  const socket = {
    send: (bytes: Uint8Array) => stream.write(bytes),
    close: () => stream.end(() => stream.destroy()),
    terminate: () => stream.destroy(),
    getBufferedAmount: () => stream.writableLength,
  };
  const { message, close } = broker.accept(socket, gatewayUrl(address));
  stream.on("data", message).on("close", close);
}

let lastRefusal = "";

/** Refuses a WebSocket and prints the reason, which browsers hide from the page. */
function refuseUpgrade(socket: Duplex, status: number, reason: string): void {
  if (reason !== lastRefusal) console.error(`warning: refused a WebSocket: ${reason}`);
  lastRefusal = reason;
  const head = `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nConnection: close\r\nContent-Type: text/plain`;
  socket.end(`${head}\r\n\r\n${reason}\n`, () => socket.destroy());
}

/** Connects a byte stream to the server at `address`, with all permissions. */
function pipe(stream: Duplex, broker: EmbeddedBroker, address: string): void {
  stream.on("error", () => undefined);
  if (broker.isClosed) return void stream.destroy();
  const port = broker.dial(address);
  port.onmessage = ({ data }) => {
    if (typeof data === "string") stream.end();
    // Read no more requests while the client does not read its responses.
    else if (data !== null && !stream.write(new Uint8Array(data))) stream.pause();
  };
  const close = (): void => {
    port.postMessage("the client closed the connection");
    port.close();
  };
  stream.on("data", (bytes: Buffer) => port.postMessage(bytes));
  stream.on("drain", () => stream.resume());
  stream.on("end", close).on("close", close);
}
