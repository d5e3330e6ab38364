// Responds to HTTP requests: the console's files and the health checks.

import { readFile } from "node:fs/promises";
import type { IncomingMessage, ServerResponse } from "node:http";
import { extname } from "node:path";

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  ".html": "text/html; charset=utf-8",
  ".css": "text/css",
  ".js": "text/javascript",
  ".wasm": "application/wasm",
};

/** The native server's headers (SEC-15). */
const CONSOLE_HEADERS = {
  "content-security-policy":
    "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; connect-src 'self' ws://127.0.0.1:* ws://localhost:*; " +
    "style-src 'self'; img-src 'self' data:; font-src 'self'; worker-src 'self'; require-trusted-types-for 'script'; " +
    "frame-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  "cross-origin-opener-policy": "same-origin",
  "cross-origin-resource-policy": "same-origin",
  "x-content-type-options": "nosniff",
  "referrer-policy": "no-referrer",
};

/** The frame for the editor's scripts declares its own policy. */
const SANDBOX_HEADERS = { "content-security-policy": "connect-src 'none'; frame-ancestors 'self'" };

/** Responds to a request whose origin is allowed. `isOpen` is whether authentication is disabled. */
export async function respond(request: IncomingMessage, response: ServerResponse, isOpen: boolean): Promise<void> {
  const { method, url = "" } = request;
  const [path = ""] = url.split("?");
  if (method !== "GET" && method !== "HEAD") {
    return sendText(response.setHeader("allow", "GET, HEAD"), 405, "this path supports only GET and HEAD");
  }
  if (path === "/livez" || path === "/readyz") return sendText(response, 200, "ok");
  const file = fileOf(path);
  const body = file && (await readFile(new URL(file, import.meta.url)).catch(() => undefined));
  if (!body) return sendText(response, 404, "not found");
  const type = CONTENT_TYPES[extname(file)] ?? "application/octet-stream";
  const headers = { ...CONSOLE_HEADERS, ...(path.startsWith("/assets/sandbox-frame-") && SANDBOX_HEADERS) };
  // `dev` tells the console that it has no simulator, and `open` that it needs no token.
  response.setHeader("skylark-server", isOpen ? "namesrv; dev; open" : "namesrv; users; dev");
  response.writeHead(200, { ...headers, "content-type": type, "content-length": body.length }).end(body);
}

export function sendText(response: ServerResponse, status: number, text: string): void {
  response.writeHead(status, { "content-type": "text/plain", "x-content-type-options": "nosniff" }).end(`${text}\n`);
}

/** Returns the file for a URL's path, relative to this module. */
function fileOf(path: string): string | undefined {
  if (path === "/" || path === "/index.html") return "console/index.html";
  const name = /^\/assets\/(\w[\w.-]*)$/.exec(path)?.[1];
  if (name === undefined) return undefined;
  // xtask/src/play.rs leaves out the bundler's copies of the package's wasm modules, whose names have a hash.
  const isShared = name.endsWith(".wasm") || name.includes(".inline-");
  return isShared ? `../wasm/${name.replace(/-[\w-]+/, "")}` : `console/assets/${name}`;
}
