// What a lesson shows, as one does it on a server: in a shell, in JavaScript and in Java.

import type { LessonName } from "./lessons.ts";

export interface Code {
  readonly shell: string;
  readonly javascript: string;
  readonly java: string;
}

const connect = `import { connect } from "skylark-mq";
const client = await connect("ws://127.0.0.1:9876/ws");
`;
const producer = `var producer = new DefaultMQProducer("shop");
producer.setNamesrvAddr("127.0.0.1:9876");
producer.start();
`;
const consumer = `var consumer = new DefaultMQPushConsumer("billing");
consumer.setNamesrvAddr("127.0.0.1:9876");
consumer.subscribe("OrderTopic", "*");
`;

export const CODE: Readonly<Record<LessonName, Code>> = {
  roles: {
    shell: "skylark up\n# In a second terminal:\nskylark produce OrderTopic 'an order'\nskylark consume OrderTopic --group billing --from earliest",
    javascript: `${connect}await client.producer().send({ topic: "OrderTopic", body: "an order" });
for await (const message of client.consumer("OrderTopic", { group: "billing", from: "first" })) console.log(message.text());`,
    java: `${producer}producer.send(new Message("OrderTopic", "an order".getBytes(UTF_8)));`,
  },
  routes: {
    shell: "skylark admin topicRoute --topic OrderTopic",
    javascript: `${connect}console.log(await client.admin.route("OrderTopic"));`,
    java: `${producer}System.out.println(producer.fetchPublishMessageQueues("OrderTopic"));`,
  },
  namesrvs: {
    shell: "skylark namesrv --listen 10.0.0.1:9876\nskylark broker --namesrv '10.0.0.1:9876;10.0.0.2:9876;10.0.0.3:9876'",
    javascript: `${connect}// The client keeps using its cached routes while no NameServer is reachable.
await client.producer().send({ topic: "OrderTopic", body: "an order" });`,
    java: `producer.setNamesrvAddr("10.0.0.1:9876;10.0.0.2:9876;10.0.0.3:9876");`,
  },
  choice: {
    shell: "skylark cluster --preset masters",
    javascript: `import { connect } from "skylark-mq";
const client = await connect("ws://127.0.0.1:9876/ws", { avoidSlow: true });
const producer = client.producer({ retries: 2, timeout: 3_000 });`,
    java: `producer.setRetryTimesWhenSendFailed(2);
producer.setSendMsgTimeout(3000);
producer.setSendLatencyFaultEnable(true);`,
  },
  keys: {
    shell: "skylark admin updateTopic --topic OrderTopic --clusterName DefaultCluster --order true",
    javascript: `${connect}await client.producer().send({ topic: "OrderTopic", body: "paid" }, { by: "order-17" });
await client.consumer("OrderTopic", { group: "billing", ordered: true }).run((message) => console.log(message.text()));`,
    java: `producer.send(new Message("OrderTopic", "paid".getBytes(UTF_8)), new SelectMessageQueueByHash(), "order-17");
consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> ConsumeOrderlyStatus.SUCCESS);`,
  },
  slaves: {
    shell: "skylark cluster --preset async\n# In a second terminal:\nskylark admin haStatus --clusterName DefaultCluster",
    javascript: `import { startTabCluster } from "skylark-mq/tab";
const cluster = await startTabCluster({ preset: "async" });
const client = await cluster.connect();`,
    java: "// Clients need no configuration. In the slave's broker.conf, set brokerRole=SLAVE,\n// brokerId=1 and the master's brokerName.",
  },
  copies: {
    shell: "skylark cluster --preset sync",
    javascript: `${connect}// The send rejects unless the slave has the message too.
await client.producer().send({ topic: "OrderTopic", body: "an order" });`,
    java: `SendResult sent = producer.send(message);
if (sent.getSendStatus() != SendStatus.SEND_OK) System.out.println("stored on the master, but replication is unconfirmed");`,
  },
  raft: {
    shell: "skylark cluster --preset raft\n# In a second terminal:\nskylark cluster --status",
    javascript: `import { startTabCluster } from "skylark-mq/tab";
const cluster = await startTabCluster({ preset: "raft" });`,
    java: "// Clients need no configuration: they discover the leader through the NameServer.",
  },
  shares: {
    shell: "skylark group describe billing",
    javascript: `${connect}const consumer = client.consumer("OrderTopic", { group: "billing" });
await consumer.ready;
console.log(consumer.assigned);`,
    java: `${consumer}consumer.setAllocateMessageQueueStrategy(new AllocateMessageQueueAveragely());`,
  },
  retries: {
    shell: "skylark dlq list billing\nskylark dlq resend billing --all",
    javascript: `${connect}const consumer = client.consumer("OrderTopic", { group: "billing", retries: 2 });
await consumer.run((message) => {
  // Throwing triggers a retry. After two retries, the message moves to the dead-letter queue.
  if (message.text() === "") throw new Error("empty order");
});`,
    java: `consumer.setMaxReconsumeTimes(2);
consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> ConsumeConcurrentlyStatus.RECONSUME_LATER);`,
  },
  edge: {
    shell: "# In the shop:\nskylark up --bridge-name shop-17 --bridge-to tcp://mq.example.org:9876 --bridge-out OrderTopic\n# In a second terminal:\nskylark status",
    javascript: `import { startTabCluster } from "skylark-mq/tab";
// This broker runs in the browser tab, and accepts sends while the browser is offline.
const cluster = await startTabCluster({
  bridge: { name: "shop-17", to: "wss://mq.example.org/ws?gateway", out: ["OrderTopic"] },
});
console.log(cluster.bridge);`,
    java: `// At the center, an ordinary consumer receives the orders of all shops.
${consumer}consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
    messages.forEach(message -> System.out.println(message.getUserProperty("BRIDGE_VIA")));
    return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
});
consumer.start();`,
  },
};
