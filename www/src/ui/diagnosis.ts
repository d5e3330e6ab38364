// Puts a group's diagnosis into words, for the Overview and the group's own view.

import type { GroupDiagnosis } from "skylark-mq/admin";
import { f } from "../i18n/index.ts";
import { defineStrings, sentences } from "../i18n/strings.ts";

const s = defineStrings({
  en: {
    failing: (failures: string, deliveries: string): string =>
      `${failures} of the last ${deliveries} deliveries failed.`,
    failingTopic: (topic: string): string => `The messages of ${topic} fail.`,
    steady: "The lag is steady.",
    blocked: (queue: string): string => `One message blocks ${queue}. Fix the consumer, or skip the message.`,
    behind: "Consumers are slow or blocked.",
    unknown: "The state is unknown, because a broker's figures are missing.",
    unused: "The group has read nothing for two days.",
    retrying: "The group keeps up, but some failed messages wait for a retry.",
    none: "No message is waiting.",
    keepingUp: "The group is keeping up with its producers.",
    noConsumers: "No consumer is connected. Start one, or delete the group if it is no longer used.",
    bridge: "A bridge has not copied these messages yet. Check that it is running and online.",
    disabled: "Consumption is disabled in the group's settings.",
    stalled: "Consumers are connected but commit no offsets. Look for a blocked handler.",
    slow: "Consumers are slower than producers. Reduce processing time or add consumers.",
    catchingUp: "Consumers are catching up.",
    hotQueue: (queue: string): string => `Most of the lag is in ${queue}. Look for a hot key or a blocked consumer.`,
    queue: (topic: string, broker: string, id: number): string => `queue ${id} of ${topic} on ${broker}`,
    idleConsumers: "There are more consumers than queues. Add queues or reduce processing time.",
    since: (time: string, span: string): string => `Messages have waited since ${time} (${span}).`,
    rising: (count: string): string => `Lag is rising by ${count}/min.`,
    falling: (count: string): string => `Lag is falling by ${count}/min.`,
  },
  zh: {
    failing: (failures, deliveries) => `最近 ${deliveries} 次投递中有 ${failures} 次失败。`,
    failingTopic: (topic) => `${topic} 的消息消费失败。`,
    steady: "堆积保持稳定。",
    blocked: (queue) => `一条消息阻塞了 ${queue}。请修复 Consumer 或跳过该消息。`,
    behind: "Consumer 消费缓慢或已阻塞。",
    unknown: "缺少部分 Broker 的数据，状态未知。",
    unused: "该组已有两天未读取消息。",
    retrying: "消费跟得上生产，但有失败的消息等待重试。",
    none: "没有等待消费的消息。",
    keepingUp: "消费速度跟得上生产速度。",
    noConsumers: "没有 Consumer 在线。请启动 Consumer；若该组已废弃，可以删除。",
    bridge: "桥接尚未复制这些消息。请确认它正在运行且已联网。",
    disabled: "该消费者组已被禁止消费。",
    stalled: "Consumer 在线但位点没有推进，请检查消费逻辑是否阻塞。",
    slow: "消费速度低于生产速度。请降低单条消费耗时或扩容 Consumer。",
    catchingUp: "Consumer 正在追赶堆积。",
    hotQueue: (queue) => `堆积集中在 ${queue}，请排查热点 Key 或阻塞的 Consumer。`,
    queue: (topic, broker, id) => `${broker} 上 ${topic} 的队列 ${id}`,
    idleConsumers: "Consumer 数量多于队列数。请增加队列或降低消费耗时。",
    since: (time, span) => `最早的消息自 ${time} 起等待（${span}）。`,
    rising: (count) => `堆积每分钟增加 ${count} 条。`,
    falling: (count) => `堆积每分钟减少 ${count} 条。`,
  },
});

/** Returns the cause and its remedy. */
export function describeCause({ cause, recent, failingTopic, lagChange, head }: GroupDiagnosis): string {
  if (cause === "failing") {
    const counts = recent && s().failing(f().count(recent.failures), f().count(recent.deliveries));
    return sentences(failingTopic && s().failingTopic(failingTopic), counts);
  }
  if (cause === "behind" && lagChange !== null) return s().steady;
  if (cause !== "hotQueue" && cause !== "blocked") return s()[cause];
  return head ? s()[cause](s().queue(head.queue.topic, head.queue.broker, head.queue.id)) : "";
}

/** Returns how long messages wait and how the lag changes, or "" if the group does not lag. */
export function describeTrend(
  { isLagging, lagChange, waitingMs }: GroupDiagnosis,
  since: number | null,
  now: number,
): string {
  if (!isLagging) return "";
  const start = since !== null && waitingMs !== null && s().since(f().moment(since, now), f().span(waitingMs));
  const trend = lagChange ? (lagChange > 0 ? s().rising : s().falling)(f().count(Math.abs(lagChange))) : null;
  return sentences(start, trend);
}

/** Formats a total. If a broker is missing from it, it is a minimum, and 0 is unknown. */
export function formatTotal(total: number | null, isPartial: boolean): string {
  return total === null || (isPartial && total === 0) ? "–" : `${isPartial ? "≥ " : ""}${f().count(total)}`;
}
