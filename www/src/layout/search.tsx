// The search dialog. It finds views, actions and objects by name or keyword, and sections of the manual by their text.
// It hands other text to the message search.

import BookOpen from "lucide-solid/icons/book-open";
import Code from "lucide-solid/icons/code";
import Database from "lucide-solid/icons/database";
import FlaskConical from "lucide-solid/icons/flask-conical";
import GraduationCap from "lucide-solid/icons/graduation-cap";
import Info from "lucide-solid/icons/info";
import Plus from "lucide-solid/icons/plus";
import { createEffect, createMemo, createSignal, Index, type JSX, Show } from "solid-js";
import { Dynamic } from "solid-js/web";
import { useCluster } from "../data/context.ts";
import { edgeRoute } from "../data/monitor/edges.ts";
import { poll } from "../data/poll.ts";
import { brokerRoute, groupRoute, navigate, type Route, route, topicRoute } from "../data/route.ts";
import { showsCluster } from "../data/route-format.ts";
import { f } from "../i18n/index.ts";
import { defineStrings } from "../i18n/strings.ts";
import { Dialog } from "../ui/dialog.tsx";
import { escapeControls } from "../ui/display.tsx";
import { common } from "../ui/strings.ts";
import { createManualSearch, Snippet } from "../views/manual/results.tsx";
import { ICONS as CONSOLE_ICONS, type View } from "./navigation.tsx";
import { s as layout } from "./strings.ts";

const MAX_RESULTS = 30;
/** The number of sections of the manual that follow the results from a cluster. */
const MAX_SECTIONS = 5;
/** The views that are offered on a page without a cluster. */
const PLAYGROUND_VIEWS: readonly View[] = ["learn", "lab", "editor", "manual"];

const s = defineStrings({
  en: {
    view: "View",
    action: "Action",
    user: "User",
    edge: "Edge",
    clients: "Producers and consumers",
    createTopic: "Create topic",
    createGroup: "Create consumer group",
    addUser: "Add user",
    loadSample: "Load sample traffic",
    findMessage: (text: string): string => `Find messages with the key or ID “${text}”`,
    findCommand: (text: string): string => `Find admin commands for “${text}”`,
    manualHint: "Search the manual",
    loading: "Searching the manual…",
    incomplete: "Some pages of the manual could not be loaded. Check the connection, and reload this page.",
    noMatches: "Nothing matches. Try fewer or other words.",
  },
  zh: {
    view: "页面",
    action: "操作",
    user: "用户",
    edge: "边缘节点",
    clients: "Producer 与 Consumer",
    createTopic: "创建 Topic",
    createGroup: "创建消费者组",
    addUser: "添加用户",
    loadSample: "加载示例流量",
    findMessage: (text) => `按 Key 或 ID 查询消息“${text}”`,
    findCommand: (text) => `查找与“${text}”相关的运维命令`,
    manualHint: "搜索手册（英文）",
    loading: "正在搜索手册…",
    incomplete: "手册的部分页面未能加载。请检查网络连接，然后刷新本页。",
    noMatches: "没有匹配的内容。手册为英文，请尝试更少或其他的英文单词。",
  },
});

const ICONS: Readonly<Record<View, typeof Plus>> = {
  ...CONSOLE_ICONS,
  learn: GraduationCap,
  lab: FlaskConical,
  storage: Database,
  editor: Code,
  manual: BookOpen,
  welcome: Info,
};

/** Words that find a view, in both languages, whichever language the page shows. */
const LAG = "lag backlog behind 堆积 积压";
const DEAD_LETTERS = "dlq dead letters resend 死信 重发";
const KEYWORDS: Readonly<Record<View, string>> = {
  overview: "overview dashboard health throughput events 概览 监控",
  map: "live map topology diagram architecture nameserver 拓扑 架构",
  topics: "topics queues send produce 主题 队列 发送",
  groups: `consumer groups offsets reset retry 消费者组 位点 重置 重试 ${LAG} ${DEAD_LETTERS}`,
  messages: "messages query key id trace browse 消息 查询 轨迹",
  cluster: "brokers cluster raft leader master slave replication disk settings 集群 主从 磁盘 配置",
  edges: "edges fleet bridges offline 边缘 桥接 离线",
  access: "access users acl permissions password 访问控制 用户 权限",
  learn: "lessons learn tutorial 教程 学习",
  lab: "lab simulator faults election 实验室 故障 选举",
  commands: "commands admin mqadmin cli 命令",
  storage: "storage export import erase 存储 导入 导出",
  editor: "code script run examples 代码 脚本 示例",
  manual: "docs documentation help guide 文档 帮助",
  welcome: "about install version 简介 安装",
};

interface Result {
  readonly name: string;
  readonly kind: string;
  readonly icon: typeof Plus;
  readonly keywords?: string | undefined;
  readonly snippet?: string;
  readonly to: Route;
  readonly run?: () => void;
}

