// Connects the clients of a test broker, and observes their work.
//
// The observers wrap methods of each client and consumer, so that the main client carries no code for tests.

import type { WasmClient } from "../client.js";
import { connectWith } from "../connect.js";
import type { WasmConsumer } from "../consumer.js";
import type { ConsumerFields } from "../consumer-source.js";
import type { Client as Glue } from "../load.js";
import type { ConnectOptions, Port } from "../types.js";
import type { DriverOptions, Host } from "../wasm/client.js";

/** An ordered retry with at most this delay, in ms, happens before the scheduler considers the clients quiet. */
const SHORT_DELAY_MS = 60_000;

interface Member {
  readonly consumer: WasmConsumer;
  readonly topic: string;
  /** Undefined for a consumer that shares no queues with others. */
  readonly group: string | undefined;
  /** Whether the body of a `for await` loop is running. */
  isInLoop: boolean;
}

export class ObservedClients {
  /** Set when the wasm module reports anything to a client, which may run the test's code. */
  hasEvents = false;
  /** Set when a client receives messages or transaction checks. */
  hasReceived = false;
  /** Set when a consumer joins or leaves a group in which several members remain. */
  isRebalancing = false;
  /** Set when a consumer may be in a backoff whose cause is gone. */
  needsWake = false;
  /** Set once a message may wait for the monotonic clock: for a local retry, a lease or a transaction check. */
  hasMonotonicDelays = false;
  readonly #glue: Glue;
  readonly #clients = new Set<WasmClient>();
  #members: Member[] = [];
  readonly #requests = new Set<unknown>();
  readonly #checks = new Set<unknown>();

  constructor(glue: Glue) {
    const observe = (host: Host): Host =>
      new Proxy(host, {
        get: (_, callback) => {
          // No browser throttles a virtual timer.
          if (callback === "deferTimer") return () => false;
          this.hasEvents ||= callback !== "flush";
          this.hasReceived ||= callback === "messages";
          return Reflect.get(host, callback);
        },
      });
    class Driver extends glue.Driver {
      constructor(options: DriverOptions, host: Host) {
        super(options, observe(host));
      }
    }
    this.#glue = { ...glue, Driver };
  }

  async connect(port: Port, options: ConnectOptions): Promise<WasmClient> {
    const client = await connectWith(async () => this.#glue, port, options);
    this.#clients.add(client);
    const [send, ask, consumer] = [client.send.bind(client), client.ask.bind(client), client.consumer.bind(client)];
    const [transact, setCheck] = [client.transact.bind(client), client.checks.set.bind(client.checks)];
    client.send = (...args) => track(this.#requests, send(...args));
    client.ask = (...args) => track(this.#requests, ask(...args));
    client.checks.set = (group, check) => setCheck(group, (message) => track(this.#checks, check(message)));
    client.transact = (transaction) => {
      this.hasMonotonicDelays = true;
      return transact(transaction);
    };
    client.consumer = (topic, options) => {
      const created = consumer(topic, options);
      this.#observe(created as unknown as WasmConsumer, topic, options as ConsumerFields);
      return created;
    };
    return client;
  }

  #observe(consumer: WasmConsumer, topic: string, options: ConsumerFields): void {
    const group = options.broadcast ? undefined : options.group;
    const member = { consumer, topic, group, isInLoop: false };
    this.hasMonotonicDelays ||= consumer.isLiteMember;
    const retry = consumer.again.bind(consumer);
    consumer.again = (queue, offset, delay, ...rest) => {
      const isLong = delay !== undefined && delay > SHORT_DELAY_MS;
      this.hasMonotonicDelays ||= Boolean(options.broadcast || (options.ordered && isLong));
      retry(queue, offset, delay, ...rest);
    };
    const setMembers = (members: Member[]): void => {
      this.#members = members;
      if (group === undefined || members.filter((it) => it.group === group && it.topic === topic).length < 2) return;
      this.isRebalancing = true;
      this.needsWake = true;
    };
    setMembers([...this.#members, member]);
    void consumer.closed.then(() => setMembers(this.#members.filter((other) => other !== member)));
    observeLoop(member);
  }

  /** Whether a send or an admin request has no result yet. */
  get hasRequests(): boolean {
    return this.#requests.size > 0;
  }

  hasConsumer(...states: WasmConsumer["state"][]): boolean {
    return this.#members.some(({ consumer }) => states.includes(consumer.state));
  }

  /** Describes a handler or a transaction check that is running, if there is one. */
  running(): string | undefined {
    const member = this.#members.find(
      ({ consumer, isInLoop }) => consumer.isBusy || (isInLoop && consumer.state !== "closing"),
    );
    if (member === undefined) return this.#checks.size > 0 ? "a transaction check" : undefined;
    const group = member.group === undefined ? "" : ` in group "${member.group}"`;
    return `a ${member.isInLoop ? "loop body" : "handler"} for topic "${member.topic}"${group}`;
  }

  /** Passes on partial batches and buffered acks. Both otherwise wait for a global timer, which a test may have faked. */
  flush(): void {
    for (const { consumer } of this.#members) {
      consumer.wakeCollectors(false);
      consumer.tellDone();
    }
  }

  /** Ends the pauses between pulls and between route lookups. Retry delays are not affected. */
  wake(): void {
    this.needsWake = false;
    for (const client of this.#clients) client.settling?.wake();
  }

  /** Closes all clients without waiting for their handlers. */
  close(): void {
    for (const client of this.#clients) client.abandon(undefined);
  }
}

/** Maintains `isInLoop`. A test that calls `next` without a loop can keep the message while time passes. */
function observeLoop(member: Member): void {
  const { consumer } = member;
  const next = consumer.next.bind(consumer);
  const iterate = consumer[Symbol.asyncIterator].bind(consumer);
  let hasLoop = false;
  consumer[Symbol.asyncIterator] = () => {
    hasLoop = true;
    return iterate();
  };
  consumer.next = async () => {
    member.isInLoop = false;
    const result = await next();
    member.isInLoop = hasLoop && !result.done;
    return result;
  };
}

/** Keeps `result` in `pending` until it settles. */
function track<T>(pending: Set<unknown>, result: T | PromiseLike<T>): Promise<T> {
  pending.add(result);
  return Promise.resolve(result).finally(() => pending.delete(result));
}
