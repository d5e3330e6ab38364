// Keeps the page's own files in the browser, so that it opens without a network after the first visit: the cluster in this tab, the Lab and
// the lessons need none. A service worker; vite.config.ts gives it the name sw.js.

/// <reference lib="webworker" />

const worker = self as unknown as ServiceWorkerGlobalScope;
const CACHE = "skylark-page";

worker.addEventListener("install", (event) => {
  event.waitUntil(worker.skipWaiting());
});

worker.addEventListener("activate", (event) => {
  event.waitUntil(worker.clients.claim());
});

worker.addEventListener("fetch", (event) => {
  const { request } = event;
  const url = new URL(request.url);
  if (request.method !== "GET" || url.origin !== worker.location.origin || request.cache === "no-store") return;
  event.respondWith(answer(event, url.pathname.includes("/assets/")));
});

/** Files whose name has a hash never change. For all others the server counts, as long as it answers. */
async function answer(event: FetchEvent, isHashed: boolean): Promise<Response> {
  const { request } = event;
  const cache = await caches.open(CACHE);
  // The token and the like stand behind the name.
  const kept = await cache.match(request, { ignoreSearch: true }).then(withoutRedirect);
  if (isHashed && kept !== undefined) return kept;
  try {
    const answer = await fetch(request);
    // Whether the server is well, for example, is never kept.
    const mayKeep = answer.ok && answer.type === "basic" && !answer.headers.get("Cache-Control")?.includes("no-store");
    // Where the browser has no room, the page works as if nothing was kept.
    if (mayKeep) event.waitUntil(keep(cache, request, answer.clone()).catch(() => undefined));
    return answer;
  } catch (error) {
    if (kept !== undefined) return kept;
    throw error;
  }
}

/** Browsers refuse a redirected response for a navigation, and many static hosts redirect `NAME.html` to `NAME`. */
function withoutRedirect(response: Response | undefined): Response | undefined {
  return response?.redirected ? new Response(response.body, response) : response;
}

async function keep(cache: Cache, request: Request, answer: Response): Promise<void> {
  const page = request.mode === "navigate" ? await answer.clone().text() : null;
  await cache.put(request, answer);
  if (page !== null) await forget(cache, page);
}

/** A new page has other scripts: when it names none of the old ones, what belongs to them goes. */
async function forget(cache: Cache, page: string): Promise<void> {
  const entry = /assets\/index-[\w-]+\.js/.exec(page)?.[0];
  const known = await cache.match("entry");
  if (entry === undefined || (await known?.text()) === entry) return;
  if (known !== undefined) for (const request of await cache.keys()) if (request.url.includes("/assets/")) await cache.delete(request);
  await cache.put("entry", new Response(entry));
}
