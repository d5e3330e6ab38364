// The lessons in Chinese.

import type { LessonTexts } from "./content.ts";

export const zh: LessonTexts = {
  roles: {
    title: "四大角色",
    summary: "跟着消息走一遍从发送、存储到消费的完整链路。",
    introduction: [
      "Producer 把消息发给 Broker，Broker 顺序写入日志，Consumer 再按自己的节奏拉取。两端都通过 NameServer 发现 Broker。",
      "生产和消费由此解耦：Consumer 下线期间，消息只是堆积在 Broker 上。",
    ],
    steps: [
      {
        instruction: "把**发送速率**调到 20/s。",
        result: "Broker 写入消息后返回发送成功，Consumer 随即拉取消费。",
      },
      {
        instruction: "点击 Consumer，选择**杀进程**，观察**堆积**。",
        result: "Producer 不受影响。未消费的消息保存在 Broker 上，堆积持续增长。",
      },
      {
        instruction: "点击 Consumer，选择**启动**。",
        result: "Consumer 从已提交的位点继续消费，很快追平，没有丢消息。",
      },
    ],
    keyPoints: [
      "NameServer 负责路由，Broker 负责存储，Producer 负责发送，Consumer 负责消费。",
      "四种角色都可以多实例部署。",
    ],
  },
  routes: {
    title: "路由注册与发现",
    summary: "Broker 如何注册，NameServer 如何剔除故障节点。",
    introduction: [
      "Broker 启动时向所有 NameServer 注册，之后每 30 秒上报一次心跳。客户端任选一个 NameServer 拉取 Topic 路由，每 30 秒刷新一次。",
      "Broker 进程退出时连接随之断开，NameServer 会立即摘除它。机器断电则不会关闭连接，只能靠心跳超时判断，要等 2 分钟。",
    ],
    steps: [
      {
        instruction: "点击一个 Broker，选择**杀进程**，观察各 NameServer 上的 Broker 数。",
        result: "连接一断开，3 个 NameServer 就同时摘除了这个 Broker。",
      },
      {
        instruction: "点击这个 Broker，选择**启动**。",
        result: "Broker 启动后立即向 3 个 NameServer 重新注册。",
      },
      {
        instruction: "再点击一个 Broker，这次选择**断电**。",
        result: "连接没有关闭，NameServer 暂时感知不到故障，路由里仍保留这个 Broker。",
      },
      {
        instruction: "把**倍速**调到 20×，等模拟时间走过 2 分钟。",
        result:
          "120 秒没有收到心跳，NameServer 才摘除了这个 Broker。期间失败的发送都发往了它：等待响应耗尽了超时时间，来不及重试。",
      },
    ],
    keyPoints: [
      "Broker 每 30 秒注册一次，客户端每 30 秒刷新路由，心跳超时时间为 120 秒。",
      "客户端会缓存路由，只有获取新路由或感知路由变更时才依赖 NameServer。",
    ],
    note: "很多资料说 NameServer 每 10 秒扫描一次失活的 Broker。Skylark 默认如此，Apache 现在已改为 5 秒。另外，路由中仍保留 Filter Server 字段，但始终为空，消息过滤已由 Broker 完成。",
  },
  namesrvs: {
    title: "为什么不用 ZooKeeper",
    summary: "停掉全部 NameServer，看看哪些功能还能用。",
    introduction: [
      "NameServer 之间互不通信，也不选主。Broker 会向每个 NameServer 注册，所以每个节点都有全量路由。",
      "各节点的路由可能短暂不一致，但客户端下次发送时就能发现路由过期，最终一致即可。因此 NameServer 不像 ZooKeeper 那样要求多数派存活。",
    ],
    steps: [
      {
        instruction: "点击一个 NameServer，选择**杀进程**，然后再杀掉一个。",
        result: "收发一切正常。只要还有一个 NameServer，就能提供全部路由。",
      },
      {
        instruction: "点击最后一个 NameServer，选择**杀进程**。",
        result: "收发依然正常，因为客户端使用的是本地缓存的路由。",
      },
      {
        instruction: "重启 Consumer：点击它，先选择**杀进程**，再选择**启动**。",
        result: "新进程没有路由缓存，也拉不到路由，因此分不到队列，消息开始堆积。",
      },
    ],
    keyPoints: [
      "NameServer 的路由只存在内存里，重启后靠 Broker 注册即可恢复。",
      "NameServer 全部宕机时，已在运行的客户端不受影响，新启动的客户端无法工作。",
    ],
  },
  choice: {
    title: "队列选择与故障规避",
    summary: "Producer 如何轮询队列，又如何绕开故障 Broker。",
    introduction: [
      "Producer 默认轮询 Topic 的所有队列，选中哪个队列，消息就发往该队列所在的 Broker。",
      "如果连接失败且发送尚未超时，Producer 会换一个 Broker 重试，默认最多 2 次。故障 Broker 随后会从路由中摘除，后续消息不再发给它。",
    ],
    steps: [
      {
        instruction: "点击任意一个 Broker，选择**杀进程**，观察**发送失败**。",
        result: "流量全部切到了另一个 Broker，业务方无感知。",
      },
      {
        instruction: "点击这个 Broker，选择**启动**，等待流量恢复。",
        result: "Producer 刷新路由后，重新向两个 Broker 发送消息。",
      },
    ],
    keyPoints: ["发送分三步：查路由、选队列、发往队列所在的 Broker。", "默认重试 2 次，含重试在内的总超时为 3 秒。"],
    note: "很多资料说 Producer 会自动规避故障 Broker。Skylark 的客户端会规避 10 秒；Java 客户端要开启 `sendLatencyFaultEnable` 才会记录故障，开启后还会规避响应慢的 Broker。JavaScript 中规避慢 Broker 的选项是 `avoidSlow`。",
  },
  keys: {
    title: "顺序消息",
    summary: "Consumer 上下线时，同一个 Key 的消息如何保持有序。",
    introduction: [
      "RocketMQ 只保证队列内有序，队列之间无序。需要保序的消息要用同一个 Sharding Key（如订单号）发到同一个队列。",
      "顺序消费时，Consumer 先在 Broker 上锁定队列，保证同一时刻组内只有一个 Consumer 处理它。本课的 OrderTopic 分布在 3 个 Broker 上，各有 2 个队列。",
    ],
    steps: [
      {
        instruction: "点击一个 Consumer，选择**优雅停机**。",
        result: "它在退出前释放了队列锁，另一个 Consumer 接管了全部 6 个队列。",
      },
      {
        instruction: "点击这个 Consumer，选择**启动**。",
        result: "两个 Consumer 重新各分到 3 个队列。整个过程中，同一个 Key 的消息没有乱序。",
      },
    ],
    keyPoints: [
      "顺序只在队列内保证，Topic 整体无序。",
      "Consumer 异常退出时来不及释放锁，它的队列要等锁过期才能继续消费，最长 1 分钟。",
    ],
    note: "示意图常把 Topic 的队列从 0 到 5 连续编号，实际上队列 ID 在每个 Broker 上都从 0 开始。",
  },
  slaves: {
    title: "主从架构",
    summary: "Master 宕机后，Slave 能做什么，不能做什么。",
    introduction: [
      "Slave 逐字节复制 Master 的日志。Producer 只能写 Master，Consumer 则主从都可以读。",
      "Master 宕机后，Slave 可读不可写，Producer 会把消息发给其他 Master。",
    ],
    steps: [
      {
        instruction: "点击一个 Master，选择**杀进程**。",
        result: "Producer 把消息全部发给了另一个 Master。",
      },
      {
        instruction: "保持 Master 宕机，观察**堆积**。",
        result: "消费没有中断，Consumer 改从 Slave 读取这个 Master 的队列。",
      },
      {
        instruction: "点击宕机的 Master，选择**启动**。",
        result: "它恢复后仍是 Master，Slave 自始至终没有升主。",
      },
    ],
    keyPoints: ["Master 的 `brokerId` 为 0，可读可写；Slave 的 `brokerId` 大于 0，只读。", "Slave 宕机不会丢失消息。"],
    note: "很多资料说主从会自动切换，但普通主从不支持自动切换，需要人工把 Slave 提升为 Master。自动故障切换要用 Raft 组（见第 8 课）或 RocketMQ 5 的 Controller 模式。",
  },
  copies: {
    title: "同步复制与异步复制",
    summary: "两种模式下各坏一块磁盘，对比会丢多少消息。",
    introduction: [
      "异步复制时，Master 写入后立即返回成功，Slave 稍后追上。同步复制时，Master 要等 Slave 也收到消息才返回成功。",
      "两者的差别在 Master 磁盘损坏时才会显现。下面在两种模式下各做一次同样的实验。",
    ],
    steps: [
      {
        instruction: "点击 Master，选择**断开与 broker-a-1 的连接**，再等 20 条消息发送成功。",
        result: "Master 照常返回成功，但这些消息只存在于它自己的磁盘上。",
      },
      {
        instruction: "点击 Master，选择**清空磁盘**。它会像人工恢复那样用 Slave 的数据重启。观察**丢失**。",
        result: "主从断开之后发送成功的消息全部丢失。",
      },
      {
        instruction: "切换到**同步复制**，然后点击 Master，再次选择**断开与 broker-a-1 的连接**。",
        result: "等不到 Slave 确认，Master 就不再返回 `SEND_OK`，Producer 能明确感知发送失败。",
      },
      {
        instruction: "点击 Master，再次选择**清空磁盘**，观察**丢失**。",
        result: "发送成功的消息一条都没丢，因为它们都已复制到 Slave。",
      },
    ],
    keyPoints: [
      "异步复制延迟低，但磁盘损坏时可能丢失最近的消息。",
      "同步复制下，收到 `SEND_OK` 就表示主从都已有这条消息。",
    ],
    note: "Skylark 只需配置 `brokerRole=SYNC_MASTER`。Apache 的 Broker 还要配置 `inSyncReplicas=2`，否则不会等待 Slave。",
  },
  raft: {
    title: "Raft 选主",
    summary: "触发一次自动故障切换，再看失去多数派的后果。",
    introduction: [
      "3 个同名 Broker 组成一个 Raft 组，选出的 Leader 充当 Master。消息在多数派上刷盘后才返回发送成功。",
      "Leader 宕机后，其余节点会在数秒内选出新 Leader。任意两个多数派必有交集，所以新 Leader 一定拥有全部发送成功的消息。",
    ],
    steps: [
      {
        instruction: "点击 Leader，选择**杀进程**，在**事件**中观察选举过程。",
        result: "一个 Follower 在新任期当选 Leader，发送恢复，没有丢消息。",
      },
      {
        instruction: "点击新的 Leader，选择**杀进程**，观察**发送失败**。",
        result: "3 个节点只剩 1 个，不构成多数派，选不出 Leader，发送全部失败。",
      },
      {
        instruction: "点击一个宕机的 Broker，选择**启动**。",
        result: "2 个节点重新构成多数派，选出 Leader 后发送恢复。",
      },
    ],
    keyPoints: [
      "3 节点可容忍 1 个故障，5 节点可容忍 2 个。",
      "失去多数派时，Raft 组宁可拒绝写入，也不冒丢消息的风险。",
    ],
  },
  shares: {
    title: "消费负载均衡",
    summary: "消费者组如何分配队列，成员变化时又会怎样。",
    introduction: [
      "同一消费者组的 Consumer 分摊 Topic 的队列，成员变化时重新负载均衡（Rebalance）。一个队列同一时刻只分给一个 Consumer，所以队列数就是消费并行度的上限。",
      "本课的 Topic 有 4 个队列、6 个 Consumer，其中 2 个处于空闲状态。",
    ],
    steps: [
      {
        instruction: "点击一个分到队列的 Consumer，选择**杀进程**。",
        result: "消费者组重新负载均衡，原本空闲的一个 Consumer 分到了队列。",
      },
      {
        instruction: "再对 2 个 Consumer 执行**杀进程**，只留下 3 个。",
        result: "3 个 Consumer 分 4 个队列，其中一个要负责 2 个。",
      },
    ],
    keyPoints: ["扩容 Consumer 之前，先确认队列数不少于 Consumer 数。", "负载均衡期间，少量消息可能被重复投递。"],
    note: 'RocketMQ 5 新增了 Pop 消费，任意 Consumer 都能消费任意队列，扩容不再受队列数限制。JavaScript 中设置 `allocate: "pop"` 即可。',
  },
  retries: {
    title: "消费重试与死信",
    summary: "消费失败的消息如何重试，最终进入死信队列。",
    introduction: [
      "消费失败时，Consumer 把消息发回 Broker，由 Broker 延迟一段时间后重新投递，其他消息照常消费。",
      "重试次数耗尽后，消息进入该消费者组的死信队列，等待人工处理。本课中每 20 条消息有 1 条必定消费失败，最多重试 2 次。",
    ],
    steps: [
      {
        instruction: "点击**发送 100 条**。",
        result: "100 条消息全部写入 Broker，其中 5 条消费失败，进入重试。",
      },
      {
        instruction: "等待 Broker 重试，观察**死信**。",
        result: "重试 2 次仍然失败的消息进入了死信队列。",
      },
      {
        instruction: "确认**堆积**回到 0。",
        result: "其余消息全部消费完毕，失败的消息不会阻塞其他消息。",
      },
    ],
    keyPoints: [
      "默认重试 16 次，间隔逐次变长，之后进入名为 `%DLQ%<group>` 的 Topic。",
      "投递语义是至少一次，消费逻辑必须幂等。",
    ],
  },
  edge: {
    title: "边缘节点离线运行",
    summary: "让门店断网，观察订单如何不丢不重地到达中心。",
    introduction: [
      "门店断网时也要能下单，所以它运行自己的 Broker。Bridge 读取该 Broker 的日志，通过上行链路把订单复制到中心集群。",
      "Bridge 没有自己的队列：待复制的消息留在门店的日志里，复制进度则记录在中心。",
    ],
    steps: [
      {
        instruction: "点击**断开上行链路**，观察**待复制**。",
        result:
          "Producer 只依赖门店的 Broker，所以发送全部成功。新订单暂存在门店的日志中。请求超时后，Bridge 才会显示为离线。",
      },
      {
        instruction: "点击 Bridge，选择**杀进程**。",
        result: "门店照常接单，而 Bridge 内存中的复制进度已经丢失。",
      },
      {
        instruction: "点击 Bridge，选择**启动**，再点击**恢复上行链路**。",
        result: "Bridge 向中心查询进度，随后复制了堆积的消息。每个订单在中心都恰好有一份。",
      },
    ],
    keyPoints: [
      "只有紧接上一批的消息，中心才会写入，所以 Bridge 重发一批消息不会产生重复。",
      "待复制的消息不会被过期清理。设置 `maxLogBytes`，可以限制长时间断网占用的磁盘空间。",
    ],
    note: "Bridge 是 Skylark 的功能。它也能复制到 Apache RocketMQ，但后者不支持条件写入，消息可能重复。",
  },
  storage: {
    title: "CommitLog 与 ConsumeQueue",
    summary: "从队列出发，找到消息在存储中的每个字节。",
    introduction: [
      "Broker 把所有 Topic 的消息追加到同一份日志 CommitLog 中，每个队列再用 ConsumeQueue 为它建立索引。本课展示的是演示集群里的真实字节。",
    ],
    steps: [
      {
        instruction: "点击**发送 6 条消息**，它们会交替发往同一个 Broker 上的两个 Topic。",
        result: "Broker 追加了 6 条记录，并为每条记录生成一个 ConsumeQueue 条目。",
      },
      {
        instruction: "点击 ConsumeQueue 条目中的 **commitLogOffset**。",
        result: "条目固定为 20 字节，因此由消费位点可直接定位条目，再由条目定位记录。",
      },
      {
        instruction: "点击 CommitLog 记录中的 **body**。",
        result: "无论有多少个消费者组，消息体都只存一份，Broker 会把这条记录原样发出。",
      },
      {
        instruction: "点击一条属于 **lesson-payments** 的相邻记录。",
        result: "不同 Topic 的记录彼此相邻，所以 Topic 再多，Broker 也是顺序写。",
      },
    ],
    keyPoints: [
      "每条记录都带有 Topic、队列和位点，因此 ConsumeQueue 可以从 CommitLog 重建。",
      "副本逐字节复制 CommitLog，并各自构建 ConsumeQueue。",
      "控制台中的每条消息都可以在“存储”页签查看此视图。",
    ],
  },
};
