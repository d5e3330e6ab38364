// The script of a tab cluster's worker. See tab.ts.
//
// Of all workers that have one kept store, in all tabs of an origin, one holds the store's Web Lock and runs the hub: the
// owner. The others are visitors: each link that a client opens there goes on over a BroadcastChannel of its own to the
// owner. A visitor waits for the lock, so when the owner's tab goes away the next one opens the store; what was open is
// told that it moved, and clients connect again by themselves.
//
// Must stay true: a hub runs only while the lock is held; who loses it shuts the hub first. That a stolen lock or a
// frozen tab harms nothing is not decided here, but in each transaction of the store (wasm/src/store/mod.rs).

import type { BridgeStatus } from "./bridge/types.js";
import { isClientGone } from "./client-presence.js";
import type { Hello } from "./connect-types.js";
import { attend, type Parent } from "./crew.js";
import { bytes, listeners, start as run } from "./load.js";
import type { FromWorker, Order, Start, TabEvent, ToWorker } from "./tab.js";
import { announceBridge, isBridgeAnnounced, type SharedSettings, shouldTakeOver } from "./tab/settings.js";
// Not loaded when it is needed: bundlers that make a worker one classic script, as Vite before 8, refuse that.
import * as glue from "./wasm/broker.js";

/** What workers of one store say to each other. */
type Word =
  | { readonly who: true }
  | { readonly here: string; readonly persist: Start["persist"]; readonly incarnation: string | undefined; readonly settings?: SharedSettings; readonly bridge?: BridgeStatus | undefined }
  /** A tab asks the owner to release the store. */
  | { readonly handOver: true; readonly to: string }
  | { readonly link: string; readonly to: string; readonly from: string; readonly address: string }
  | { readonly order: Order; readonly id: number; readonly to: string; readonly from: string }
  | { readonly answer: number; readonly to: string; readonly value?: Blob | undefined; readonly failed?: string }
  | { readonly event: TabEvent };

/** How long a visitor waits for a word of the owner before it says so, ms. */
const SILENCE_MS = 4_000;

const me = Array.from(crypto.getRandomValues(new Uint8Array(10)), (byte) => byte.toString(16).padStart(2, "0")).join("");
/** Links that clients want while there is nobody to link to. */
let waiting: Hello[] = [];
let hub: glue.SingleNode | undefined;
/** What others hear; only with a kept store. */
let house: BroadcastChannel | undefined;
/** The owner, when it is another. */
let owner: string | undefined;
/** Ends the time as owner. */
let release: (() => void) | undefined;
let stopping = false;
/** The value of the last `full` event. */
let isFull = false;
/** The latest status of this tab's bridge. */
let bridge: BridgeStatus | undefined;

function serve(parent: Parent<ToWorker, FromWorker>): void {
  const say = (message: FromWorker): void => parent.postMessage(message);
  const fail = (error: unknown): void => say({ failed: error instanceof Error ? error.message : String(error) });
  listeners.add(fail);
  let start: Start | undefined;
  parent.onmessage = ({ data }) => {
    if ("start" in data) {
      start = data.start;
      void bytes(() => new URL("./wasm/broker.wasm", import.meta.url)).then((module) => run(glue, module)).then(
        () => data.start.persist === false ? own(data.start, say) : share(data.start, say),
      ).catch(fail);
    } else if ("stop" in data) {
      stopping = true;
      void Promise.resolve(hub?.stop()).finally(() => {
        hub = undefined;
        release?.();
        house?.close();
        say({ stopped: true });
      });
    } else if ("order" in data) {
      const { order, id } = data;
      if (owner !== undefined) {
        orders.set(id, (value, failed) => say({ answer: id, value, failed }));
        house?.postMessage({ order, id, to: owner, from: me } satisfies Word);
      } else if (start !== undefined) {
        void obey(order, start, say).then(
          (value) => say({ answer: id, value }),
          (error: unknown) => say({ answer: id, failed: text(error) }),
        );
      }
    } else if ("bridge" in data) {
      if (hub === undefined) return;
      bridge = data.bridge;
      const event = { kind: "bridge", status: bridge } as const;
      say({ event });
      house?.postMessage({ event } satisfies Word);
    } else {
      link(data.link);
    }
  };
}

