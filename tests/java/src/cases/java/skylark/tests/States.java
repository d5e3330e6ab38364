package skylark.tests;

import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;

/**
 * {@code States NAMESRV} starts a consumer of the topic {@code orders} for each group name on its standard input. A name
 * has the form {@code java-MODE-STATE}, and the consumer leaves the message with the key {@code order-4711} in that state.
 */
public final class States {
    private States() {
    }

    public static void main(String[] args) throws Exception {
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        for (Scanner input = new Scanner(System.in); input.hasNext();) {
            start(args[0], input.next());
        }
        Runtime.getRuntime().halt(0);
    }

    private static void start(String namesrv, String group) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        consumer.setInstanceName("states");
        consumer.subscribe("orders", group.endsWith("filtered") ? "refund" : "*");
        if (group.contains("-pop-")) {
            // Client 4.9.8 lacks these methods.
            DefaultMQPushConsumer.class.getMethod("setClientRebalance", boolean.class).invoke(consumer, false);
            DefaultMQPushConsumer.class.getMethod("setPopInvisibleTime", long.class).invoke(consumer, 300_000L);
        } else if (group.endsWith("deadLettered")) {
            consumer.setMaxReconsumeTimes(0);
        }
        if (group.contains("-ordered-")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) ->
                succeeds(group, messages.get(0).getKeys())
                    ? ConsumeOrderlyStatus.SUCCESS : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
                succeeds(group, messages.get(0).getKeys())
                    ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        }
        consumer.start();
    }

    private static boolean succeeds(String group, String key) {
        if (group.endsWith("inFlight") && key != null) {
            new CompletableFuture<Void>().join();
        }
        return group.endsWith("passed") || !"order-4711".equals(key);
    }
}
