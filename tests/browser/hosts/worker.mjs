// A Durable Object whose options the test chooses. `/state` reports on it without starting the broker.
//
// The option `test` configures this file:
// - `maxAlarmMs` makes every alarm fire within that time.
// - `failedStarts` is the number of starts that fail after the first one.
// - `extraBytes` is added to the size of the database.
// - `isUnmarked` removes the marker of the Free plan's defaults, which older stores lack.
// - `archiveUrl` is the address of the initial archive.

import { BrokerObject } from "skylark-mq/cloudflare";

/** @type {WebAssembly.Memory[]} */
const memories = [];
let starts = 0;
const { instantiate } = WebAssembly;
WebAssembly.instantiate = async (module, imports) => {
  const instance = await instantiate(module, imports);
  memories.push(instance.exports.memory);
  return instance;
};

export class Shop extends BrokerObject {
  /** `getAlarm` also returns null from just before the handler starts until it ends. */
  #hasAlarm = false;

  constructor(ctx, env) {
    super(ctx, env);
    const { maxAlarmMs = Infinity, extraBytes = 0, isUnmarked } = JSON.parse(env.OPTIONS).test ?? {};
    const { sql } = ctx.storage;
    if (isUnmarked) sql.exec("DELETE FROM skylark WHERE space = 'meta' AND key = '$freePlanDefaults'");
    const size = () => Reflect.get(Object.getPrototypeOf(sql), "databaseSize", sql) + extraBytes;
    Object.defineProperty(sql, "databaseSize", { get: size });
    for (const name of ["setAlarm", "deleteAlarm"]) {
      const original = ctx.storage[name].bind(ctx.storage);
      ctx.storage[name] = (at) => {
        this.#hasAlarm = name === "setAlarm";
        return this.#hasAlarm ? original(Math.min(at, Date.now() + maxAlarmMs)) : original();
      };
    }
  }

  options() {
    starts++;
    const { test: { failedStarts = 0, archiveUrl } = {}, ...options } = JSON.parse(this.env.OPTIONS);
    if (starts > 1 && starts <= 1 + failedStarts) throw new Error("the test fails this start");
    return { ...options, initialArchive: archiveUrl && (async () => (await fetch(archiveUrl)).body) };
  }

  archive() {
    return this.withArchive((archive) => new Response(archive).arrayBuffer());
  }

  revoke() {
    return this.withOperator((operator) => operator.disconnectSubject("tokens", "alice"));
  }

  async state() {
    const wasmBytes = memories.reduce((bytes, memory) => bytes + memory.buffer.byteLength, 0);
    const { storage } = this.ctx;
    const rowBytes = storage.sql.exec("SELECT max(length(value)) AS bytes FROM skylark").one().bytes;
    const alarm = await storage.getAlarm();
    const { databaseSize } = storage.sql;
    return { starts, alarm: alarm ?? (this.#hasAlarm ? Date.now() : null), wasmBytes, rowBytes, databaseSize };
  }
}

export default {
  async fetch(request, env) {
    const shop = env.SHOP.getByName("test");
    const { pathname } = new URL(request.url);
    if (pathname === "/archive") return new Response(await shop.archive());
    if (pathname === "/revoke") return Response.json(await shop.revoke());
    return pathname === "/state" ? Response.json(await shop.state()) : shop.fetch(request);
  },
};
