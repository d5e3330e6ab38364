package skylark.tests;

import java.nio.ByteBuffer;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.impl.CommunicationMode;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.client.impl.consumer.PullResultExt;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.sysflag.PullSysFlag;
import org.apache.rocketmq.remoting.protocol.header.PullMessageRequestHeader;

/** Reads all topics from one broker, which may be a follower. */
final class TopicReader {
    /** A pull of a corrupt record waits up to 30 s for the broker to repair the record. */
    private static final int TIMEOUT_MS = 60_000;

    private TopicReader() {
    }

    static void read(MQClientAPIImpl api, String broker) throws Exception {
        for (Kind kind : Kind.values()) {
            for (int queue = 0; queue < Kind.QUEUES; queue++) {
                PullResultExt result = pull(api, broker, kind, queue, 0);
                while (result.getPullStatus() == PullStatus.FOUND) {
                    for (MessageExt message : MessageDecoder.decodes(ByteBuffer.wrap(result.getMessageBinary()))) {
                        Main.report("stored", "id", message.getKeys(), "queue", queue, "offset", message.getQueueOffset(),
                            "intact", Kind.isIntact(message));
                    }
                    result = pull(api, broker, kind, queue, result.getNextBeginOffset());
                }
            }
        }
    }

    private static PullResultExt pull(MQClientAPIImpl api, String broker, Kind kind, int queue, long offset) throws Exception {
        PullMessageRequestHeader request = new PullMessageRequestHeader();
        request.setConsumerGroup("soak-reader");
        request.setTopic(kind.topic());
        request.setQueueId(queue);
        request.setQueueOffset(offset);
        request.setMaxMsgNums(256);
        request.setSysFlag(PullSysFlag.buildSysFlag(false, false, true, false));
        request.setCommitOffset(0L);
        request.setSuspendTimeoutMillis(0L);
        request.setSubscription("*");
        request.setSubVersion(0L);
        request.setExpressionType("TAG");
        return (PullResultExt) api.pullMessage(broker, request, TIMEOUT_MS, CommunicationMode.SYNC, null);
    }
}
