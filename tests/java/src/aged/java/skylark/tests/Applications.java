package skylark.tests;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.lang3.reflect.MethodUtils;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyContext;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;

/**
 * The producers and consumers. The group billing reads orders, cache broadcasts prices, flink saves its own positions,
 * shipping fails its jobs at the source, and workers leaves popped messages.
 */
@SuppressWarnings("deprecation")
final class Applications implements TransactionListener {
    private static final RPCHook CREDENTIALS = new AclClientRPCHook(new SessionCredentials("operator", "operator-secret"));
    /** The delay levels 1 to 8 have as many seconds. This one is beyond the queues that Apache's broker lets clients pull. */
    private static final int LONG_LEVEL = 19;
    private static final int LONG_MS = 12_000;
    private static final int KEYS = 20;

    private final Ledger ledger = new Ledger();
    private final List<DefaultMQPushConsumer> consumers = new ArrayList<>();
    private final Map<MessageQueue, Long> positions = new HashMap<>();
    private final Set<String> failed = ConcurrentHashMap.newKeySet();
    private TransactionMQProducer producer;
    private String namesrv;
    private volatile boolean hasMoved;
    private boolean hasPopped;
    private int orders;
    private int names;

    Applications(String namesrv) throws Exception {
        startProducer(namesrv);
    }

    /** Sends the messages that retention deletes. The topic smoke has the first record of each log. */
    void age(Source source) throws Exception {
        for (String topic : List.of("smoke", "monthly", "prices", "orders", "jobs")) {
            for (MessageQueue queue : producer.fetchPublishMessageQueues(topic)) {
                for (int n = 0; n < 5 + queue.getQueueId(); n++) {
                    long offset = producer.send(new Message(topic, "expired".getBytes()), queue).getQueueOffset();
                    if (!topic.equals("orders") && !topic.equals("jobs")) {
                        positions.put(queue, offset + 1);
                    }
                }
            }
        }
        // The second message of each broker starts a new segment.
        for (MessageQueue queue : producer.fetchPublishMessageQueues("jobs")) {
            producer.send(new Message("jobs", "filler", new byte[600_000]), queue);
        }
        source.expire();
        producer.send(owed("smoke", "revived", 0, "flink"), new MessageQueue("smoke", "broker-b", 0));
    }

    void start() throws Exception {
        sendOrders(KEYS);
        sendToEachQueue("prices", "price", "cache", "flink");
        sendToEachQueue("jobs", "dead", "shipping");
        readFromPositions();
        startConsumers();
        for (int n = 0; n < 4; n++) {
            producer.sendMessageInTransaction(owed("orders", "commit", 0, "billing"), null);
            producer.sendMessageInTransaction(owed("orders", "rollback", 0), null);
            producer.sendMessageInTransaction(owed("orders", "open", 0, "billing"), null);
        }
        sendToEachQueue("jobs", "retry", "shipping");
        Message reminder = owed("orders", "never", 0);
        reminder.setDelayTimeLevel(18);
        producer.send(reminder);
        Main.until(() -> failed.size() == 8 && ledger.isSettled("cache"), ledger);
        while (orders < 100) {
            work();
        }
    }

    void work() throws Exception {
        sendOrders(KEYS);
        sendDelayed(1, 1000);
        Main.until(() -> ledger.isSettled("billing order"), ledger);
    }

    /** Leaves a backlog for every group, and messages that become due before, during and after the cutover. */
    void stop(String popBroker) throws Exception {
        sendToEachQueue("jobs", "soon", "shipping");
        Main.until(() -> failed.size() == 12 && ledger.isSettled("billing delayed"), ledger);
        stopConsumers();
        sendOrders(100);
        sendToEachQueue("prices", "price", "cache", "flink");
        if (popBroker != null) {
            popWithoutAck(popBroker);
        }
        for (int n = 0; n < 64; n++) {
            sendDelayed(1 + n % 8, 1000 + n % 8 * 1000);
        }
        for (int n = 0; n < 100 && Main.IS_V5; n++) {
            int delay = 100 + n * 97;
            boolean isRecalled = n > 70 && n % 2 == 0;
            Message message = isRecalled ? owed("orders", "recalled", 0) : owed("orders", "timer", delay, "billing");
            MessageAccessor.putProperty(message, "TIMER_DELAY_MS", String.valueOf(delay));
            SendResult sent = producer.send(message);
            if (isRecalled) {
                MethodUtils.invokeMethod(producer, "recallMessage", "orders", MethodUtils.invokeMethod(sent, "getRecallHandle"));
            }
        }
        // These come last, so the ledger has seen any recalled message by then.
        for (int n = 0; n < 4; n++) {
            sendDelayed(LONG_LEVEL, LONG_MS);
        }
        producer.shutdown();
    }

