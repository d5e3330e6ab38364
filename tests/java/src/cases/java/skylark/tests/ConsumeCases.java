package skylark.tests;

import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Consumption: retries, dead letters, order, broadcasting, filters, lite pull, members and queues that come and go. */
final class ConsumeCases extends Cases {
    ConsumeCases(String namesrv, String topic) throws Exception {
        super(namesrv, topic);
    }

    /** What is not consumed comes again, says how often, and shows the topic that it was sent to. */
    void triesAgain() throws Exception {
        Map<String, List<Integer>> tries = new ConcurrentHashMap<>();
        Map<String, String> topics = new ConcurrentHashMap<>();
        DefaultMQPushConsumer consumer = consumer("one");
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            context.setDelayLevelWhenNextConsume(1);
            MessageExt message = messages.get(0);
            topics.put(body(message), message.getTopic());
            List<Integer> seen = tries.computeIfAbsent(body(message), key -> new CopyOnWriteArrayList<>());
            seen.add(message.getReconsumeTimes());
            return seen.size() < 3
                ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        send(0, 8);
        await("three tries of each",
            () -> tries.size() == 8 && tries.values().stream().allMatch(seen -> seen.size() >= 3));
        consumer.shutdown();
        for (List<Integer> seen : tries.values()) {
            expect("reconsume times", List.of(0, 1, 2), seen);
        }
        expect("topics", Collections.singleton(topic), new TreeSet<>(topics.values()));
        expect("messages that came again", 16, read("%RETRY%" + group, 16).size());
    }

