// The editor's examples. Their names appear in URLs, and their sources are in the directory `examples`.

import { defineStrings } from "../i18n/strings.ts";

export const exampleTitles = defineStrings({
  en: {
    send: "Send and consume",
    modes: "Ways to send",
    order: "Order by key",
    worker: "A worker with retries",
    delay: "Delayed messages",
    transaction: "Transactions",
    filter: "Filters",
    rebalance: "Rebalancing",
    failover: "Kill a broker, count the losses",
  },
  zh: {
    send: "发送与消费",
    modes: "发送方式",
    order: "按 Key 顺序消费",
    worker: "带重试的 Worker",
    delay: "延时消息",
    transaction: "事务消息",
    filter: "消息过滤",
    rebalance: "重平衡",
    failover: "杀掉 Broker，统计丢失",
  },
});

export type ExampleName = keyof ReturnType<typeof exampleTitles>;
export const EXAMPLES = Object.keys(exampleTitles()) as readonly ExampleName[];

export const parseExample = (text: string | undefined): ExampleName | undefined =>
  EXAMPLES.find((name) => name === text);

/** The topic whose queues the map shows while an example runs. */
export const EXAMPLE_TOPICS: Readonly<Record<string, string>> = { rebalance: "parcels" };
