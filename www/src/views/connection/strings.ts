import { defineStrings } from "../../i18n/strings.ts";

export const s = defineStrings({
  en: {
    server: "This server",
    gateway: "Gateway",
    namesrvAt: (address: string): string => `NameServer at ${address}`,
    gatewayAt: (address: string): string => `skylark gateway at ${address}`,
    forgetToken: "Remove the token from this browser",

    downTitle: (address: string): string => `Cannot reach ${address}`,
    downText: "The server has stopped, or the network is down. This page reconnects automatically.",
    failedTitle: (address: string): string => `Cannot connect to the cluster at ${address}`,
    demoStoppedTitle: "No NameServer is running",
    demoMovedTitle: "The demo cluster stopped here, because another tab opened it",
    startAll: "Start all nodes",
    elsewhereTitle: "This demo cluster runs in another tab",
    elsewhereText:
      "Its nodes run in one tab at a time. Moving them here keeps their messages, and stops them in the other tab.",
    takeOver: "Move it to this tab",
    demoFailedTitle: "The demo cluster did not start",
    useMemory: "Run it in memory only",
    retryIn: (seconds: number): string => `Retrying in ${seconds} s`,
    stale: "The figures below may be out of date.",
    retrying: "Retrying…",
    retryNow: "Retry now",

    tokenTitle: "Connect to this cluster",
    tokenText: (command: string): string =>
      `${command} prints a URL with an access token when it starts. Open that URL, or paste it here.`,
    userOrTokenText: "Sign in as one of its users, or paste the server's access token.",
    namesrvCommands: "The server (skylark up, namesrv or cluster)",
    gatewayCommand: "The gateway (skylark gateway)",
    refusedTitle: "The server did not accept the token",
    refusedText: "The token may have changed since this page got it. Paste the server's current token or URL.",
    originHint:
      "If the token is correct, the server does not allow this page's origin. Restart the server with this flag:",
    tokenLabel: "URL or token",
    tokenHint: "If the server has a --dir, the token is also in the file skylark/token there.",
    refusedListTitle: "The cluster refuses to list its brokers and topics",
    slow: (time: string): string => `The cluster responds slowly. Some figures have not been updated since ${time}.`,
    connect: "Connect",

    signIn: "Sign in",
    signInAsUser: "Sign in as a user",
    signOut: (user: string): string => `Sign out ${user}`,
    signInTitle: "This cluster requires authentication",
    signInText: "Sign in with the access key and secret key of one of its users.",
    accessKey: "Access key (username)",
    secretKey: "Secret key (password)",
    secretHint: "The keys stay in this tab's memory and are never stored, so a reload signs you out.",
    wrongCredentials: (detail: string): string => `The cluster refused these keys: ${detail}`,

    stoppedTitle: (broker: string, time: string): string => `Broker ${broker} stopped responding at ${time}`,
    stoppedText:
      "The NameServer still lists it, so clients may keep trying it. Check its process, its host and the network.",
    unreachableTitle: (brokers: readonly string[]): string =>
      `This page cannot reach ${brokers.length === 1 ? "broker" : "brokers"} ${brokers.join(", ")}`,
    more: (count: number): string => `${count} more`,
    allowFix: (command: string): string =>
      `Other clients are not affected. To let this page through, restart ${command} with this flag added:`,
    tlsFix: (command: string): string =>
      `Other clients are not affected. If the brokers use TLS, restart ${command} with this flag added:`,
    unreachableText: "The NameServer still lists it, so other clients may be unaffected.",

    opening: (percent: string): string => `Opening the stored messages… ${percent}`,
    tabEvents: {
      cleared: {
        title: "The demo cluster's data was deleted",
        text: "The browser's site data was cleared. The cluster has restarted empty, under a new broker name.",
      },
      fenced: {
        title: "Another tab now runs the demo cluster",
        text: "This page continues with the broker in that tab.",
      },
      full: {
        title: "Browser storage is full",
        text: "The demo cluster refuses new messages, but stored ones are still readable. Export and erase its data, or free up disk space.",
      },
      waiting: {
        title: "The tab that runs the demo cluster is not responding",
        text: "Switch to that tab or close it, and this page will continue.",
      },
      damaged: {
        title: "Part of the demo cluster's data is corrupt",
        text: "The messages in that part are lost. All other messages are intact.",
      },
    },
  },
  zh: {
    server: "当前服务器",
    gateway: "网关",
    namesrvAt: (address) => `NameServer ${address}`,
    gatewayAt: (address) => `skylark gateway ${address}`,
    forgetToken: "从此浏览器移除令牌",

    downTitle: (address) => `无法连接 ${address}`,
    downText: "服务器已停止或网络不通，页面会自动重连。",
    failedTitle: (address) => `无法通过 ${address} 连接集群`,
    demoStoppedTitle: "没有正在运行的 NameServer",
    demoMovedTitle: "另一个标签页打开了演示集群，本页的节点已停止",
    startAll: "启动全部节点",
    elsewhereTitle: "此演示集群正在另一个标签页中运行",
    elsewhereText: "节点同一时间只能在一个标签页中运行。移到本页后消息仍会保留，另一个标签页中的节点将停止。",
    takeOver: "移到本标签页",
    demoFailedTitle: "演示集群启动失败",
    useMemory: "改为仅在内存中运行",
    retryIn: (seconds) => `${seconds} 秒后重试`,
    stale: "下方显示的是连接断开前的数据。",
    retrying: "正在重试…",
    retryNow: "立即重试",

    tokenTitle: "连接到此集群",
    tokenText: (command) => `${command}启动时会输出带访问令牌的 URL。请打开该 URL，或将它粘贴到下方。`,
    userOrTokenText: "请以集群的用户身份登录，或粘贴服务器的访问令牌。",
    namesrvCommands: "服务器（skylark up、namesrv 或 cluster）",
    gatewayCommand: "网关（skylark gateway）",
    refusedTitle: "令牌未通过验证",
    refusedText: "令牌可能已更换。请粘贴服务器当前的令牌或 URL。",
    originHint: "如果令牌无误，则是服务器未允许本页面的来源（Origin）。请加上以下参数重启服务器：",
    tokenLabel: "URL 或令牌",
    tokenHint: "若服务器指定了 --dir，令牌也保存在该目录的 skylark/token 文件中。",
    refusedListTitle: "集群拒绝列出 Broker 和 Topic",
    slow: (time) => `集群响应缓慢，部分数据自 ${time} 起未更新。`,
    connect: "连接",

    signIn: "登录",
    signInAsUser: "以用户身份登录",
    signOut: (user) => `退出登录 ${user}`,
    signInTitle: "此集群已开启认证",
    signInText: "请使用集群用户的 AccessKey 和 SecretKey 登录。",
    accessKey: "AccessKey（用户名）",
    secretKey: "SecretKey（密码）",
    secretHint: "密钥只保存在当前标签页的内存中，刷新页面后需要重新登录。",
    wrongCredentials: (detail) => `认证失败：${detail}`,

    stoppedTitle: (broker, time) => `Broker ${broker} 于 ${time} 停止响应`,
    stoppedText: "它仍注册在 NameServer 上，客户端可能会继续访问它。请检查它的进程、主机和网络。",
    unreachableTitle: (brokers) => `本页面无法访问 Broker ${brokers.join("、")}`,
    more: (count) => `另外 ${count} 个`,
    allowFix: (command) => `其他客户端不受影响。请加上以下参数重启 ${command}：`,
    tlsFix: (command) => `其他客户端不受影响。如果 Broker 使用 TLS，请加上以下参数重启 ${command}：`,
    unreachableText: "它仍注册在 NameServer 上，其他客户端可能不受影响。",

    opening: (percent) => `正在加载已存储的消息… ${percent}`,
    tabEvents: {
      cleared: {
        title: "演示集群的数据已被清除",
        text: "浏览器的站点数据被清除，集群已使用新的 Broker 名称重新启动，当前没有数据。",
      },
      fenced: { title: "演示集群已由另一个标签页接管", text: "本页面将继续使用该标签页中的 Broker。" },
      full: {
        title: "浏览器存储空间已满",
        text: "演示集群将拒绝新消息，已有消息仍可读取。请导出后清空数据，或释放磁盘空间。",
      },
      waiting: { title: "运行演示集群的标签页没有响应", text: "切换到该标签页或将其关闭后，本页面即可恢复。" },
      damaged: { title: "演示集群的部分数据已损坏", text: "损坏部分的消息已丢失，其余消息不受影响。" },
    },
  },
});
