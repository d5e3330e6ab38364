// Drives WebKitGTK over classic WebDriver, on a virtual X display.
//
// WebKitWebDriver serves one session, and a session has one storage area, so each context has its own driver process.
// A session runs one command at a time, in its current window. `evaluate` therefore starts the function and polls for
// the result, which lets other tabs run commands in between.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout as delay } from "node:timers/promises";
import { startRefusingProxy } from "./proxy.mjs";

/** @import { Browser, Context, Page } from "./index.mjs" */
/** @typedef {(method: string, path: string, body?: object) => Promise<any>} Send Sends one WebDriver command. */

const POLL_MS = 20;
/** Long enough for a loaded host. */
const TIMEOUT_MS = 120_000;
const FIRST_START_TIMEOUT_MS = 15_000;

// A signal does not reach the browsers' process groups, and by default skips the `exit` listeners that stop them.
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));

/**
 * @param {string} locale
 * @returns {Promise<Browser>}
 */
export async function launchWebKit(locale) {
  const display = await startProcess("Xvfb", ["-displayfd", "1", "-nolisten", "tcp", "-screen", "0", "1280x900x24"]);
  const [number] = await Promise.race([once(display.stdout, "data"), display.failure]);
  const proxy = await startRefusingProxy();
  const env = {
    PATH: process.env.PATH,
    HOME: process.env.HOME,
    DISPLAY: `:${String(number).trim()}`,
    LANG: locale,
    LANGUAGE: locale,
    NO_AT_BRIDGE: "1",
    // Software OpenGL would take most of the CPU time.
    WEBKIT_DISABLE_COMPOSITING_MODE: "1",
  };
  /** @type {Context[]} */
  const contexts = [];
  return {
    async newContext() {
      const context = await createContext(env, proxy.port);
      contexts.push(context);
      return context;
    },
    async close() {
      await Promise.all(contexts.map((context) => context.close()));
      await Promise.all([display.stop(), proxy.close()]);
    },
  };
}

/**
 * @param {NodeJS.ProcessEnv} env
 * @param {number} proxyPort
 * @returns {Promise<Context>}
 */
async function createContext(env, proxyPort) {
  const { send, stop } = await startSession(env, proxyPort);
  // The first window stays empty, because closing the last window would end the session.
  const firstWindow = await send("GET", "/window");
  let currentWindow = firstWindow;
  let queue = Promise.resolve();
  /** @type {(handle: string) => Send} */
  const inWindow = (handle) => (method, path, body) => {
    const result = queue.then(async () => {
      if (currentWindow !== handle) await send("POST", "/window", { handle });
      currentWindow = handle;
      return send(method, path, body);
    });
    queue = result.catch(() => undefined);
    return result;
  };
  /** @type {Context} */
  const context = {
    async newPage() {
      const { handle } = await inWindow(firstWindow)("POST", "/window/new", { type: "tab" });
      return createPage(inWindow(handle), context);
    },
    close: stop,
  };
  return context;
}

/**
 * Starts a driver and its browser. WebKitGTK 2.50's MiniBrowser occasionally crashes while it starts, and the driver
 * then never responds, so an attempt that times out is repeated.
 *
 * @param {NodeJS.ProcessEnv} env
 * @param {number} proxyPort
 * @returns {Promise<{ send: Send, stop: () => Promise<void> }>}
 */
async function startSession(env, proxyPort) {
  const proxy = `127.0.0.1:${proxyPort}`;
  const alwaysMatch = {
    proxy: { proxyType: "manual", httpProxy: proxy, sslProxy: proxy, noProxy: ["127.0.0.1", "localhost"] },
    timeouts: { script: TIMEOUT_MS, pageLoad: TIMEOUT_MS },
  };
  for (let timeoutMs = FIRST_START_TIMEOUT_MS; ; timeoutMs *= 2) {
    const { base, stop } = await startDriver(env);
    try {
      const { sessionId } = await request("POST", `${base}/session`, { capabilities: { alwaysMatch } }, timeoutMs);
      return { send: (method, path, body) => request(method, `${base}/session/${sessionId}${path}`, body), stop };
    } catch (cause) {
      await stop();
      const timedOut = cause instanceof Error && cause.name === "TimeoutError";
      if (!timedOut || timeoutMs >= TIMEOUT_MS) throw new Error("cannot start a WebKit session", { cause });
    }
  }
}

