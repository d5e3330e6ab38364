// Follows one send through its three stages. Each stage runs against a real cluster in this page.

import ArrowLeft from "lucide-solid/icons/arrow-left";
import ArrowRight from "lucide-solid/icons/arrow-right";
import type { Producer, QueueRef } from "skylark-mq";
import type { TabBrokers } from "skylark-mq/tab";
import { createSignal, For, Index, type JSX, onCleanup, Show } from "solid-js";
import { describe } from "../../data/session.ts";
import { ErrorNotice } from "../../ui/display.tsx";
import { Card } from "../../ui/page.tsx";
import { s } from "./strings.ts";

/** The message goes to the first topic. The others show that a NameServer has the routes of all topics. */
const TOPICS = ["OrderTopic", "PaymentTopic", "LogTopic"] as const;
const QUEUES_PER_BROKER = 2;
/** The quiz asks about the third queue. Selection is round-robin, so the trace sends messages until it is next. */
const TARGET_QUEUE = 2;

interface Cluster {
  readonly brokers: TabBrokers;
  readonly producer: Producer;
}

/** The results of the completed stages. A queue is identified by its index in `route`. */
interface Trace {
  readonly route?: readonly QueueRef[];
  readonly earlier?: readonly number[];
  readonly sentTo?: number;
}

export function SendTrace(): JSX.Element {
  const [trace, setTrace] = createSignal<Trace>({});
  const [isBusy, setBusy] = createSignal(false);
  const [error, setError] = createSignal("");
  let cluster: Promise<Cluster> | undefined;
  const stop = (): void => {
    cluster?.then(({ brokers }) => brokers.close()).catch(() => undefined);
    cluster = undefined;
  };
  onCleanup(stop);

  const proceed = async (): Promise<void> => {
    if (isBusy()) return;
    setBusy(true);
    setError("");
    try {
      cluster ??= startCluster();
      setTrace(await runNextStage((await cluster).producer, trace()));
    } catch (cause) {
      stop();
      setTrace({});
      setError(s().trace.failed(describe(cause)));
    }
    setBusy(false);
  };

  const results = (): readonly string[] => {
    const { route, earlier, sentTo } = trace();
    if (route === undefined) return [];
    return [
      s().trace.routed(route.length, brokersOf(route).length),
      earlier && s().trace.selected(earlier, selectedQueue(trace()) ?? 0),
      sentTo !== undefined && s().trace.sent(sentTo, route[sentTo]?.broker ?? ""),
    ].filter((result) => typeof result === "string");
  };

  return (
    <Card title={s().trace.title} testid="trace">
      <TraceDiagram trace={trace()} />
      <ol class="trace-steps">
        <Index each={s().trace.steps}>
          {(step, index) => (
            <li aria-current={index === results().length ? "step" : undefined}>
              <b>
                {index + 1}. {step().title}
              </b>
              <p class="muted">{step().detail}</p>
              <p role="status">{results()[index]}</p>
            </li>
          )}
        </Index>
      </ol>
      <div class="row">
        <button type="button" class="primary" aria-disabled={isBusy()} data-testid="trace-next" onClick={proceed}>
          {s().trace.steps[results().length]?.title ?? s().trace.again}
        </button>
        <span class="muted" role="status">
          {isBusy() && results().length === 0 ? s().trace.starting : ""}
        </span>
      </div>
      <ErrorNotice error={error()} />
    </Card>
  );
}

function TraceDiagram(props: { readonly trace: Trace }): JSX.Element {
  const route = (): readonly QueueRef[] => props.trace.route ?? [];
  return (
    <div class="trace-diagram">
      <div class="trace-node">
        <b>NameServer</b>
        <small data-testid="trace-topics">{props.trace.route && TOPICS.join(", ")}</small>
      </div>
      <span class="trace-arrow" data-active={props.trace.route !== undefined}>
        <ArrowLeft size={18} />
        {s().flow.route}
      </span>
      <div class="trace-node">
        <b>Producer</b>
        <small>{props.trace.route && TOPICS[0]}</small>
      </div>
      <span class="trace-arrow" data-active={props.trace.sentTo !== undefined}>
        <ArrowRight size={18} />
        {s().flow.send}
      </span>
      <div class="trace-node">
        <For each={brokersOf(route())} fallback={<b>Broker</b>}>
          {(broker) => (
            <div class="row">
              <b>{broker}</b>
              <For each={route()}>
                {(queue, index) => (
                  <Show when={queue.broker === broker}>
                    <span class="badge" classList={{ "trace-selected": selectedQueue(props.trace) === index() }}>
                      {s().trace.queue(index())}
                    </span>
                  </Show>
                )}
              </For>
            </div>
          )}
        </For>
      </div>
    </div>
  );
}

async function startCluster(): Promise<Cluster> {
  const { startTabCluster } = await import("skylark-mq/tab");
  const brokers = await startTabCluster({ preset: "masters" });
  try {
    const client = await brokers.connect();
    const queues = { readQueues: QUEUES_PER_BROKER, writeQueues: QUEUES_PER_BROKER };
    for (const topic of TOPICS) await client.admin.createTopic(topic, queues);
    return { brokers, producer: client.producer() };
  } catch (error) {
    await brokers.close();
    throw error;
  }
}

/** Runs the first stage that has no result. After the last stage, starts over with the cached route. */
async function runNextStage(producer: Producer, { route, earlier, sentTo }: Trace): Promise<Trace> {
  if (route === undefined) return { route: await producer.queues(TOPICS[0]) };
  if (sentTo !== undefined) return { route };
  const send = async (): Promise<number> => {
    const { queue } = await producer.send({ topic: TOPICS[0], body: "an order" });
    return route.findIndex(({ broker, id }) => broker === queue.broker && id === queue.id);
  };
  if (earlier !== undefined) return { route, earlier, sentTo: await send() };
  const used: number[] = [];
  while (used.at(-1) !== TARGET_QUEUE - 1 && used.length < route.length) used.push(await send());
  return { route, earlier: used };
}

function selectedQueue({ route = [], earlier, sentTo }: Trace): number | undefined {
  const last = earlier?.at(-1);
  return sentTo ?? (last === undefined ? undefined : (last + 1) % route.length);
}

function brokersOf(route: readonly QueueRef[]): readonly string[] {
  return [...new Set(route.map(({ broker }) => broker))];
}
