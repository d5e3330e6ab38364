// The strings of the lessons' interface, and access to the lessons and questions in the current language.

import { defineStrings, plural } from "../../i18n/strings.ts";
import type { AnyLessonName } from "../../learn/lessons.ts";
import type { LessonText } from "./content.ts";
import { en as lessonsEn } from "./lessons.en.ts";
import { zh as lessonsZh } from "./lessons.zh.ts";
import { en as questionsEn } from "./questions.en.ts";
import { zh as questionsZh } from "./questions.zh.ts";

export const lessonTexts = defineStrings<Readonly<Record<AnyLessonName, LessonText>>>({ en: lessonsEn, zh: lessonsZh });
export const questionTexts = defineStrings({ en: questionsEn, zh: questionsZh });

export const s = defineStrings({
  en: {
    title: "Lessons",
    index: {
      headline: "Learn RocketMQ by breaking it",
      intro:
        "Each lesson runs Skylark’s own code in this page. Kill brokers, cut links and wipe disks, and see what a real cluster would do.",
      start: "Start lesson 1",
      resume: (number: number) => `Continue with lesson ${number}`,
      openLab: "Free play",
      progress: (completed: number, total: number) => `${completed} of ${total} completed`,
      completed: "Completed",
      steps: (count: number) => plural(count, "step"),
      architecture: "Questions about the architecture",
      sending: "Questions about sending",
      notFound: "This link does not match any lesson or question. Choose one below.",
    },
    flow: {
      description:
        "1: The producer fetches the route from a NameServer. 2: It sends to the broker. 3: The consumer fetches the route. 4: It pulls from the broker. 5: The broker registers with the NameServer.",
      route: "Fetch route",
      send: "Send",
    },
    lesson: {
      number: (number: number) => `Lesson ${number}`,
      progress: "Lesson progress",
      introduction: "Introduction",
      step: (number: number, total: number) => `Step ${number} of ${total}`,
      keyPoints: "Key points",
      complete: "Lesson complete",
      begin: "Start the lesson",
      locate: "Show me",
      observing: "Watching the cluster…",
      paused: "The simulation is paused. Press **Play** to continue.",
      nextStep: "Next step",
      finish: "Finish",
      next: (title: string) => `Next: ${title}`,
      allLessons: "All lessons",
      restart: "Restart the lesson",
      note: "In practice",
      code: "Code examples",
      codeLanguage: "Language",
      replication: "Replication",
      async: "Asynchronous",
      sync: "Synchronous",
    },
    question: {
      position: (number: number, total: number) => `Question ${number} of ${total}`,
      answer: "Answer",
      quiz: "Check your understanding",
      correct: "Correct.",
      incorrect: "Incorrect. Try again.",
      related: "Related lesson",
      others: "More questions",
      previous: "Previous",
      next: "Next",
      statements: "Common claims, tested",
      true: "True",
      partlyTrue: "Partly true",
      source: "Apache source",
      testHint: "Select this icon to see the test in Skylark’s repository that verifies a claim.",
      showTest: "Show the test that verifies this",
    },
    example: (title: string) => `Run the example “${title}” in the editor`,
    logPicture:
      "Each entry of a queue holds the position of a record in the CommitLog. The records of all topics are in that one log, in the order in which they arrived.",
    sendSamples: "Send six messages",
    sharding: {
      title: "Map a key to a queue",
      key: "Sharding key",
      queues: "Number of queues",
      invalid: (max: string) => `Enter a whole number from 1 to ${max}.`,
      result: (queue: number) => `This key maps to queue ${queue}.`,
    },
    trace: {
      starting: "Starting a cluster in this page…",
      failed: (reason: string) => `The example failed: ${reason}`,
      title: "Follow one message",
      steps: [
        {
          title: "Look up the route",
          detail: "The producer uses its cached route or queries a NameServer. It refreshes the route every 30 s.",
        },
        {
          title: "Select a queue",
          detail: "Round-robin, unless you pass a sharding key or a selector. A broker that just failed is skipped.",
        },
        {
          title: "Send to the broker",
          detail: "The request goes to the master. If it fails, the producer retries on another broker.",
        },
      ],
      again: "Send another message",
      queue: (number: number) => `Queue ${number}`,
      routed: (queues: number, brokers: number) =>
        `OrderTopic has ${queues} queues on ${brokers} brokers. They are numbered consecutively here; actual queue IDs start from 0 on each broker.`,
      selected: (earlier: readonly number[], next: number) =>
        `Earlier messages went to ${earlier.length === 1 ? "queue" : "queues"} ${earlier.join(", ")}, so queue ${next} is next.`,
      sent: (queue: number, broker: string) => `Queue ${queue} is on ${broker}, so ${broker} received the message.`,
    },
  },
  zh: {
    title: "教程",
    index: {
      headline: "动手注入故障，学懂 RocketMQ",
      intro: "每一课都在页面里用 Skylark 的真实代码运行一个集群。杀进程、断网络、清磁盘，看看线上集群会如何应对。",
      start: "开始第 1 课",
      resume: (number) => `继续第 ${number} 课`,
      openLab: "自由探索",
      progress: (completed, total) => `已完成 ${completed}/${total}`,
      completed: "已完成",
      steps: (count) => `${count} 个步骤`,
      architecture: "常见问题：架构与路由",
      sending: "常见问题：消息发送",
      notFound: "链接对应的课程或问题不存在，请从下方选择。",
    },
    flow: {
      description:
        "1：Producer 从 NameServer 获取路由。2：Producer 向 Broker 发送消息。3：Consumer 获取路由。4：Consumer 从 Broker 拉取消息。5：Broker 向 NameServer 注册。",
      route: "获取路由",
      send: "发送",
    },
    lesson: {
      number: (number) => `第 ${number} 课`,
      progress: "课程进度",
      introduction: "背景知识",
      step: (number, total) => `第 ${number} 步，共 ${total} 步`,
      keyPoints: "要点",
      complete: "本课已完成",
      begin: "开始实验",
      locate: "帮我定位",
      observing: "正在观察集群…",
      paused: "模拟已暂停，点击**继续**恢复运行。",
      nextStep: "下一步",
      finish: "完成",
      next: (title) => `下一课：${title}`,
      allLessons: "全部课程",
      restart: "重新开始",
      note: "实践提示",
      code: "示例代码",
      codeLanguage: "语言",
      replication: "复制方式",
      async: "异步复制",
      sync: "同步复制",
    },
    question: {
      position: (number, total) => `第 ${number} 题，共 ${total} 题`,
      answer: "解答",
      quiz: "自测",
      correct: "回答正确。",
      incorrect: "不对，再想想。",
      related: "相关课程",
      others: "更多问题",
      previous: "上一题",
      next: "下一题",
      statements: "常见说法辨析",
      true: "正确",
      partlyTrue: "不完全对",
      source: "Apache 源码",
      testHint: "点击此图标，可查看 Skylark 仓库中验证该结论的测试。",
      showTest: "查看验证这一点的测试",
    },
    example: (title) => `在编辑器中运行示例“${title}”`,
    logPicture:
      "队列中的每个条目都记录着一条消息在 CommitLog 中的位置。所有 Topic 的消息按到达顺序写在这同一个日志里。",
    sendSamples: "发送 6 条消息",
    sharding: {
      title: "计算 Key 对应的队列",
      key: "Sharding Key",
      queues: "队列数",
      invalid: (max) => `请输入 1 到 ${max} 之间的整数。`,
      result: (queue) => `这个 Key 会落到队列 ${queue}。`,
    },
    trace: {
      starting: "正在页面里启动集群…",
      failed: (reason) => `示例运行失败：${reason}`,
      title: "单步跟踪一次发送",
      steps: [
        { title: "查询路由", detail: "优先使用本地缓存，没有则查询 NameServer，之后每 30 秒刷新。" },
        { title: "选择队列", detail: "默认轮询，也可以用 Sharding Key 或选择器指定。刚失败过的 Broker 会被跳过。" },
        { title: "发往 Broker", detail: "请求发给 Master，失败后换一个 Broker 重试。" },
      ],
      again: "再发一条",
      queue: (number) => `队列 ${number}`,
      routed: (queues, brokers) =>
        `OrderTopic 在 ${brokers} 个 Broker 上共有 ${queues} 个队列。图中为连续编号，实际的队列 ID 在每个 Broker 上都从 0 开始。`,
      selected: (earlier, next) => `之前的消息发到了队列 ${earlier.join("、")}，这次轮到队列 ${next}。`,
      sent: (queue, broker) => `队列 ${queue} 位于 ${broker}，所以消息发给了 ${broker}。`,
    },
  },
});
