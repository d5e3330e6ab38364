// The strings of the playground's first page.

import { defineStrings, plural } from "../../i18n/strings.ts";

const en = {
  title: "RocketMQ for the web and the edge",
  summary:
    "Skylark is a message broker in Rust that uses Apache RocketMQ’s protocol and file formats, and runs as a native server, in a browser tab, or from an npm package.",
  kill: "Kill the leader",
  run: "Run your code",
  learn: "Start the first lesson",
  roles: {
    Producer: "Your code. It sends messages to a topic.",
    Broker: "Stores a topic’s messages in queues, on disk.",
    Consumer: "Your code. It reads the messages at its own pace.",
    NameServer: "Tells producers and consumers which brokers have a topic.",
  },
  install: "Install",
  demo: "A running cluster of three brokers",
  openLab: "Free play in the Lab",
  idle: "These three brokers run in your browser and hold the same messages. One, the leader, takes the sends. What if it dies?",
  electing: (node: string) => `${node} is down. The followers are waiting for their election timers to expire.`,
  restarted: (node: string) => `${node} was restarted first, to keep a quorum.`,
  elected: (node: string, term: number, seconds: string) =>
    `${node} became leader in term ${term}, ${seconds} s after the kill.`,
  lost: (lost: number, acked: number) =>
    lost === 0
      ? `None of the ${plural(acked, "acknowledged message")} was lost.`
      : `${lost} of ${plural(acked, "acknowledged message")} were lost.`,
  noQuorum: "The group has no quorum, so it cannot elect a leader and sends fail. Restore a broker to recover.",
  restart: (node: string) => `Restart ${node}`,
  points: [
    {
      title: "Existing clients work unmodified",
      guide: "Java and Go guide",
      text: "Connect Java rocketmq-client 4.9 and 5, the Go client and mqadmin. RocketMQ 5’s gRPC clients need no proxy.",
    },
    {
      title: "A single binary",
      guide: "Getting started",
      text: "It contains the NameServer, the broker and this console, with TLS, ACLs, Prometheus metrics and Raft failover.",
    },
    {
      title: "JavaScript included",
      guide: "JavaScript guide",
      text: "The skylark-mq package has a client and an embedded broker for browsers, workers and Node.js 26 or later.",
    },
  ],
  installing: {
    title: "Install Skylark",
    status:
      "Version 0.2.0 is not published yet, so build it from source. You need Rust 1.100 or later, a C compiler, and Node.js 26 or later. The server is tested on 64-bit Linux.",
    build: "In a clone of the repository, install the binary:",
    start: "Start a NameServer and a broker. The server prints the console’s URL:",
    send: "In a second terminal, send and consume a message:",
    npm: "For JavaScript, build the npm package, then install it in your project. Replace PATH with the path of the clone:",
  },
};

const zh: typeof en = {
  title: "面向 Web 和边缘的 RocketMQ",
  summary:
    "Skylark 是用 Rust 编写的消息中间件，兼容 Apache RocketMQ 的协议和文件格式，可作为原生服务运行，也可运行在浏览器标签页或 npm 包中。",
  kill: "杀掉 Leader",
  run: "运行你的代码",
  learn: "从第一课开始",
  roles: {
    Producer: "你的代码，把消息发送到 Topic。",
    Broker: "把 Topic 的消息按队列存储在磁盘上。",
    Consumer: "你的代码，按自己的节奏读取消息。",
    NameServer: "告诉 Producer 和 Consumer，Topic 在哪些 Broker 上。",
  },
  install: "安装",
  demo: "运行中的集群，含三个 Broker",
  openLab: "到实验室自由探索",
  idle: "这三个 Broker 运行在你的浏览器里，保存着相同消息的副本，由其中的 Leader 接收消息。如果它宕机了会怎样？",
  electing: (node) => `${node} 已宕机，Follower 正在等待选举超时。`,
  restarted: (node) => `为保住多数派，已先重启 ${node}。`,
  elected: (node, term, seconds) => `${seconds} 秒后，${node} 当选 Leader，任期 ${term}。`,
  lost: (lost, acked) =>
    `此前发送成功的 ${acked.toLocaleString("zh-CN")} 条消息${lost === 0 ? "无一丢失" : `丢失了 ${lost} 条`}。`,
  noQuorum: "已失去多数派，无法选出 Leader，发送将会失败。恢复一个 Broker 即可继续服务。",
  restart: (node) => `重启 ${node}`,
  points: [
    {
      title: "现有客户端无需修改",
      guide: "Java 与 Go 指南",
      text: "支持 Java rocketmq-client 4.9 和 5、Go 客户端以及 mqadmin。RocketMQ 5 的 gRPC 客户端无需 Proxy 即可连接。",
    },
    {
      title: "单个二进制文件",
      guide: "快速上手",
      text: "内含 NameServer、Broker 和本控制台，支持 TLS、ACL、Prometheus 指标和 Raft 故障切换。",
    },
    {
      title: "原生支持 JavaScript",
      guide: "JavaScript 指南",
      text: "skylark-mq 包提供客户端和嵌入式 Broker，适用于浏览器、Worker 和 Node.js 26 及以上版本。",
    },
  ],
  installing: {
    title: "安装 Skylark",
    status:
      "0.2.0 版本尚未发布，请从源码构建。需要 Rust 1.100 及以上、C 编译器和 Node.js 26 及以上。服务端已在 64 位 Linux 上测试。",
    build: "在仓库目录下安装二进制文件：",
    start: "启动 NameServer 和 Broker，启动后会打印控制台的 URL：",
    send: "另开一个终端，发送并消费一条消息：",
    npm: "如需使用 JavaScript，先构建 npm 包，再到你的项目中安装。请把 PATH 换成仓库路径：",
  },
};

export const text = defineStrings({ en, zh });