    void resume(String address) throws Exception {
        hasMoved = true;
        startProducer(address);
        sendOrders(100);
        sendToEachQueue("prices", "price", "cache", "flink");
        sendToEachQueue("monthly", "report", "flink");
        startConsumers();
        // A new group starts at the end of a queue whose first message has expired.
        consume("audit", "prices");
        if (hasPopped) {
            consume("workers", "smoke");
        }
        readFromPositions();
        Main.until(() -> ledger.isSettled(""), ledger);
        stopConsumers();
        ledger.report();
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
        String name = new String(message.getBody());
        if (name.startsWith("open") && !hasMoved) {
            return LocalTransactionState.UNKNOW;
        }
        return name.startsWith("rollback") ? LocalTransactionState.ROLLBACK_MESSAGE : LocalTransactionState.COMMIT_MESSAGE;
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        // The ledger then shows a finished transaction that has moved as an open one.
        return hasMoved ? LocalTransactionState.COMMIT_MESSAGE : executeLocalTransaction(message, null);
    }

    private Message owed(String topic, String kind, long delay, String... groups) {
        String name = kind + "-" + names++;
        for (String group : groups) {
            ledger.owe(group, name, delay == 0 ? 0 : System.currentTimeMillis() + delay);
        }
        return new Message(topic, "work", name.getBytes());
    }

    private void sendToEachQueue(String topic, String kind, String... groups) throws Exception {
        for (MessageQueue queue : producer.fetchPublishMessageQueues(topic)) {
            producer.send(owed(topic, kind, 0, groups), queue);
        }
    }

    private void sendOrders(int count) throws Exception {
        for (int end = orders + count; orders < end; orders++) {
            String name = "order-" + orders;
            ledger.owe("billing", name, 0);
            ledger.order("order-" + (orders - KEYS), name);
            producer.send(new Message("orders", "work", name.getBytes()), new SelectMessageQueueByHash(), orders % KEYS);
        }
    }

    private void sendDelayed(int level, long delay) throws Exception {
        Message message = owed("orders", "delayed", delay, "billing");
        message.setDelayTimeLevel(level);
        producer.send(message);
    }

    /** Pops two messages, and acknowledges the second. */
    private void popWithoutAck(String broker) throws Exception {
        MessageQueue queue = new MessageQueue("smoke", "broker-a", 1);
        Message first = owed("smoke", "popped", 0, "flink");
        ledger.owe("workers", new String(first.getBody()), System.currentTimeMillis() + LONG_MS);
        // The group has never read the other queue with a message.
        ledger.owe("workers", "revived-0", 0);
        long offset = producer.send(first, queue).getQueueOffset();
        producer.send(owed("smoke", "acked", 0, "flink"), queue);
        Main.until(() -> producer.maxOffset(queue) == offset + 2, "the queue");
        Map<String, String> popped = request(broker, 200_050, Map.of("maxMsgNums", 2, "invisibleTime", LONG_MS, "pollTime", 0,
            "bornTime", System.currentTimeMillis(), "initMode", 0, "order", false));
        String handle = offset + " " + popped.get("popTime") + " " + LONG_MS + " " + popped.get("reviveQid") + " 0 broker-a 1 " + (offset + 1);
        request(broker, 200_051, Map.of("offset", offset + 1, "extraInfo", handle));
        hasPopped = true;
    }

