package skylark.tests;

import java.nio.charset.StandardCharsets;
import java.util.List;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** The Java clients of tests/browser/shop-load.mjs, which describes the messages. They run until the test ends. */
final class GrowLoad {
    private static final int DELAY_MS = 3000;
    private static final int KEYS = 4;
    private static final int MAX_ATTEMPTS = 20;

    private GrowLoad() {
    }

    static void start(String namesrv, String user, String secret, String caFile, List<String> kinds, int intervalMs)
        throws MQClientException {
        ProcessHandle.current().parent().ifPresent(test -> test.onExit().thenRun(() -> Runtime.getRuntime().halt(1)));
        System.setProperty("tls.enable", Boolean.toString(!caFile.isEmpty()));
        System.setProperty("tls.test.mode.enable", "false");
        System.setProperty("tls.client.authServer", "true");
        System.setProperty("tls.client.trustCertPath", caFile);
        Clients clients = new Clients(namesrv, user, secret);

        DefaultMQProducer producer = new DefaultMQProducer("shop-producer", clients.credentials);
        clients.configure(producer, "shop");
        producer.start();
        awaitNameServer(producer);

        DefaultMQPushConsumer concurrent = consumer(clients, "shop-java", "shop-events");
        if (kinds.contains("job")) {
            concurrent.subscribe("shop-jobs", "*");
        }
        concurrent.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(GrowLoad::reportReceived);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        concurrent.start();
        // The remoting client has no lite consumer, so it reads the parent topic.
        DefaultMQPushConsumer orderly = consumer(clients, "shop-java-ordered", "shop-orders", "shop-inbox");
        orderly.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            messages.forEach(GrowLoad::reportReceived);
            return ConsumeOrderlyStatus.SUCCESS;
        });
        orderly.start();

        for (String kind : kinds) {
            new Thread(() -> sendForever(producer, kind, intervalMs)).start();
        }
    }

    /** The client first picks a random NameServer, and a consumer fails to start if that one is not running yet. */
    private static void awaitNameServer(DefaultMQProducer producer) throws MQClientException {
        for (int attempt = 1; ; attempt++) {
            try {
                producer.fetchPublishMessageQueues("shop-events");
                return;
            } catch (MQClientException error) {
                if (attempt == MAX_ATTEMPTS) {
                    throw error;
                }
            }
        }
    }

    private static DefaultMQPushConsumer consumer(Clients clients, String group, String... topics) throws MQClientException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group, clients.credentials);
        clients.configure(consumer, "shop");
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        // Moving keys and draining wait for committed offsets.
        consumer.setPersistConsumerOffsetInterval(500);
        consumer.setPullTimeDelayMillsWhenException(500);
        for (String topic : topics) {
            consumer.subscribe(topic, "*");
        }
        return consumer;
    }

    private static void reportReceived(MessageExt message) {
        String body = new String(message.getBody(), StandardCharsets.UTF_8);
        Main.report("received", "client", "java", "body", body, "at", System.currentTimeMillis());
    }

    private static void sendForever(DefaultMQProducer producer, String kind, int intervalMs) {
        long since = System.currentTimeMillis();
        for (int number = 0; ; ) {
            String key = kind.equals("lite") ? "ann" : "key" + number % KEYS;
            String body = "java " + kind + " " + key + " " + number;
            try {
                Thread.sleep(intervalMs);
                SendResult result = send(producer, kind, key, body);
                if (result.getSendStatus() != SendStatus.SEND_OK) {
                    throw new IllegalStateException(result.getSendStatus().name());
                }
                Main.report("acked", "body", body, "since", since, "broker", result.getMessageQueue().getBrokerName());
                number++;
                since = System.currentTimeMillis();
            } catch (Exception error) {
                Main.report("failed", "body", body, "error", error.toString());
            }
        }
    }

    private static SendResult send(DefaultMQProducer producer, String kind, String key, String body) throws Exception {
        Message message = new Message("shop-events", body.getBytes(StandardCharsets.UTF_8));
        if (kind.equals("keyed")) {
            message.setTopic("shop-orders");
        } else if (kind.equals("lite")) {
            message.setTopic("shop-inbox");
            message.putUserProperty("__LITE_TOPIC", key);
        } else if (kind.equals("job")) {
            message.setTopic("shop-jobs");
        } else if (kind.equals("delayed")) {
            message.setDelayTimeMs(DELAY_MS);
        }
        return kind.equals("keyed") ? producer.send(message, new SelectMessageQueueByHash(), key) : producer.send(message);
    }
}
