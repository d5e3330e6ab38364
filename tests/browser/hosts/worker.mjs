// A Durable Object whose options the test chooses. `/state` reports on it without starting the broker.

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
    for (const name of ["setAlarm", "deleteAlarm"]) {
      const original = ctx.storage[name].bind(ctx.storage);
      ctx.storage[name] = (...args) => {
        this.#hasAlarm = name === "setAlarm";
        return original(...args);
      };
    }
  }

  options() {
    starts++;
    return JSON.parse(this.env.OPTIONS);
  }

  async state() {
    const wasmBytes = memories.reduce((bytes, memory) => bytes + memory.buffer.byteLength, 0);
    const { storage } = this.ctx;
    const rowBytes = storage.sql.exec("SELECT max(length(value)) AS bytes FROM skylark").one().bytes;
    const alarm = await storage.getAlarm();
    return { starts, alarm: alarm ?? (this.#hasAlarm ? Date.now() : null), wasmBytes, rowBytes };
  }
}

export default {
  async fetch(request, env) {
    const shop = env.SHOP.getByName("test");
    return new URL(request.url).pathname === "/state" ? Response.json(await shop.state()) : shop.fetch(request);
  },
};