    private Map<String, String> request(String broker, int code, Map<String, Object> fields) throws Exception {
        RemotingCommand request = RemotingCommand.createRequestCommand(code, null);
        Map.of("consumerGroup", "workers", "topic", "smoke", "queueId", "1").forEach(request::addExtField);
        fields.forEach((name, value) -> request.addExtField(name, value.toString()));
        RemotingCommand response = producer.getDefaultMQProducerImpl().getmQClientFactory().getMQClientAPIImpl().getRemotingClient()
            .invokeSync(broker, request, Main.TIMEOUT_MS);
        if (response.getCode() != 0) {
            throw new IllegalStateException(response.toString());
        }
        return response.getExtFields();
    }

    private void readFromPositions() throws Exception {
        DefaultLitePullConsumer reader = configure(new DefaultLitePullConsumer("flink", CREDENTIALS), "flink");
        reader.setAutoCommit(false);
        reader.start();
        reader.assign(positions.keySet());
        reader.pause(positions.keySet());
        for (Map.Entry<MessageQueue, Long> position : positions.entrySet()) {
            reader.seek(position.getKey(), position.getValue());
        }
        reader.resume(positions.keySet());
        Main.until(() -> {
            for (MessageExt message : reader.poll(100)) {
                positions.put(new MessageQueue(message.getTopic(), message.getBrokerName(), message.getQueueId()), message.getQueueOffset() + 1);
                ledger.receive("flink", new String(message.getBody()));
            }
            return ledger.isSettled("flink");
        }, ledger);
        reader.shutdown();
    }

    private void startProducer(String address) throws Exception {
        namesrv = address;
        producer = configure(new TransactionMQProducer("checkout", CREDENTIALS), "checkout");
        producer.setTransactionListener(this);
        producer.setSendMsgTimeout(Main.TIMEOUT_MS);
        producer.setCompressMsgBodyOverHowmuch(Integer.MAX_VALUE);
        producer.start();
    }

    private void startConsumers() throws Exception {
        consume("billing", "orders");
        consume("cache", "prices");
        consume("shipping", "jobs");
    }

    private void stopConsumers() {
        consumers.forEach(DefaultMQPushConsumer::shutdown);
        consumers.clear();
    }

    private void consume(String group, String topic) throws Exception {
        DefaultMQPushConsumer consumer = configure(new DefaultMQPushConsumer(group, CREDENTIALS, new AllocateMessageQueueAveragely()), group);
        if (group.equals("cache")) {
            consumer.setMessageModel(Enum.valueOf(consumer.getMessageModel().getDeclaringClass(), "BROADCASTING"));
        }
        if (group.equals("workers")) {
            MethodUtils.invokeMethod(consumer, "setClientRebalance", false);
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        }
        // This start is the queue's minimum. A start at offset 0 would cost a rebalance.
        if (!hasMoved) {
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_TIMESTAMP);
        }
        consumer.setConsumeThreadMin(1);
        consumer.setConsumeThreadMax(1);
        consumer.setAwaitTerminationMillisWhenShutdown(Main.TIMEOUT_MS);
        consumer.subscribe(topic, "work");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> handle(group, new String(messages.get(0).getBody()), context));
        consumer.start();
        consumers.add(consumer);
    }

    private ConsumeConcurrentlyStatus handle(String group, String name, ConsumeConcurrentlyContext context) {
        if (hasMoved || !group.equals("shipping")) {
            ledger.receive(group, name);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        }
        int level = name.startsWith("dead") ? -1 : name.startsWith("soon") ? 2 : LONG_LEVEL;
        ledger.owe(group, name, System.currentTimeMillis() + (level == LONG_LEVEL ? LONG_MS : 0));
        context.setDelayLevelWhenNextConsume(level);
        failed.add(name);
        return ConsumeConcurrentlyStatus.RECONSUME_LATER;
    }

    private <C extends ClientConfig> C configure(C client, String instance) {
        client.setNamesrvAddr(namesrv);
        client.setInstanceName(instance);
        client.setMqClientApiTimeout(Main.TIMEOUT_MS);
        client.setHeartbeatBrokerInterval(1000);
        client.setPollNameServerInterval(1000);
        return client;
    }
}
