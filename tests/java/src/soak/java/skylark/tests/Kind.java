package skylark.tests;

import java.util.Locale;
import java.util.Random;
import org.apache.rocketmq.common.UtilAll;
import org.apache.rocketmq.common.message.Message;

/** A kind of message. Each kind has its own topic. A message's key is its id, such as {@code timer-12}. */
enum Kind {
    PLAIN, LARGE, ORDERED, COMMITTED, ABORTED, DELAYED, TIMER, RECALLED, RETRIED, POPPED;

    /** Number of queues in each topic. The test creates the topics. */
    static final int QUEUES = 2;
    private static final int MAX_BODY_BYTES = 4 << 20;

    String topic() {
        return "soak-" + label();
    }

    /** Creates message {@code number} with a random body. The first large message has the maximum size. */
    Message message(int number, Random random) {
        int size = this == LARGE ? MAX_BODY_BYTES >> (number % 4 * 2) : 1 + random.nextInt(1000);
        byte[] body = new byte[size];
        random.nextBytes(body);
        Message message = new Message(topic(), "", label() + "-" + number, body);
        message.putUserProperty("crc", Integer.toString(UtilAll.crc32(body)));
        return message;
    }

    static boolean isIntact(Message message) {
        return Integer.toString(UtilAll.crc32(message.getBody())).equals(message.getUserProperty("crc"));
    }

    static int number(Message message) {
        return Integer.parseInt(message.getKeys().split("-")[1]);
    }

    private String label() {
        return name().toLowerCase(Locale.ROOT);
    }
}
