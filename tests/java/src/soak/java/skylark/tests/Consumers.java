package skylark.tests;

import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.AllocateMessageQueueStrategy;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.impl.consumer.DefaultMQPushConsumerImpl;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Consumes every kind of message, and reports each message that a listener accepts. */
final class Consumers {
    /** Time that an orderly consumer spends on a message. It is long enough to make concurrent handling visible. */
    private static final long ORDERED_WORK_MS = 40;

    private Consumers() {
    }

    static void start(Clients clients) throws Exception {
        Set<Kind> others = EnumSet.complementOf(EnumSet.of(Kind.LARGE, Kind.ORDERED, Kind.RETRIED, Kind.POPPED));
        concurrent(clients, "soak-pull", others, message -> true).start();
        concurrent(clients, "soak-large", Set.of(Kind.LARGE), message -> true).start();
        concurrent(clients, "soak-retry", Set.of(Kind.RETRIED), message -> message.getReconsumeTimes() > 0).start();

        DefaultMQPushConsumer pop = concurrent(clients, "soak-pop", Set.of(Kind.POPPED),
            message -> Kind.number(message) % 4 != 0 || message.getReconsumeTimes() > 0);
        pop.setClientRebalance(false);
        pop.setPopInvisibleTime(5_000);
        // Retry a rejected message after 1 s. The client has no setter for these delays, which start at 10 s.
        Method delays = DefaultMQPushConsumerImpl.class.getDeclaredMethod("getPopDelayLevel");
        delays.setAccessible(true);
        Arrays.fill((int[]) delays.invoke(pop.getDefaultMQPushConsumerImpl()), 1);
        pop.start();

        Set<Integer> active = ConcurrentHashMap.newKeySet();
        orderly(clients, 0, active).start();
        orderly(clients, 1, active).start();
    }

    private static DefaultMQPushConsumer concurrent(Clients clients, String group, Set<Kind> kinds,
        Predicate<MessageExt> accepts) throws MQClientException {
        String instance = kinds.contains(Kind.LARGE) ? "large" : "consumers";
        DefaultMQPushConsumer consumer = consumer(clients, group, instance, kinds, new AllocateMessageQueueAveragely());
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            if (!accepts.test(messages.get(0))) {
                context.setDelayLevelWhenNextConsume(1);
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            reportConsumed(messages.get(0));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        return consumer;
    }

    /**
     * Creates orderly consumer {@code index}. Each consumer starts with its own queue. Once both are active, both claim
     * all queues, so that only the broker's queue locks keep them apart.
     */
    private static DefaultMQPushConsumer orderly(Clients clients, int index, Set<Integer> active) throws MQClientException {
        AllocateMessageQueueStrategy strategy = new AllocateMessageQueueAveragely() {
            @Override
            public List<MessageQueue> allocate(String group, String self, List<MessageQueue> queues, List<String> members) {
                return queues.stream()
                    .filter(queue -> active.size() == 2 || queue.getQueueId() % 2 == index)
                    .collect(Collectors.toList());
            }
        };
        DefaultMQPushConsumer consumer = consumer(clients, "soak-orderly", "orderly" + index, Set.of(Kind.ORDERED), strategy);
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            MessageExt message = messages.get(0);
            long start = System.nanoTime();
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(ORDERED_WORK_MS));
            Main.report("handled", "consumer", index, "queue", message.getQueueId(), "offset", message.getQueueOffset(),
                "broker", context.getMessageQueue().getBrokerName(), "start", start, "end", System.nanoTime());
            reportConsumed(message);
            active.add(index);
            return ConsumeOrderlyStatus.SUCCESS;
        });
        return consumer;
    }

    private static DefaultMQPushConsumer consumer(Clients clients, String group, String instance, Set<Kind> kinds,
        AllocateMessageQueueStrategy strategy) throws MQClientException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group, clients.credentials, strategy);
        clients.configure(consumer, instance);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setConsumeThreadMin(4);
        consumer.setPullTimeDelayMillsWhenException(500);
        for (Kind kind : kinds) {
            consumer.subscribe(kind.topic(), "*");
        }
        return consumer;
    }

    private static void reportConsumed(MessageExt message) {
        String due = message.getUserProperty("due");
        boolean early = due != null && System.currentTimeMillis() < Long.parseLong(due);
        Main.report("consumed", "id", message.getKeys(), "intact", Kind.isIntact(message), "early", early);
    }
}
