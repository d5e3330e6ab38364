package skylark.tests;

import java.nio.charset.StandardCharsets;
import java.util.List;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.common.message.MessageClientExt;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** The Java client of tests/browser/retention.test.mjs. */
@SuppressWarnings("deprecation")
final class HistoryReader {
    private HistoryReader() {
    }

    /** Reports every message of the topics, and looks up the first one of each queue by its key and by both of its IDs. */
    static void read(String namesrv, List<String> topics) throws Exception {
        DefaultMQPullConsumer consumer = new DefaultMQPullConsumer("history-reader");
        consumer.setNamesrvAddr(namesrv);
        consumer.start();
        for (String topic : topics) {
            for (MessageQueue queue : consumer.fetchSubscribeMessageQueues(topic)) {
                PullResult result = consumer.pull(queue, "*", 0, 32);
                if (result.getPullStatus() == PullStatus.FOUND) {
                    lookUp(consumer, topic, (MessageClientExt) result.getMsgFoundList().get(0));
                }
                while (result.getPullStatus() == PullStatus.FOUND) {
                    result.getMsgFoundList().forEach(message -> report("pull", topic, message));
                    result = consumer.pull(queue, "*", result.getNextBeginOffset(), 32);
                }
            }
        }
    }

    private static void lookUp(DefaultMQPullConsumer consumer, String topic, MessageClientExt message) throws Exception {
        report("key", topic, consumer.queryMessage(topic, message.getKeys(), 1, 0, Long.MAX_VALUE).getMessageList().get(0));
        report("id", topic, consumer.getDefaultMQPullConsumerImpl().queryMessageByUniqKey(topic, message.getMsgId()));
        report("offsetId", topic, consumer.getDefaultMQPullConsumerImpl().viewMessage(topic, message.getOffsetMsgId()));
    }

    private static void report(String kind, String topic, MessageExt message) {
        Main.report(kind, "topic", topic, "queue", message.getQueueId(), "offset", message.getQueueOffset(),
            "position", message.getCommitLogOffset(), "id", message.getMsgId(),
            "body", new String(message.getBody(), StandardCharsets.UTF_8));
    }
}
