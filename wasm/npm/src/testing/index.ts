// skylark-mq/testing: the real broker in a test's process, with a virtual clock.

import { duration } from "../check.js";
import { disposable } from "../dispose.js";
import { UsageError } from "../errors.js";
import type { Broker as BrokerGlue } from "../load.js";
import type { DeadLetter, Operator } from "../operator/types.js";
import { HttpRequests } from "../server/http.js";
import type { Port } from "../types.js";
import { namesOf, warnUnknown } from "../unknown-options.js";
import type { SingleNode } from "../wasm/server.js";
import { Channel } from "./channel.js";
import { ObservedClients } from "./clients.js";
import { VirtualClock } from "./clock.js";
import { instantiate } from "./modules.js";
import { realTime } from "./real-time.js";
import { Scheduler } from "./scheduler.js";
import type { TestBroker, TestBrokerOptions } from "./types.js";

/** The virtual time that the broker gets to register with its NameServer, in ms. */
const STARTUP_MS = 1000;
/** The memory that HTTP requests may use. */
const HTTP_BYTES = 256 << 20;
const UNITS: Readonly<Record<string, number>> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const MAX_ADVANCE_MS = 366 * 86_400_000;

/**
 * Starts a broker for a test in Node. Each broker has its own messages and its own clock. It changes no globals, opens
 * no ports, and does not keep the process alive.
 */
export async function startTestBroker(options: TestBrokerOptions = {}): Promise<TestBroker> {
  warnUnknown("startTestBroker", options, namesOf<TestBrokerOptions>({ idleTimeout: true, settings: true }));
  const idleTimeout = duration(options.idleTimeout ?? 4000, "idleTimeout");
  // The broker delivers delayed messages on whole seconds. Starting on one makes every run of a test the same.
  const clock = new VirtualClock(Math.ceil(Date.now() / 1000) * 1000 - STARTUP_MS, () => scheduler.schedule());
  /** The broker's connection to its NameServer. A registration may announce the topic that a consumer waits for. */
  class Registrations extends Channel {
    constructor() {
      super((task) => {
        clients.needsWake ||= clients.hasConsumer("starting", "troubled");
        clock.post(task);
      });
    }
  }
  const [brokerGlue, clientGlue, real] = await Promise.all([
    instantiate("server", { ...clock.globals, MessageChannel: Registrations }),
    instantiate("client", clock.globals),
    realTime(),
  ]);
  const clients = new ObservedClients(clientGlue);
  const scheduler: Scheduler = new Scheduler(clock, clients, real);
  const [node] = await Promise.all([
    openNode(brokerGlue, options),
    scheduler.advance(STARTUP_MS, Number.POSITIVE_INFINITY),
  ]);
  // A popped message waits for the monotonic clock, which a skip does not move.
  scheduler.nextDeliveryMs = () => (node.hasPoppedMessages() ? 0 : node.nextDeliveryMs());
  const dial = (address: string): object => {
    scheduler.checkOpen();
    const { port1, port2 } = new Channel((task) => clock.post(task));
    node.accept(address, port2);
    return port1;
  };
  const http = new HttpRequests(node.http(HTTP_BYTES, 0, true));
  let operator: Promise<Operator> | undefined;

  const broker: Omit<TestBroker, typeof Symbol.asyncDispose> = {
    get now() {
      return new Date(clock.globals.Date.now());
    },
    async connect(options = {}) {
      scheduler.checkOpen();
      return clients.connect({ dial } as unknown as Port, options);
    },
    async fetch(request) {
      scheduler.checkOpen();
      return http.fetch(request, "authorization");
    },
    idle: () => broker.advance(0),
    advance: async (duration) => scheduler.advance(parseDuration(duration), idleTimeout),
    deadLetters: async (group) => readDeadLetters(await broker.operator(), group),
    async operator() {
      scheduler.checkOpen();
      operator ??= import("./operator.js").then(({ openOperator }) => openOperator(dial, clock.globals));
      return operator;
    },
    async close() {
      // Streams write their last event in the tasks that this queues.
      http.shutDown();
      while (http.size > 0 && clock.runDue());
      scheduler.stop();
      clients.close();
      http.close();
      node.shut();
    },
  };
  disposable(broker, broker.close);
  return broker as TestBroker;
}

async function openNode(glue: BrokerGlue, { settings = {} }: TestBrokerOptions): Promise<SingleNode> {
  if (typeof settings !== "object" || settings === null) {
    throw new UsageError("invalid option settings: expected an object such as { transactionCheckMax: 3 }");
  }
  const options = {
    cluster: "DefaultCluster",
    autoCreateTopic: true,
    seed: 1n,
    store: undefined,
    strict: false,
    canary: undefined,
    settings: Object.entries(settings).map(([key, value]) => ({ key, value: String(value) })),
  };
  try {
    return await glue.SingleNode.open(options, () => undefined);
  } catch (error) {
    throw error instanceof RangeError ? new UsageError(error.message) : error;
  }
}

function parseDuration(value: number | string): number {
  const [, count, unit = ""] = /^(\d+(?:\.\d+)?)(ms|s|m|h|d)$/.exec(String(value)) ?? [];
  const ms = typeof value === "number" ? value : Math.round(Number(count) * Number(UNITS[unit]));
  if (Number.isInteger(ms) && ms >= 0 && ms <= MAX_ADVANCE_MS) return ms;
  const expected = 'whole milliseconds, or text such as "90s" or "5h", from 0 to "366d"';
  throw new UsageError(`invalid duration "${String(value)}": expected ${expected}`);
}

async function readDeadLetters(operator: Operator, group: string): Promise<DeadLetter[]> {
  const messages: DeadLetter[] = [];
  for (let cursor: string | null | undefined; cursor !== null;) {
    const page = await operator.listDeadLetters(group, { cursor, limit: 1000 });
    messages.push(...page.messages);
    cursor = page.older;
  }
  return messages.reverse();
}

export type * from "./types.js";
