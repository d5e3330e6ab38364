// The modules that a script imports. They are the package's own, except that every address leads to the demo cluster.

import * as skylark from "skylark-mq";
import * as admin from "skylark-mq/admin";
import * as history from "skylark-mq/history";
import * as typed from "skylark-mq/typed";
import type { NodeAction, NodeState } from "../../data/demo-nodes.ts";
import type { ModuleName } from "../environment.ts";
import type { FromScript, StartMessage, ToScript } from "../protocol.ts";

/** On a slow device, the first requests wait while all nodes compile their code. */
const TIMEOUT_MS = 10_000;
/** The time for which Stop waits for the last deliveries, and then again for running handlers. */
const CLOSE_TIMEOUT_MS = 200;

export type Post = (message: FromScript, ports?: MessagePort[]) => void;

export interface Modules {
  readonly byName: Readonly<Record<ModuleName, object>>;
  onMessage(message: ToScript): void;
}

export function createModules(start: StartMessage, wasm: WebAssembly.Module, post: Post): Modules {
  const openClients = new Set<skylark.Client>();
  const openPort = (): MessagePort => {
    const { port1, port2 } = new MessageChannel();
    post({ kind: "connect" }, [port2]);
    return port1;
  };
  const connect = async (options?: skylark.ConnectOptions): Promise<skylark.Client> => {
    const port = openPort();
    const client = await skylark.connect(port, { timeout: TIMEOUT_MS, ...options, wasm }).catch((error) => {
      port.postMessage("closed");
      throw error;
    });
    const release = (): void => {
      openClients.delete(client);
      port.postMessage("closed");
    };
    openClients.add(client);
    client.closed.then(release, release);
    return client;
  };
  const closeClients = async (): Promise<void> => {
    if (openClients.size > 0) await new Promise((resolve) => setTimeout(resolve, CLOSE_TIMEOUT_MS));
    await Promise.allSettled([...openClients].map((client) => client.close({ timeout: CLOSE_TIMEOUT_MS })));
    post({ kind: "closed" });
  };
  const openCommands: typeof admin.openCommands = async (_, options) =>
    admin.openCommands(openPort(), {
      ...options,
      wasm: start.adminWasm && (await WebAssembly.compile(start.adminWasm)),
    });

  const waiters: ((error: string) => void)[] = [];
  const act = ({ address }: NodeState, action: NodeAction): Promise<void> =>
    new Promise((resolve, reject) => {
      post({ kind: "act", id: waiters.length, address, action });
      waiters.push((error) => (error ? reject(new Error(error)) : resolve()));
    });
  const nodes = start.nodes.map((state) => {
    const node = {
      ...state,
      kill(): void {
        node.running = false;
        void act(state, "kill");
      },
      stop: (): Promise<void> => act(state, "stop"),
      start: (): Promise<void> => act(state, "start"),
    };
    return node;
  });

  const listeners: ((event: object) => void)[] = [];
  const startTabCluster = async ({
    preset = start.mode,
    on,
  }: {
    preset?: string;
    on?: (event: object) => void;
  } = {}): Promise<object> => {
    if (preset !== start.mode) {
      throw new skylark.UsageError(
        `the script needs the preset "${preset}", but the demo cluster is "${start.mode}"; change its deployment mode`,
      );
    }
    if (on) listeners.push(on);
    const clients: Promise<skylark.Client>[] = [];
    const brokers = nodes.filter(({ role }) => role !== "namesrv");
    const cluster = {
      brokers,
      nameServers: nodes.filter(({ role }) => role === "namesrv"),
      connect: (options?: skylark.ConnectOptions) => clients[clients.push(connect(options)) - 1],
      port: openPort,
      close: async (): Promise<void> => void (await Promise.allSettled(clients.map(async (it) => (await it).close()))),
    };
    // A single broker's cluster also has `kill`, `start` and `running`, which the prototype keeps up to date.
    return preset === "single" ? Object.setPrototypeOf(cluster, nodes[0] ?? null) : cluster;
  };

  return {
    byName: {
      "skylark-mq": { ...skylark, connect: (_: unknown, options?: skylark.ConnectOptions) => connect(options) },
      "skylark-mq/tab": { startTabCluster },
      "skylark-mq/admin": { ...admin, openCommands },
      "skylark-mq/typed": typed,
      "skylark-mq/history": history,
    },
    onMessage(message) {
      if (message.kind === "close") return void closeClients();
      if (message.kind === "acted") return waiters[message.id]?.(message.error);
      for (const [index, broker] of nodes.entries()) {
        const state = message.nodes[index];
        if (JSON.stringify(state) === JSON.stringify(start.nodes[index])) continue;
        Object.assign(broker, state);
        if (broker.role !== "namesrv") for (const listener of listeners) listener({ kind: "changed", broker });
      }
      start = { ...start, nodes: message.nodes };
    },
  };
}