/** Opens the store and serves. */
async function own(start: Start, say: (message: FromWorker) => void): Promise<void> {
  const [seed = 0n] = crypto.getRandomValues(new BigUint64Array(1));
  const { cluster, autoCreateTopic, persist, store, limits, settings } = start;
  const wasFull = isFull;
  isFull = false;
  const tell = (event: TabEvent): void => {
    if (event.kind === "full") isFull = event.full;
    say({ event });
    house?.postMessage({ event } satisfies Word);
  };
  const releaseLocks = async (holder: string): Promise<void> => {
    if ((await isClientGone(holder)) && (await opening) === hub) hub?.releaseLocks(holder);
  };
  const opening = glue.SingleNode.open(
    { cluster, autoCreateTopic, seed, store: persist === false ? undefined : store, strict: persist === "strict", canary, ...limits, settings: [{ key: "cleanFileForciblyEnable", value: settings.keepUnread ? "default" : "true" }] },
    (event: glue.HubEvent) => {
      if (event.kind === "locksWanted") return void releaseLocks(event.holder);
      if (event.kind !== "failed") return tell(event);
      if (event.why === "fenced") tell({ kind: "fenced" });
      if (event.why === "failed") return say({ failed: event.message });
      // The store is another's, or a new one is to be begun: whoever gets the lock does it.
      queueMicrotask(() => {
        if (hub === opened) end();
      });
    },
  );
  const opened = await opening;
  if (wasFull && !isFull) tell({ kind: "full", full: false });
  canary = opened.incarnation();
  hub = opened;
  owner = undefined;
  cut("the cluster moved to this tab");
  for (const hello of waiting.splice(0)) link(hello);
  bridge = start.bridge;
  say({ ready: { owner: true, persist, incarnation: canary, settings, bridge } });
  house?.postMessage({ here: me, persist, incarnation: canary, settings, bridge } satisfies Word);
}

/** The incarnation that was here the last time. */
let canary: string | undefined;

function end(): void {
  hub?.shut();
  hub = undefined;
  release?.();
}

/** Takes part in a store that many tabs have: as its owner once the lock is free, and as a visitor until then. */
function share(start: Start, say: (message: FromWorker) => void): void {
  canary = start.canary;
  const name = start.store;
  house = new BroadcastChannel(name);
  house.onmessage = ({ data }: MessageEvent<Word>) => heard(data, start, say);
  // Held as long as this worker lives: who gets it knows that it is gone.
  void navigator.locks.request(`${name} ${me}`, () => new Promise(() => undefined));
  if (start.bridge !== undefined) announceBridge(name);
  const queue = (): void => {
    void navigator.locks.request(name, async () => {
      if ((start.bridge === undefined && (await isBridgeAnnounced(name))) || stopping) return undefined;
      const held = new Promise<void>((resolve) => {
        release = resolve;
      });
      return own(start, say).then(() => held);
    }).catch((error: unknown) => {
      // Stolen: someone else is the owner now.
      if (!(error instanceof DOMException && error.name === "AbortError")) return say({ failed: text(error) });
      say({ event: { kind: "fenced" } });
      end();
    }).then(() => {
      release = undefined;
      if (stopping) return;
      queue();
      house?.postMessage({ who: true } satisfies Word);
    });
  };
  queue();
  house.postMessage({ who: true } satisfies Word);
  setTimeout(() => {
    if (hub === undefined && owner === undefined && release === undefined) say({ event: { kind: "waiting" } });
  }, SILENCE_MS);
}

function heard(word: Word, start: Start, say: (message: FromWorker) => void): void {
  if ("who" in word) {
    if (hub !== undefined) house?.postMessage({ here: me, persist: start.persist, incarnation: canary, settings: start.settings, bridge } satisfies Word);
  } else if ("here" in word) {
    if (!word.settings?.hasDedup) return say({ failed: "a tab with skylark-mq 0.1.0 owns the cluster; close or reload that tab, then reload this one" });
    if (shouldTakeOver(start.settings, word.settings)) {
      return house?.postMessage({ handOver: true, to: word.here } satisfies Word);
    }
    if (owner === word.here && canary === word.incarnation) return;
    // Two that both believe to be the owner: the one whose lock was stolen learns it from its store.
    if (hub !== undefined) return;
    owner = word.here;
    canary = word.incarnation;
    cut("the cluster moved to another tab");
    for (const hello of waiting.splice(0)) link(hello);
    say({ ready: { owner: false, persist: word.persist, incarnation: canary, settings: word.settings, bridge: word.bridge } });
  } else if ("event" in word) {
    // An owner ignores the events of the owner that it replaced. "fenced" would stop this tab's bridge.
    if (hub === undefined) say({ event: word.event });
    if (hub === undefined && word.event.kind === "full") isFull = word.event.full;
  } else if (word.to !== me) {
    return;
  } else if ("handOver" in word) {
    if (hub !== undefined) end();
  } else if ("link" in word) {
    if (hub !== undefined) receive(hub, word.link, word.from, word.address, start.store);
  } else if ("order" in word) {
    const { id, from: to } = word;
    void obey(word.order, start, say).then(
      (value) => house?.postMessage({ answer: id, to, value } satisfies Word),
      (error: unknown) => house?.postMessage({ answer: id, to, failed: text(error) } satisfies Word),
    );
  } else {
    orders.get(word.answer)?.(word.value, word.failed);
    orders.delete(word.answer);
  }
}

