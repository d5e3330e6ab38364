package skylark.tests;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.util.BitSet;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/**
 * An ordered producer and consumer that move to another cluster. The first line of standard input stops them, and the second
 * has the NameServer on which they continue. Message N has the key N modulo {@link #KEYS}.
 */
final class OrderedLoad {
    private static final String TOPIC = "orders";
    private static final int KEYS = 50;
    private static final int MIN_MESSAGES = 1000;

    private final BitSet received = new BitSet();
    private int duplicates;
    private int reordered;
    private volatile int sent;
    /** Whether the consumer leaves half of the messages, so that every queue has a backlog at the cutover. */
    private volatile boolean isLagging = true;

    void run(String namesrv) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        DefaultMQProducer producer = startProducer(namesrv);
        DefaultMQPushConsumer consumer = startConsumer(namesrv);
        send(producer, MIN_MESSAGES);
        Main.until(() -> receivedCount() == sent / 2, "the consumer to start");
        Main.report("running", "sent", String.valueOf(sent));
        while (!input.ready()) {
            send(producer, 1);
        }
        input.readLine();
        producer.shutdown();
        consumer.shutdown();
        Main.report("stopped", "sent", String.valueOf(sent));

        namesrv = input.readLine();
        isLagging = false;
        producer = startProducer(namesrv);
        send(producer, MIN_MESSAGES / 2);
        consumer = startConsumer(namesrv);
        send(producer, MIN_MESSAGES / 2);
        Main.until(() -> receivedCount() == sent, "all " + sent + " messages");
        consumer.shutdown();
        Main.report("received", "count", String.valueOf(receivedCount()));
        Main.report("reordered", "count", String.valueOf(reordered));
        Main.report("duplicates", "count", String.valueOf(duplicates));
    }

    private static DefaultMQProducer startProducer(String namesrv) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("checkout");
        producer.setNamesrvAddr(namesrv);
        producer.setSendMsgTimeout(60_000);
        producer.setMqClientApiTimeout(60_000);
        producer.start();
        return producer;
    }

    private DefaultMQPushConsumer startConsumer(String namesrv) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("billing");
        consumer.setNamesrvAddr(namesrv);
        consumer.setMqClientApiTimeout(60_000);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setSuspendCurrentQueueTimeMillis(250);
        consumer.setAwaitTerminationMillisWhenShutdown(60_000);
        consumer.subscribe(TOPIC, "*");
        consumer.registerMessageListener(
            (MessageListenerOrderly) (messages, context) -> receive(ByteBuffer.wrap(messages.get(0).getBody()).getInt()));
        consumer.start();
        return consumer;
    }

    private void send(DefaultMQProducer producer, int count) throws Exception {
        for (int end = sent + count; sent < end; sent++) {
            Message message = new Message(TOPIC, ByteBuffer.allocate(64).putInt(sent).array());
            producer.send(message, new SelectMessageQueueByHash(), sent % KEYS);
        }
    }

    private synchronized ConsumeOrderlyStatus receive(int number) {
        if (isLagging && number >= sent / 2) {
            return ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT;
        }
        if (received.get(number)) {
            duplicates++;
        } else if (number >= KEYS && !received.get(number - KEYS)) {
            reordered++;
        }
        received.set(number);
        return ConsumeOrderlyStatus.SUCCESS;
    }

    private synchronized int receivedCount() {
        return received.cardinality();
    }
}