export default function Search(props: { readonly onClose: () => void }): JSX.Element {
  const { session, monitor, demo } = useCluster();
  const [text, setText] = createSignal("");
  const [active, setActive] = createSignal(0);
  // Without a server, the first page is Learn.
  const hasCluster = route().place === "home" ? session.hasServer() !== false : showsCluster(route());
  const manual = createManualSearch(() => text().trim(), hasCluster ? MAX_SECTIONS : MAX_RESULTS);
  const users = poll(
    session,
    () => hasCluster || null,
    ({ operator }) => operator.listUsers(),
    60_000,
  );

  const candidates = createMemo((): readonly Result[] => {
    const views = (Object.keys(KEYWORDS) as View[]).filter(
      (place) => place !== "storage" || session.choice() === "tab",
    );
    const action = (name: string, keywords: string, to: Route): Result => ({
      name,
      keywords,
      to,
      kind: s().action,
      icon: Plus,
    });
    const object = (name: string, kind: string, to: Route, keywords?: string): Result => ({
      name,
      kind,
      to,
      keywords,
      icon: ICONS[to.place as View],
    });
    const view = (place: View): Result => object(layout().places[place], s().view, { place }, KEYWORDS[place]);
    if (!hasCluster) return PLAYGROUND_VIEWS.map(view);
    const groups = monitor.groups() ?? [];
    return [
      ...views.map(view),
      object(s().clients, s().view, { place: "cluster", tab: "clients" }, "clients connections 客户端 生产者"),
      action(s().createTopic, "new topic", { place: "topics", action: "create" }),
      action(s().createGroup, "new consumer group", { place: "groups", action: "create" }),
      action(s().addUser, "create new user acl", { place: "access", action: "create" }),
      { ...action(s().loadSample, "demo sample traffic", { place: "overview" }), run: demo.start },
      ...groups.map(({ group, lag, diagnosis }) =>
        diagnosis.isLagging
          ? object(group, `${common().lag} ${f().count(lag ?? 0)}`, groupRoute(group), LAG)
          : object(group, common().group, groupRoute(group)),
      ),
      ...groups
        .filter(({ deadLetters }) => deadLetters)
        .map(({ group, deadLetters }) =>
          object(
            group,
            `${common().deadLetters} ${f().count(deadLetters ?? 0)}`,
            groupRoute(group, "dlq"),
            DEAD_LETTERS,
          ),
        ),
      ...monitor
        .topics()
        .flatMap(({ name, isSystem }) => (isSystem ? [] : object(name, common().topic, topicRoute(name)))),
      ...monitor
        .nodes()
        .map(({ name, address }) => object(`${name} ${address}`, common().broker, brokerRoute(address))),
      ...(monitor.edges() ?? []).map((edge) => object(escapeControls(edge.name), s().edge, edgeRoute(edge))),
      ...(users.value()?.users ?? []).map(({ user }) => object(user, s().user, { place: "access", item: user })),
    ];
  });

  const results = createMemo((): readonly Result[] => {
    const query = text().trim();
    const words = query.toLowerCase().split(/\s+/);
    const rank = ({ name, keywords }: Result): number => {
      const [own, all] = [name.toLowerCase(), `${name} ${keywords ?? ""}`.toLowerCase()];
      if (own === query.toLowerCase()) return 0;
      return words.every((word) => all.includes(word)) ? 1 : 2;
    };
    const matches = [0, 1].flatMap((wanted) => candidates().filter((result) => rank(result) === wanted));
    if (query === "") return matches.slice(0, MAX_RESULTS);
    const sections = manual
      .results()
      .map((result) => ({ ...result, kind: hasCluster ? layout().places.manual : "", icon: ICONS.manual }));
    if (!hasCluster) return [...matches, ...sections];
    // The sections come last, so that their late arrival does not change what Enter chooses.
    return [
      ...matches.slice(0, MAX_RESULTS),
      { name: s().findMessage(query), kind: s().action, icon: ICONS.messages, to: { place: "messages", q: query } },
      { name: s().findCommand(query), kind: s().action, icon: ICONS.commands, to: { place: "commands", q: query } },
      ...sections,
    ];
  });
  const hint = (): string => (hasCluster ? layout().searchHint : s().manualHint);
  const status = (): string => {
    const state = manual.state();
    if (state === "loading" || state === "incomplete") return s()[state];
    return results().length === 0 ? s().noMatches : "";
  };

  const choose = (result: Result | undefined): void => {
    if (result === undefined) return;
    props.onClose();
    result.run?.();
    navigate(result.to);
  };
  const press = (event: KeyboardEvent): void => {
    if (event.isComposing) return;
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step !== undefined) setActive((active() + step + results().length) % results().length || 0);
    else if (event.key === "Enter") choose(results()[active()]);
    else return;
    event.preventDefault();
  };
  createEffect(() => document.getElementById(`result-${active()}`)?.scrollIntoView({ block: "nearest" }));

  return (
    <Dialog title={layout().search} class="search" onClose={props.onClose} testid="search">
      <input
        type="text"
        role="combobox"
        aria-expanded={results().length > 0}
        aria-controls="search-results"
        aria-activedescendant={results().length > 0 ? `result-${active()}` : undefined}
        aria-label={hint()}
        placeholder={hint()}
        autocomplete="off"
        data-testid="search-text"
        onKeyDown={press}
        onInput={(event) => {
          setText(event.currentTarget.value);
          setActive(0);
        }}
      />
      <div
        id="search-results"
        role="listbox"
        aria-label={layout().search}
        tabindex="-1"
        hidden={results().length === 0}
      >
        <Index each={results()}>
          {(result, index) => (
            // biome-ignore lint/a11y: the combobox keeps the focus and handles the keyboard.
            <div
              id={`result-${index}`}
              role="option"
              aria-selected={index === active()}
              onClick={() => choose(result())}
              onMouseMove={() => setActive(index)}
            >
              <Dynamic component={result().icon} size={16} />
              <span>
                {result().name}
                <Show when={result().snippet}>{(snippet) => <Snippet text={snippet()} query={text()} />}</Show>
              </span>{" "}
              <small>{result().kind}</small>
            </div>
          )}
        </Index>
      </div>
      <p class="search-status muted" role="status">
        {status()}
      </p>
    </Dialog>
  );
}
