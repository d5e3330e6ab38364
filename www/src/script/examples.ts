// The editor's examples. Their names appear in URLs, and their sources are in the directory `examples`.

import type { Mode } from "../data/demo-nodes.ts";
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
    failover: "Kill the leader, count the losses",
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
    failover: "杀掉 Leader，统计丢失",
  },
});

export type ExampleName = keyof ReturnType<typeof exampleTitles>;
export const EXAMPLES = Object.keys(exampleTitles()) as readonly ExampleName[];

/** The other examples run in any mode. */
export const EXAMPLE_MODES: Readonly<Record<string, Mode>> = { rebalance: "masters", failover: "raft" };
