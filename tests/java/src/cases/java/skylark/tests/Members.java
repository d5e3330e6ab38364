package skylark.tests;

import java.nio.charset.StandardCharsets;
import java.util.Scanner;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;

/** {@code Members NAMESRV} hosts the push consumers of tests/tests/mixed_groups. */
public final class Members {
    private Members() {
    }

    public static void main(String[] args) throws Exception {
        String previous = "";
        for (Scanner input = new Scanner(System.in); input.hasNextLine();) {
            String[] words = input.nextLine().split(" ");
            String group = words[1];
            DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
            consumer.setNamesrvAddr(args[0]);
            // Two members of one group need different client IDs.
            consumer.setInstanceName(group.equals(previous) ? "second" : "first");
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            consumer.subscribe(words[2], words[3]);
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                System.out.println("ran " + group + " " + new String(messages.get(0).getBody(), StandardCharsets.UTF_8));
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
            System.out.println("ready");
            previous = group;
        }
        Runtime.getRuntime().halt(0);
    }
}