    /** What is tried too often goes to the dead letter topic, once. */
    void givesUp() throws Exception {
        List<String> seen = new CopyOnWriteArrayList<>();
        DefaultMQPushConsumer consumer = consumer("one");
        consumer.setMaxReconsumeTimes(1);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            context.setDelayLevelWhenNextConsume(1);
            seen.add(body(messages.get(0)));
            return ConsumeConcurrentlyStatus.RECONSUME_LATER;
        });
        consumer.start();
        send(0, 4);
        expect("dead letters", range(0, 4), bodies(read("%DLQ%" + group, 4)));
        consumer.shutdown();
        expect("tries", 8, seen.size());
    }

    /** Members that consume in order join and leave while messages are sent: none is missed, and each queue's rise. */
    void keepsOrder() throws Exception {
        comesAndGoes((consumer, taker) -> consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            messages.forEach(taker::take);
            return ConsumeOrderlyStatus.SUCCESS;
        }), true);
    }

    /** The same without order. */
    void sharesWhileMembersComeAndGo() throws Exception {
        comesAndGoes(
            (consumer, taker) -> consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                messages.forEach(taker::take);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            }), false);
    }

    private interface Registration {
        void register(DefaultMQPushConsumer consumer, Taker taker);
    }

    private void comesAndGoes(Registration registration, boolean ordered) throws Exception {
        Map<Integer, Collection<Integer>> queues = new ConcurrentHashMap<>();
        Map<String, Collection<Integer>> members = new ConcurrentHashMap<>();
        AtomicBoolean enough = new AtomicBoolean();
        FutureTask<Integer> sent = new FutureTask<>(() -> {
            int number = 0;
            for (; !enough.get(); number += 4) {
                send(number, number + 4);
                // The rate of the load, not a wait for anything.
                TimeUnit.MILLISECONDS.sleep(10);
            }
            return number;
        });
        new Thread(sent).start();
        List<DefaultMQPushConsumer> there = new ArrayList<>();
        try {
            for (String name : List.of("one", "two", "three", "four", "five")) {
                DefaultMQPushConsumer consumer = consumer(name);
                consumer.subscribe(topic, "*");
                registration.register(consumer, message -> {
                    int number = Integer.parseInt(body(message));
                    queues.computeIfAbsent(message.getQueueId(), key -> Collections.synchronizedSet(new LinkedHashSet<>()))
                        .add(number);
                    members.computeIfAbsent(name, key -> ConcurrentHashMap.newKeySet()).add(number);
                });
                consumer.start();
                there.add(consumer);
                await(name + " to take part", () -> members.containsKey(name));
                if (there.size() == 3) {
                    there.remove(0).shutdown();
                }
            }
        } finally {
            enough.set(true);
        }
        int count = sent.get();
        await("all", () -> queues.values().stream().mapToInt(Collection::size).sum() >= count);
        there.forEach(DefaultMQPushConsumer::shutdown);
        expect("queues", 4, queues.size());
        queues.forEach((queue, numbers) -> {
            List<Integer> first = new ArrayList<>(numbers);
            List<Integer> all = new ArrayList<>();
            for (int number = queue; number < count; number += 4) {
                all.add(number);
            }
            if (!ordered) {
                Collections.sort(first);
            }
            expect("first deliveries of queue " + queue, all, first);
        });
    }

    /** In order, and tried too often: put aside, and the queue goes on. */
    void givesUpInOrder() throws Exception {
        List<String> seen = new CopyOnWriteArrayList<>();
        DefaultMQPushConsumer consumer = consumer("one");
        consumer.setMaxReconsumeTimes(2);
        consumer.setSuspendCurrentQueueTimeMillis(50);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            seen.add(body(messages.get(0)));
            return body(messages.get(0)).equals("0")
                ? ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT : ConsumeOrderlyStatus.SUCCESS;
        });
        consumer.start();
        send(0, 8);
        await("the others", () -> new TreeSet<>(seen).containsAll(range(1, 8)));
        expect("dead letters", List.of("0"), bodies(read("%DLQ%" + group, 1)));
        consumer.shutdown();
        expect("tries", 3L, seen.stream().filter("0"::equals).count());
    }

    /** Each member gets all, once, and goes on where it stopped. */
    void broadcasts() throws Exception {
        Map<String, List<String>> seen = new ConcurrentHashMap<>();
        DefaultMQPushConsumer one = broadcast("one", seen);
        DefaultMQPushConsumer two = broadcast("two", seen);
        send(0, 20);
        await("all at both", () -> seen.values().stream().mapToInt(List::size).sum() >= 40);
        one.shutdown();
        send(20, 28);
        one = broadcast("one", seen);
        await("the rest at both", () -> seen.values().stream().mapToInt(List::size).sum() >= 56);
        one.shutdown();
        two.shutdown();
        seen.forEach((name, numbers) -> expect(name, range(0, 28), sorted(numbers)));
    }

    private DefaultMQPushConsumer broadcast(String name, Map<String, List<String>> seen) throws Exception {
        DefaultMQPushConsumer consumer = consumer(name);
        // Otherwise a shutdown can save the offsets before a listener's thread has advanced them.
        consumer.setAwaitTerminationMillisWhenShutdown(PATIENCE_MS);
        // The type is elsewhere in 4.9.8.
        consumer.setMessageModel(Enum.valueOf(consumer.getMessageModel().getDeclaringClass(), "BROADCASTING"));
        listen(consumer, message -> seen.computeIfAbsent(name, key -> new CopyOnWriteArrayList<>()).add(body(message)));
        return consumer;
    }

    /** SQL92 over properties, by push and by lite pull; what was not wanted holds nothing up. */
    void filtersBySql() throws Exception {
        String sql = "a BETWEEN 3 AND 7 AND (b IS NULL OR b IN ('x', 'it''s')) AND c CONTAINS 'ä' OR last = TRUE";
        List<String> seen = new CopyOnWriteArrayList<>();
        DefaultMQPushConsumer consumer = consumer("one");
        consumer.subscribe(topic, MessageSelector.bySql(sql));
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> seen.add(body(message)));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        DefaultLitePullConsumer lite = lite("-lite");
        lite.subscribe(topic, MessageSelector.bySql(sql));
        lite.start();
        for (int i = 0; i < 14; i++) {
            Message message = message(i);
            message.putUserProperty("a", Integer.toString(i));
            message.putUserProperty("c", "käse");
            if (i % 2 == 0) {
                message.putUserProperty("b", i == 4 ? "it's" : "y");
            }
            // One behind all in each queue.
            message.putUserProperty("last", Boolean.toString(i >= 10));
            producer.send(message, (queues, sent, number) -> queues.get((Integer) number % queues.size()), i);
        }
        List<String> wanted = sorted(List.of("3", "4", "5", "7", "10", "11", "12", "13"));
        List<String> pulled = new ArrayList<>();
        await("what is wanted", () -> seen.size() >= 8);
        await("what is wanted, by lite pull", () -> {
            lite.poll(500).forEach(message -> pulled.add(body(message)));
            return pulled.size() >= 8;
        });
        consumer.shutdown();
        lite.shutdown();
        expect("wanted", wanted, sorted(seen));
        expect("wanted, by lite pull", wanted, sorted(pulled));
    }

    /** An expression that is none is refused before anything is consumed. */
    void refusesBadSql() throws Exception {
        DefaultMQPushConsumer consumer = consumer("one");
        consumer.subscribe(topic, MessageSelector.bySql("a >"));
        consumer.registerMessageListener(
            (MessageListenerConcurrently) (messages, context) -> ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
        try {
            consumer.start();
        } catch (MQClientException refused) {
            expect("code", 23, refused.getResponseCode());
            if (!refused.getErrorMessage().contains("at byte")) {
                throw new AssertionError(refused.getErrorMessage());
            }
            return;
        } finally {
            consumer.shutdown();
        }
        throw new AssertionError("the consumer started");
    }

    /** Lite pull: by subscription, going on where the group committed; by hand, from an offset and from a time. */
    void pullsByHand() throws Exception {
        send(0, 20);
        expect("first", range(0, 20), bodies(poll(subscribed(), 20, 0)));
        send(20, 28);
        expect("then", range(20, 28), bodies(poll(subscribed(), 8, 0)));

        DefaultLitePullConsumer lite = lite("-hand");
        lite.start();
        List<MessageQueue> queues = new ArrayList<>(answer(() -> lite.fetchMessageQueues(topic)));
        lite.assign(queues);
        for (MessageQueue queue : queues) {
            answer(() -> {
                lite.seek(queue, 5);
                return true;
            });
        }
        List<MessageExt> found = poll(lite, 8, 5);
        expect("from offset 5", range(20, 28), bodies(found));
        for (MessageExt message : found) {
            MessageQueue queue = new MessageQueue(topic, message.getBrokerName(), message.getQueueId());
            long offset = answer(() -> producer.searchOffset(queue, message.getStoreTimestamp()));
            expect("offset at the time of " + message, true, offset <= message.getQueueOffset());
            expect("offset behind the time of " + message, true,
                answer(() -> producer.searchOffset(queue, message.getStoreTimestamp() + 1)) > offset);
        }
    }

    private DefaultLitePullConsumer subscribed() throws Exception {
        DefaultLitePullConsumer lite = lite("-lite");
        lite.setAutoCommit(false);
        lite.subscribe(topic, "*");
        lite.start();
        return lite;
    }

    /** Polls, commits and leaves. What the client had asked for before it was told to seek may still come: it is passed over. */
    private static List<MessageExt> poll(DefaultLitePullConsumer lite, int count, long from) throws Exception {
        try {
            Map<String, MessageExt> messages = new TreeMap<>();
            await(count + " messages", () -> {
                for (MessageExt message : lite.poll(500)) {
                    if (message.getQueueOffset() >= from) {
                        messages.put(message.getQueueId() + " " + message.getQueueOffset(), message);
                    }
                }
                return messages.size() >= count;
            });
            lite.commitSync();
            return new ArrayList<>(messages.values());
        } finally {
            lite.shutdown();
        }
    }

    /** A topic grows and shrinks: first what is read, then what is written, and the other way round. Nothing is missed. */
    void growsAndShrinks() throws Exception {
        Collection<String> seen = new CopyOnWriteArrayList<>();
        Collection<Integer> queues = ConcurrentHashMap.newKeySet();
        DefaultMQPushConsumer consumer = consumer("one");
        listen(consumer, message -> {
            seen.add(body(message));
            queues.add(message.getQueueId());
        });
        int[][] readAndWritten = {{4, 4}, {8, 4}, {8, 8}, {8, 2}, {2, 2}};
        int number = 0;
        for (int[] both : readAndWritten) {
            TopicConfig config = new TopicConfig(topic, both[0], both[1], 6);
            MQClientAPIImpl asking = producer.getDefaultMQProducerImpl().getMqClientFactory().getMQClientAPIImpl();
            String broker = asking.getTopicRouteInfoFromNameServer(topic, 3000).getBrokerDatas().get(0).selectBrokerAddr();
            asking.createTopic(broker, "TBW102", config, 10_000);
            await(both[1] + " queues to write to", () -> producer.fetchPublishMessageQueues(topic).size() == both[1]);
            await(both[0] + " queues to read from", () -> consumer.fetchSubscribeMessageQueues(topic).size() == both[0]);
            queues.clear();
            for (MessageQueue queue : producer.fetchPublishMessageQueues(topic)) {
                producer.send(message(number++), queue);
            }
            int count = number;
            await("all " + count, () -> seen.size() >= count);
            expect("queues that are written", both[1], queues.size());
        }
        consumer.shutdown();
        expect("each once", range(0, number), sorted(seen));
    }
}