const orders = new Map<number, (value: Blob | undefined, failed: string | undefined) => void>();

/** What only the owner can do. */
async function obey(order: Order, start: Start, say: (message: FromWorker) => void): Promise<Blob | undefined> {
  const running = hub;
  if (running === undefined) throw new Error("the cluster's store is not open; retry later");
  const { store, persist } = start;
  if (order.do === "export") {
    const pieces: Blob[] = [];
    let small: Uint8Array<ArrayBuffer>[] = [];
    let size = 0;
    const gather = (): void => void pieces.push(new Blob(small.splice(0)));
    await running.export((bytes) => {
      small.push(bytes);
      // A browser keeps a large blob on its disk.
      size += bytes.length;
      if (size >= PIECE) {
        size = 0;
        gather();
      }
    });
    gather();
    return new Blob(pieces, { type: "application/octet-stream" });
  }
  if (persist === false) {
    if (order.do === "import") throw new Error("cannot import: the cluster is in memory; start it with the persist option");
  } else if (order.do === "import") {
    await read(order.file, undefined);
  }
  hub = undefined;
  await running.stop();
  try {
    if (persist !== false) await (order.do === "import" ? read(order.file, store) : glue.erase(store));
  } finally {
    // What is meant is no accident.
    canary = undefined;
    await own(start, say);
  }
  return undefined;
}

/** A piece of an export, bytes. */
const PIECE = 8 << 20;

async function read(file: Blob, store: string | undefined): Promise<void> {
  const into = await glue.Import.begin(store);
  const reader = file.stream().getReader();
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return into.finish();
    await into.push(value);
  }
}

/** Links of this worker's clients that go to another tab. */
const lines = new Set<() => void>();

/** A client wants to be linked to an address. */
function link({ address, port }: Hello): void {
  if (hub !== undefined) return hub.accept(address, port);
  if (owner === undefined) return void waiting.push({ address, port });
  const id = `${me} ${crypto.getRandomValues(new Uint32Array(2)).join(".")}`;
  const line = new BroadcastChannel(id);
  const close = (): void => {
    line.close();
    port.close();
    lines.delete(over);
  };
  const over = (): void => {
    line.postMessage(moved);
    port.postMessage(moved);
    close();
  };
  line.onmessage = ({ data }: MessageEvent<ArrayBuffer | string | null>) => {
    if (typeof data === "object" && data !== null) return port.postMessage(data, [data]);
    port.postMessage(data);
    if (data !== null) close();
  };
  port.onmessage = ({ data }: MessageEvent<ArrayBuffer | string>) => {
    line.postMessage(data);
    if (typeof data === "string") close();
  };
  lines.add(over);
  house?.postMessage({ link: id, to: owner, from: me, address } satisfies Word);
}

let moved = "";

/** Ends the links that go to another tab: their clients ask again. */
function cut(why: string): void {
  moved = why;
  for (const over of [...lines]) over();
}

/** Links that came from other tabs, by the tab. */
const visitors = new Map<string, Set<BroadcastChannel>>();

/** Takes a link from another tab. A BroadcastChannel has what the hub uses of a MessagePort. */
function receive(hub: glue.SingleNode, id: string, from: string, address: string, store: string): void {
  const line = new BroadcastChannel(id);
  let known = visitors.get(from);
  if (known === undefined) {
    visitors.set(from, (known = new Set()));
    void navigator.locks.request(`${store} ${from}`, () => {
      for (const line of visitors.get(from) ?? []) line.dispatchEvent(new MessageEvent("message", { data: "the client's tab closed" }));
      visitors.delete(from);
    });
  }
  known.add(line);
  hub.accept(address, line as unknown as MessagePort);
}

function text(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

attend(serve);