/**
 * @param {NodeJS.ProcessEnv} env
 * @returns {Promise<{ base: string, stop: () => Promise<void> }>} `base` is the driver's URL.
 */
async function startDriver(env) {
  // The driver cannot report a port that the kernel chose, so borrow a free port from a listener.
  const { port, close: releasePort } = await startRefusingProxy();
  await releasePort();
  const { failure, stop } = await startProcess("WebKitWebDriver", ["--host=127.0.0.1", `--port=${port}`], env);
  const base = `http://127.0.0.1:${port}`;
  while (!(await Promise.race([request("GET", `${base}/status`).catch(() => false), failure]))) await delay(POLL_MS);
  return { base, stop };
}

/**
 * @param {Send} send
 * @param {Context} context
 * @returns {Page}
 */
function createPage(send, context) {
  /** @type {(script: string, ...args: unknown[]) => Promise<any>} */
  const execute = (script, ...args) => send("POST", "/execute/sync", { script, args });
  let calls = 0;
  return {
    goto: (url) => send("POST", "/url", { url }),
    reload: () => send("POST", "/refresh", {}),
    goBack: () => send("POST", "/back", {}),
    // Any command switches to the page's window first.
    bringToFront: () => send("GET", "/window"),
    async evaluate(run, argument) {
      const slot = `globalThis[Symbol.for("evaluate ${calls++}")]`;
      await execute(
        `${slot} = "{}";
        (async () => JSON.stringify({ done: true, value: await (${run})(JSON.parse(arguments[0]).argument) }))()
          .catch((error) => JSON.stringify({ done: true, error: error + "\\n" + error?.stack }))
          .then((outcome) => { ${slot} = outcome; });`,
        JSON.stringify({ argument }),
      );
      for (const deadline = Date.now() + TIMEOUT_MS; Date.now() < deadline; await delay(POLL_MS)) {
        const outcome = JSON.parse(await execute(`return ${slot} ?? "null";`));
        if (outcome === null) throw new Error("the page navigated before the page function returned");
        if (outcome.error !== undefined) throw new Error(`the page function failed: ${outcome.error}`);
        if (outcome.done) return outcome.value;
      }
      throw new Error(`the page function did not return within ${TIMEOUT_MS} ms: ${run}`);
    },
    context: () => context,
    close: () => send("DELETE", "/window"),
  };
}

/** @type {(method: string, url: string, body?: object, timeoutMs?: number) => Promise<any>} */
async function request(method, url, body, timeoutMs = TIMEOUT_MS) {
  const response = await fetch(url, { method, body: JSON.stringify(body), signal: AbortSignal.timeout(timeoutMs) });
  const { value } = await response.json();
  if (!response.ok) throw new Error(`WebDriver ${method} ${url} failed: ${value.error}: ${value.message}`);
  return value;
}

/**
 * Starts a program in its own process group, so that `stop` also ends the processes that it started. `failure` rejects
 * with the program's error output when it exits.
 *
 * @param {string} program
 * @param {string[]} args
 * @param {NodeJS.ProcessEnv} [env]
 */
async function startProcess(program, args, env = process.env) {
  const child = spawn(program, args, { env, detached: true, stdio: ["ignore", "pipe", "pipe"] });
  await once(child, "spawn").catch((cause) => {
    throw new Error(`cannot start ${program} (on Debian: apt-get install webkit2gtk-driver xvfb)`, { cause });
  });
  let errors = "";
  child.stderr.on("data", (data) => {
    errors += data;
  });
  const exited = once(child, "exit");
  const failure = exited.then(() => Promise.reject(new Error(`${program} exited: ${errors}`)));
  failure.catch(() => undefined);
  const kill = () => {
    if (child.pid !== undefined && child.exitCode === null && child.signalCode === null) process.kill(-child.pid);
  };
  process.once("exit", kill);
  const stop = async () => {
    process.off("exit", kill);
    kill();
    await exited;
  };
  return { stdout: child.stdout, failure, stop };
}
