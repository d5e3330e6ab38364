// Puts cluster events into words, as list entries and as chart markers.

import { causeOf } from "../data/monitor/bridges.ts";
import type { ClusterEvent } from "../data/monitor/events.ts";
import { defineStrings } from "../i18n/strings.ts";
import type { Marker } from "./chart.tsx";

type Texts = Readonly<Record<ClusterEvent["kind"], (event: ClusterEvent) => string>>;

const s = defineStrings<{ events: Texts; failover: (broker: string) => string; reset: (group: string) => string }>({
  en: {
    events: {
      started: ({ broker, subject }) => `${broker} started at ${subject}`,
      leader: ({ broker, subject, detail }) => `${subject} became the leader of ${broker} in term ${detail}`,
      master: ({ broker, subject }) => `${subject} became the master of ${broker}`,
      brokerDown: ({ broker, subject }) => `${broker} at ${subject} unregistered from the NameServer`,
      replicaUp: ({ broker, subject }) => `Replica ${subject} of ${broker} connected`,
      replicaDown: ({ broker, subject }) => `Replica ${subject} of ${broker} disconnected`,
      bridgeUp: ({ subject }) => `Bridge ${subject} started copying`,
      bridgeDown: ({ subject, detail }) => `Bridge ${subject} stopped copying${detail && `: ${causeOf(detail)}`}`,
      edgeHealthy: ({ subject }) => `Edge ${subject} is healthy`,
      edgeBehind: ({ subject }) => `Edge ${subject} started lagging`,
      edgeFailing: ({ subject, detail }) => `Edge ${subject} stopped copying${detail && `: ${causeOf(detail)}`}`,
      edgeOffline: ({ subject }) => `Edge ${subject} went offline`,
      edgeForgotten: ({ subject }) => `Edge ${subject} was forgotten`,
      messagesDropped: ({ broker, subject }) => `${broker} dropped unsent messages of ${subject}`,
      messagesLost: ({ broker, subject, detail }) => `${detail || broker} lost messages${subject && ` of ${subject}`}`,
      offsetReset: ({ subject, detail }) => `Offsets of ${subject} were reset for topic ${detail}`,
      topicCreated: ({ subject }) => `Topic ${subject} was created`,
      topicUpdated: ({ subject }) => `Topic ${subject} was updated`,
      topicDeleted: ({ subject }) => `Topic ${subject} was deleted`,
      groupDeleted: ({ subject }) => `Consumer group ${subject} was deleted`,
      diskFull: ({ broker, subject }) => `The disk of ${broker} at ${subject} is full`,
      diskAvailable: ({ broker, subject }) => `The disk of ${broker} at ${subject} has free space again`,
      logFull: ({ broker, subject, detail }) =>
        `${broker} refuses sends, because messages of ${detail} that ${subject || broker} holds fill its log`,
      logAvailable: ({ broker }) => `The log of ${broker} has free space again`,
    },
    failover: (broker) => `Failover: ${broker}`,
    reset: (group) => `Reset: ${group}`,
  },
  zh: {
    events: {
      started: ({ broker, subject }) => `${broker}（${subject}）已启动`,
      leader: ({ broker, subject, detail }) => `${subject} 当选 ${broker} 的 Leader，任期 ${detail}`,
      master: ({ broker, subject }) => `${subject} 成为 ${broker} 的 Master`,
      brokerDown: ({ broker, subject }) => `${broker}（${subject}）已从 NameServer 下线`,
      replicaUp: ({ broker, subject }) => `${broker} 的副本 ${subject} 已连接`,
      replicaDown: ({ broker, subject }) => `${broker} 的副本 ${subject} 已断开`,
      bridgeUp: ({ subject }) => `桥接 ${subject} 开始复制`,
      bridgeDown: ({ subject, detail }) => `桥接 ${subject} 已停止复制${detail && `：${causeOf(detail)}`}`,
      edgeHealthy: ({ subject }) => `边缘节点 ${subject} 运行正常`,
      edgeBehind: ({ subject }) => `边缘节点 ${subject} 出现堆积`,
      edgeFailing: ({ subject, detail }) => `边缘节点 ${subject} 已停止复制${detail && `：${causeOf(detail)}`}`,
      edgeOffline: ({ subject }) => `边缘节点 ${subject} 已离线`,
      edgeForgotten: ({ subject }) => `边缘节点 ${subject} 的记录已移除`,
      messagesDropped: ({ broker, subject }) => `${broker} 丢弃了 ${subject} 中尚未发出的消息`,
      messagesLost: ({ broker, subject, detail }) => `${detail || broker} 丢失了${subject && ` ${subject} 的`}消息`,
      offsetReset: ({ subject, detail }) => `${subject} 在 ${detail} 上的位点已重置`,
      topicCreated: ({ subject }) => `Topic ${subject} 已创建`,
      topicUpdated: ({ subject }) => `Topic ${subject} 的配置已变更`,
      topicDeleted: ({ subject }) => `Topic ${subject} 已删除`,
      groupDeleted: ({ subject }) => `消费者组 ${subject} 已删除`,
      diskFull: ({ broker, subject }) => `${broker}（${subject}）磁盘已满`,
      diskAvailable: ({ broker, subject }) => `${broker}（${subject}）磁盘空间已恢复`,
      logFull: ({ broker, subject, detail }) =>
        `${broker} 拒绝发送：日志已被 ${subject || broker} 保留的 ${detail} 消息占满`,
      logAvailable: ({ broker }) => `${broker} 的日志空间已恢复`,
    },
    failover: (broker) => `故障切换：${broker}`,
    reset: (group) => `重置位点：${group}`,
  },
});

/** Returns an event's text. A newer broker can report a kind that this page does not know. */
export function describeEvent(event: ClusterEvent): string {
  return s().events[event.kind]?.(event) ?? `${event.broker}: ${event.kind} ${event.subject}`;
}

/** Returns markers for failovers, and for the offset resets of `group` or else of all groups. */
export function markers(events: readonly ClusterEvent[], group?: string): readonly Marker[] {
  return events.flatMap(({ at, kind, broker, subject }, index) => {
    // A Raft group's first election is not a failover.
    const hadLeader = (): boolean =>
      events.slice(index + 1).some((old) => old.kind === "leader" && old.broker === broker);
    if (kind === "master" || (kind === "leader" && hadLeader())) return { at, label: s().failover(broker) };
    return kind === "offsetReset" && (group ?? subject) === subject ? { at, label: s().reset(subject) } : [];
  });
}
