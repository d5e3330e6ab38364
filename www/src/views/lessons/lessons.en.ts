// The lessons in English.

import type { LessonTexts } from "./content.ts";

export const en: LessonTexts = {
  roles: {
    title: "The four roles",
    summary: "Follow messages from a producer through a broker to a consumer.",
    introduction: [
      "A producer sends messages to a broker, which appends them to its log. A consumer pulls them at its own pace. Both find the broker through a NameServer.",
      "The broker decouples the two sides: while a consumer is offline, its messages accumulate on the broker.",
    ],
    steps: [
      {
        instruction: "Set **Send rate** to 20/s.",
        result: "The broker stores and acknowledges each message, and the consumer pulls it.",
      },
      {
        instruction: "Select the consumer and choose **Kill**. Watch **Lag**.",
        result: "The producer is unaffected. The broker stores the unconsumed messages, so the lag grows.",
      },
      {
        instruction: "Select the consumer and choose **Start**.",
        result: "The consumer resumed from its committed offset and caught up. No message was lost.",
      },
    ],
    keyPoints: [
      "NameServers serve routes, brokers store messages, producers send them, and consumers pull them.",
      "Each role can run as multiple instances.",
    ],
  },
  routes: {
    title: "Service discovery",
    summary: "See how brokers register, and how NameServers detect a failure.",
    introduction: [
      "A broker registers with every NameServer at startup and then every 30 seconds. A client fetches a topic’s route from any one NameServer, and refreshes it every 30 seconds.",
      "When a broker process dies, its connections close, and the NameServers unregister it immediately. A power failure closes no connection, so they detect it only when the heartbeat times out, after two minutes.",
    ],
    steps: [
      {
        instruction: "Select a broker and choose **Kill**. Watch the broker count on each NameServer.",
        result: "The broker’s connections closed, so all three NameServers unregistered it immediately.",
      },
      {
        instruction: "Select the same broker and choose **Start**.",
        result: "The broker registered with all three NameServers at startup.",
      },
      {
        instruction: "Now select a broker and choose **Cut power**.",
        result: "No connection was closed, so the NameServers keep the broker in their routes for now.",
      },
      {
        instruction: "Set **Speed** to 20× and wait for two minutes of simulated time.",
        result:
          "After 120 seconds without a heartbeat, the NameServers unregistered the broker. The failed sends went to it in the meantime: each used its whole timeout waiting for a response, which left no time for a retry.",
      },
    ],
    keyPoints: [
      "Brokers register every 30 s, clients refresh routes every 30 s, and a registration expires after 120 s.",
      "Clients cache routes, so they need a NameServer only to learn about new topics and route changes.",
    ],
    note: "Books often say that a NameServer scans for expired brokers every 10 s. That is Skylark’s default; Apache’s NameServer now scans every 5 s. Routes also still have a field for filter servers. It is always empty, because brokers now filter messages themselves.",
  },
  namesrvs: {
    title: "Why not ZooKeeper?",
    summary: "Kill every NameServer, and find out what keeps working.",
    introduction: [
      "NameServers do not communicate with each other and elect no leader. Each has the complete routing table, because every broker registers with all of them.",
      "Two NameServers can disagree briefly. That is harmless, because a client detects a stale route on its next send. Unlike ZooKeeper, NameServers therefore need no quorum.",
    ],
    steps: [
      {
        instruction: "Select a NameServer and choose **Kill**. Then kill a second one.",
        result: "Messages still flow. One NameServer is enough to serve all routes.",
      },
      {
        instruction: "Select the last NameServer and choose **Kill**.",
        result: "Messages still flow, because the clients use their cached routes.",
      },
      {
        instruction: "Restart the consumer: select it and choose **Kill**, and then **Start**.",
        result: "The new process has no cached route and cannot fetch one. It gets no queues, and the lag grows.",
      },
    ],
    keyPoints: [
      "A NameServer keeps routes only in memory. After a restart, it rebuilds them from the brokers’ registrations.",
      "Without any NameServer, running clients continue, but new clients cannot find a broker.",
    ],
  },
  choice: {
    title: "Queue selection",
    summary: "Watch a producer spread its sends and avoid a failed broker.",
    introduction: [
      "A producer selects the topic’s queues round-robin. The selected queue determines which broker receives the message.",
      "If the connection to that broker fails, the producer retries on another one, up to twice by default and only within the send’s timeout. A failed broker is also removed from the route, so later sends skip it.",
    ],
    steps: [
      {
        instruction: "Select one of the two brokers and choose **Kill**. Watch **Failed**.",
        result: "The other broker receives all messages. The failure is transparent to the application.",
      },
      {
        instruction: "Select the same broker and choose **Start**. Wait until the producer uses it again.",
        result: "The producer refreshed its route, and sends to both brokers again.",
      },
    ],
    keyPoints: [
      "A producer looks up the route, selects a queue, and sends to that queue’s broker.",
      "By default, a send has two retries and a timeout of 3 s for all attempts together.",
    ],
    note: "Books often say that a producer avoids failed brokers. Skylark’s clients do, for 10 s. The Java client remembers failures only with `sendLatencyFaultEnable`, which also avoids slow brokers. The JavaScript option for slow brokers is `avoidSlow`.",
  },
  keys: {
    title: "Ordered messages",
    summary: "Preserve the order of each key while consumers come and go.",
    introduction: [
      "RocketMQ preserves order within a queue, but not across queues. To keep related messages in order, route them to one queue with a sharding key, such as an order ID.",
      "An orderly consumer locks its queues on the broker, so that only one consumer in the group processes a queue at a time. Here, OrderTopic has two queues on each of three brokers.",
    ],
    steps: [
      {
        instruction: "Select a consumer and choose **Shut down gracefully**.",
        result: "The consumer released its locks, and the other consumer took over all six queues.",
      },
      {
        instruction: "Select the same consumer and choose **Start**.",
        result: "Each consumer has three queues again. Messages with the same key stayed in order throughout.",
      },
    ],
    keyPoints: [
      "Order is guaranteed within a queue, not across a topic.",
      "A consumer that crashes cannot release its locks, so its queues stall for up to a minute.",
    ],
    note: "Diagrams often number a topic’s queues consecutively, from 0 to 5. In RocketMQ, queue IDs start from 0 on each broker.",
  },
  slaves: {
    title: "Master and slave",
    summary: "Kill a master, and see what its slave can and cannot do.",
    introduction: [
      "A slave replicates its master’s log byte for byte. Producers send only to masters. Consumers can read from either.",
      "When a master fails, its slave continues to serve reads, but accepts no writes. Producers use the other masters in the meantime.",
    ],
    steps: [
      {
        instruction: "Select a master and choose **Kill**.",
        result: "The producer now sends all messages to the other master.",
      },
      {
        instruction: "Leave the master down, and watch **Lag**.",
        result: "The consumer keeps up. It reads the failed master’s queues from the slave.",
      },
      {
        instruction: "Select the failed master and choose **Start**.",
        result: "The broker returns as the master. Its slave was never promoted.",
      },
    ],
    keyPoints: [
      "A master has broker ID 0 and accepts writes. A slave has a higher ID and is read-only.",
      "The failure of a slave loses no messages.",
    ],
    note: "Books often say that a slave takes over automatically. A plain master-slave pair has no failover: an operator must promote the slave. Automatic failover requires a Raft group (lesson 8) or RocketMQ 5’s controller.",
  },
  copies: {
    title: "Synchronous and asynchronous replication",
    summary: "Lose a disk in each mode, and count the lost messages.",
    introduction: [
      "With asynchronous replication, the master acknowledges a send immediately, and the slave receives the message a moment later. With synchronous replication, the master acknowledges it only after the slave has it.",
      "The difference matters when the master’s disk fails. You will run the same experiment in both modes.",
    ],
    steps: [
      {
        instruction: "Select the master and choose **Cut link to broker-a-1**. Wait for 20 more messages.",
        result: "The master still acknowledges sends, although its disk now has the only copy of them.",
      },
      {
        instruction:
          "Select the master and choose **Wipe disk**. It restarts from the slave’s data, as an operator would restore it. Watch **Lost**.",
        result: "The messages that were acknowledged after you cut the link are lost.",
      },
      {
        instruction: "Switch to **Synchronous**. Then select the master and choose **Cut link to broker-a-1** again.",
        result:
          "Without its slave, the master no longer returns `SEND_OK`. The producer knows that these sends failed.",
      },
      {
        instruction: "Select the master and choose **Wipe disk** again. Watch **Lost**.",
        result: "No acknowledged message was lost, because the slave had every one of them.",
      },
    ],
    keyPoints: [
      "Asynchronous replication has lower latency, but a disk failure can lose the most recent messages.",
      "With synchronous replication, `SEND_OK` means that two brokers have the message.",
    ],
    note: "In Skylark, `brokerRole=SYNC_MASTER` is sufficient. Apache’s broker waits for a slave only if you also set `inSyncReplicas=2`.",
  },
  raft: {
    title: "Leader election with Raft",
    summary: "Trigger an automatic failover, and then break the quorum.",
    introduction: [
      "Three brokers with the same broker name form a Raft group. They elect a leader, which acts as the master. A send is acknowledged once a quorum (a majority of the group) has flushed it to disk.",
      "If the leader fails, the others elect a new one within seconds. The new leader has every acknowledged message, because any two quorums overlap.",
    ],
    steps: [
      {
        instruction: "Select the leader and choose **Kill**. Watch the election in **Events**.",
        result: "A follower became the leader in a new term. Sends resumed, and no message was lost.",
      },
      {
        instruction: "Select the new leader and choose **Kill**. Watch **Failed**.",
        result: "One node of three is not a quorum. It cannot win an election, so every send fails.",
      },
      {
        instruction: "Select one of the failed brokers and choose **Start**.",
        result: "Two nodes of three are a quorum. They elected a leader, and sends succeed again.",
      },
    ],
    keyPoints: [
      "A group of three tolerates one failure, and a group of five tolerates two.",
      "Without a quorum, the group rejects sends rather than accept messages that it could lose.",
    ],
  },
  shares: {
    title: "Rebalancing",
    summary: "See how a consumer group divides the queues among its members.",
    introduction: [
      "The consumers in a group divide a topic’s queues among themselves, and rebalance whenever one joins or leaves. Each queue is assigned to one consumer at a time, so the number of queues limits the group’s parallelism.",
      "Here, six consumers subscribe to a topic with four queues. Two of them are idle.",
    ],
    steps: [
      {
        instruction: "Select a consumer that has a queue and choose **Kill**.",
        result: "The group rebalanced, and a consumer that was idle now has a queue.",
      },
      {
        instruction: "Use **Kill** on two more consumers, so that three remain.",
        result: "With three consumers and four queues, one consumer is assigned two queues.",
      },
    ],
    keyPoints: [
      "To scale out a consumer group, give the topic at least as many queues as the group has consumers.",
      "A rebalance can cause a few messages to be delivered twice.",
    ],
    note: 'RocketMQ 5 adds pop consumption, in which any consumer can receive from any queue, so the number of queues no longer limits the group. In JavaScript, set `allocate: "pop"`.',
  },
  retries: {
    title: "Retries and dead letters",
    summary: "Follow a failing message into the dead-letter queue.",
    introduction: [
      "When a consumer fails to process a message, it sends the message back. The broker redelivers it after a delay, and continues to deliver other messages in the meantime.",
      "When its retries are exhausted, the message moves to the group’s dead-letter queue, where an operator can inspect it. Here, every 20th message always fails, and the group allows two retries.",
    ],
    steps: [
      {
        instruction: "Press **Send 100**.",
        result: "The broker stored all 100 messages. The consumer fails on five of them and sends them back.",
      },
      {
        instruction: "Watch **Dead letters** while the broker retries the failed messages.",
        result: "After two retries, the broker moved each failing message to the dead-letter queue.",
      },
      {
        instruction: "Check that **Lag** returns to 0.",
        result: "All other messages were consumed. A failing message does not block the messages after it.",
      },
    ],
    keyPoints: [
      "By default, a message is retried 16 times, with increasing delays. It then moves to the topic `%DLQ%<group>`.",
      "Delivery is at least once, so message processing must be idempotent.",
    ],
  },
  edge: {
    title: "Working offline at the edge",
    summary: "Take a shop offline, and watch its orders reach the center exactly once.",
    introduction: [
      "A shop must take orders even when its network is down, so it runs its own broker. A bridge reads that broker’s log and copies the orders over the uplink to the central cluster.",
      "The bridge has no queue of its own. Unsent messages wait in the shop’s log, and the center records which of them it has.",
    ],
    steps: [
      {
        instruction: "Press **Cut the uplink**, and watch **Unsent**.",
        result:
          "No send failed, because the producer needs only the shop’s broker. The new orders wait in its log. The bridge reports that it is offline once a request times out.",
      },
      {
        instruction: "Select the bridge and choose **Kill**.",
        result: "The shop still takes orders. The bridge no longer knows which of them it has copied.",
      },
      {
        instruction: "Select the bridge and choose **Start**, then press **Restore the uplink**.",
        result: "The bridge asked the center where to resume, and copied the backlog. The center has each order once.",
      },
    ],
    keyPoints: [
      "The center stores a batch only if it directly follows the previous one. A batch that the bridge sends again therefore causes no duplicate.",
      "Retention keeps unsent messages. Set `maxLogBytes` to limit the disk space that a long outage can use.",
    ],
    note: "The bridge is a feature of Skylark. It can also copy to Apache RocketMQ, which has no conditional append, so a message may then arrive twice.",
  },
  storage: {
    title: "CommitLog and ConsumeQueue",
    summary: "Follow a message from its queue to its bytes in storage.",
    introduction: [
      "A broker appends the messages of all topics to one log, the CommitLog. Each queue has an index into that log, its ConsumeQueue. This lesson shows the real bytes of the demo cluster.",
    ],
    steps: [
      {
        instruction: "Choose **Send six messages**. They alternate between two topics on one broker.",
        result: "The broker appended six records, and added one ConsumeQueue entry for each.",
      },
      {
        instruction: "Select **commitLogOffset** in the ConsumeQueue entry.",
        result:
          "Every entry has 20 bytes, so a consumer’s offset leads straight to its entry, and the entry to the record.",
      },
      {
        instruction: "Select **body** in the CommitLog record.",
        result: "The body is stored once for all consumer groups. The broker sends this record to them unchanged.",
      },
      {
        instruction: "Select a neighbor from the topic **lesson-payments**.",
        result:
          "Records of different topics lie side by side, so the broker writes sequentially however many topics it has.",
      },
    ],
    keyPoints: [
      "Each record names its topic, queue and offset, so a broker can rebuild every ConsumeQueue from the CommitLog.",
      "Replicas copy the CommitLog byte for byte, and build their own ConsumeQueues.",
      "Every message in the console has this view, in its Storage tab.",
    ],
  },
};
