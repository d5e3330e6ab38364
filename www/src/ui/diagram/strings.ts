// The words that all diagrams share.

import { f } from "../../i18n/index.ts";
import { defineStrings } from "../../i18n/strings.ts";

export const diagramText = defineStrings({
  en: {
    zones: { namesrvs: "NameServers", producers: "Producers", brokers: "Brokers", consumers: "Consumers" },
    duties: {
      namesrv: "Serves routes",
      producer: "Sends messages",
      broker: "Stores messages",
      consumer: "Reads messages",
    },
    kill: "Kill",
    start: "Start",
    term: "term",
    legend: "Legend",
    keys: {
      route: "Route query",
      send: "Send",
      deliver: "Pull",
      register: "Registration",
      copy: "Replication",
      fetch: "Bridge read",
      bridge: "Bridge copy",
      back: "Retry",
      heartbeat: "Heartbeat",
      vote: "Vote request",
      grant: "Vote",
      timer: "Election timer",
      entries: "Committed, pending entry",
      bytes: "Flushed, unflushed log",
      closed: "No connection",
      cut: "Cut link",
      slow: "Slow link",
    },
  },
  zh: {
    zones: { namesrvs: "NameServer", producers: "Producer", brokers: "Broker", consumers: "Consumer" },
    duties: { namesrv: "提供路由", producer: "发送消息", broker: "存储消息", consumer: "读取消息" },
    kill: "杀进程",
    start: "启动",
    term: "任期",
    legend: "图例",
    keys: {
      route: "获取路由",
      send: "发送",
      deliver: "拉取",
      register: "注册",
      copy: "复制",
      fetch: "Bridge 拉取",
      bridge: "Bridge 复制",
      back: "重试",
      heartbeat: "心跳",
      vote: "拉票",
      grant: "投票",
      timer: "选举计时器",
      entries: "已提交、未提交的日志",
      bytes: "已刷盘、未刷盘的日志",
      closed: "未连接",
      cut: "连接断开",
      slow: "连接延迟",
    },
  },
});

/** Formats messages per second. Returns "" for an unknown rate. */
export function formatRate(rate: number | null | undefined): string {
  return typeof rate === "number" ? `${rate < 1_000 ? f().rate(rate) : f().compact(rate)}/s` : "";
}
