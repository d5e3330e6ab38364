package skylark.tests;

import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.impl.consumer.DefaultMQPushConsumerImpl;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Each case dead-letters two messages, and waits until {@code skylark dlq resend} returns them unchanged. The producer
 * compresses the second message.
 */
final class ResendCases extends Cases {
    private static final Map<String, String> BODIES = Map.of("small", "apple", "compressed", "pear ".repeat(10_000));

    private final Set<String> failed = ConcurrentHashMap.newKeySet();
    private final Map<String, MessageExt> resent = new ConcurrentHashMap<>();

    ResendCases(String namesrv, String topic) throws Exception {
        super(namesrv, topic);
    }

    void resendToPush() throws Exception {
        DefaultMQPushConsumer consumer = concurrentConsumer();
        consumer.setMaxReconsumeTimes(0);
        run(consumer);
    }

    void resendToOrdered() throws Exception {
        DefaultMQPushConsumer consumer = consumer("one");
        consumer.setMaxReconsumeTimes(0);
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) ->
            process(messages.get(0)) ? ConsumeOrderlyStatus.SUCCESS : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        run(consumer);
    }

    /** The group must be in pop mode and allow no retries. Client 4.9.8 lacks these methods, hence the reflection. */
    void resendToPop() throws Exception {
        DefaultMQPushConsumer consumer = concurrentConsumer();
        DefaultMQPushConsumer.class.getMethod("setClientRebalance", boolean.class).invoke(consumer, false);
        Method delays = DefaultMQPushConsumerImpl.class.getDeclaredMethod("getPopDelayLevel");
        delays.setAccessible(true);
        Arrays.fill((int[]) delays.invoke(consumer.getDefaultMQPushConsumerImpl()), 1);
        run(consumer);
    }

    private DefaultMQPushConsumer concurrentConsumer() {
        DefaultMQPushConsumer consumer = consumer("one");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
            process(messages.get(0)) ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        return consumer;
    }

    /** Fails the first delivery of each message. */
    private boolean process(MessageExt message) {
        if (failed.add(message.getKeys())) {
            return false;
        }
        resent.put(message.getKeys(), message);
        return true;
    }

    private void run(DefaultMQPushConsumer consumer) throws Exception {
        for (Map.Entry<String, String> entry : BODIES.entrySet()) {
            Message message = new Message(topic, "fruit", entry.getKey(), entry.getValue().getBytes());
            message.putUserProperty("color", "red");
            producer.send(message);
        }
        consumer.subscribe(topic, "fruit");
        consumer.start();
        await("the resent messages", () -> resent.size() == BODIES.size());
        consumer.shutdown();
        resent.forEach((key, message) -> expect("message " + key, List.of(topic, "fruit", "red", BODIES.get(key)),
            List.of(message.getTopic(), message.getTags(), message.getUserProperty("color"), body(message))));
    }
}
