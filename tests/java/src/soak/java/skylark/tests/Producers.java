package skylark.tests;

import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.exception.RemotingException;

/** Sends each kind of message from its own thread, and resends a message after a failure as an application would. */
final class Producers {
    private static final int INTERVAL_MS = 100;
    /** Large messages are paced by the plain ones instead of by the clock, so that they cannot overload a slow host. */
    private static final int PLAIN_SENDS_PER_LARGE = 20;
    private static final int MAX_TIMER_DELAY_MS = 3000;

    private final TransactionMQProducer producer;
    private final TransactionMQProducer largeProducer;
    private final AtomicInteger plainSends = new AtomicInteger(PLAIN_SENDS_PER_LARGE);
    private final List<Thread> threads = new ArrayList<>();
    private final ScheduledExecutorService recalls = Executors.newScheduledThreadPool(4);
    private volatile boolean stopping;

    Producers(Clients clients, long seed) throws MQClientException {
        producer = start(clients, "producer");
        // A client closes its connection after a timeout, so a slow large message would fail the other sends too.
        largeProducer = start(clients, "large");
        for (Kind kind : Kind.values()) {
            threads.add(new Thread(() -> sendUntilStopped(kind, new Random(seed + kind.ordinal()))));
        }
        threads.forEach(Thread::start);
    }

    private static TransactionMQProducer start(Clients clients, String instance) throws MQClientException {
        TransactionMQProducer producer = new TransactionMQProducer("soak-" + instance, clients.credentials);
        clients.configure(producer, instance);
        producer.setCompressMsgBodyOverHowmuch(Integer.MAX_VALUE);
        producer.setDefaultTopicQueueNums(Kind.QUEUES);
        producer.setTransactionListener(new Transactions());
        producer.start();
        return producer;
    }

    MQClientAPIImpl api() {
        return producer.getDefaultMQProducerImpl().getMqClientFactory().getMQClientAPIImpl();
    }

    /**
     * Stops sending. The last message is a timer message that is due after all recalled messages, so its delivery shows
     * that the broker has passed their due times.
     */
    void stop() throws InterruptedException {
        stopping = true;
        for (Thread thread : threads) {
            thread.join();
        }
        recalls.shutdown();
        recalls.awaitTermination(1, TimeUnit.HOURS);
        Message last = Kind.TIMER.message(Integer.MAX_VALUE, new Random(0));
        setDueIn(last, MAX_TIMER_DELAY_MS);
        while (send(Kind.TIMER, last) == null) {
            Thread.sleep(INTERVAL_MS);
        }
    }

    private void sendUntilStopped(Kind kind, Random random) {
        try {
            for (int number = 0; !stopping; ) {
                Thread.sleep(INTERVAL_MS);
                if (kind == Kind.LARGE) {
                    if (plainSends.get() < PLAIN_SENDS_PER_LARGE) {
                        continue;
                    }
                    plainSends.set(0);
                }
                Message message = kind.message(number, random);
                int delayMs = MAX_TIMER_DELAY_MS / 3 + random.nextInt(MAX_TIMER_DELAY_MS * 2 / 3);
                if (kind == Kind.DELAYED) {
                    message.setDelayTimeLevel(1 + random.nextInt(3));
                } else if (kind == Kind.TIMER || kind == Kind.RECALLED) {
                    setDueIn(message, delayMs);
                }
                SendResult result = send(kind, message);
                if (kind == Kind.RECALLED && result != null) {
                    recalls.schedule(() -> recall(message, result), random.nextInt(delayMs), TimeUnit.MILLISECONDS);
                } else if (kind == Kind.PLAIN && result != null) {
                    plainSends.incrementAndGet();
                }
                // Resend after a failure, with two exceptions. A stored copy of a recalled message would have no recall
                // handle, and a slow link could time out the same large message indefinitely.
                if (result != null || kind == Kind.RECALLED || kind == Kind.LARGE) {
                    number++;
                }
            }
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    private static void setDueIn(Message message, int delayMs) {
        long due = System.currentTimeMillis() + delayMs;
        message.setDeliverTimeMs(due);
        message.putUserProperty("due", Long.toString(due));
    }

    /** Sends a message and reports the outcome. Returns {@code null} unless the broker acknowledged the message. */
    private SendResult send(Kind kind, Message message) throws InterruptedException {
        String failure;
        try {
            SendResult result;
            if (kind == Kind.COMMITTED || kind == Kind.ABORTED) {
                result = producer.sendMessageInTransaction(message, null);
            } else if (kind == Kind.ORDERED) {
                result = producer.send(message, (queues, sent, key) -> queues.get(Kind.number(sent) % queues.size()), null);
            } else {
                result = kind == Kind.LARGE ? largeProducer.send(message, 15_000) : producer.send(message);
            }
            if (result.getSendStatus() == SendStatus.SEND_OK) {
                Main.report("acked", "id", message.getKeys(),
                    "queue", result.getMessageQueue().getQueueId(), "offset", result.getQueueOffset());
                return result;
            }
            failure = result.getSendStatus().name();
        } catch (MQClientException | MQBrokerException | RemotingException error) {
            failure = error + (error.getCause() == null ? "" : ": " + error.getCause());
        }
        Main.report("failed", "id", message.getKeys(), "error", failure);
        return null;
    }

    private void recall(Message message, SendResult result) {
        try {
            producer.recallMessage(message.getTopic(), result.getRecallHandle());
            Main.report("recalled", "id", message.getKeys());
        } catch (MQClientException | MQBrokerException | RemotingException | InterruptedException error) {
            // The recall may or may not have taken effect, so the test accepts either outcome.
        }
    }

    /** Resolves even-numbered transactions immediately, and odd-numbered ones only in a transaction check. */
    private static final class Transactions implements TransactionListener {
        @Override
        public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
            return Kind.number(message) % 2 == 0 ? outcome(message) : LocalTransactionState.UNKNOW;
        }

        @Override
        public LocalTransactionState checkLocalTransaction(MessageExt message) {
            return outcome(message);
        }

        private static LocalTransactionState outcome(Message message) {
            boolean commit = message.getKeys().startsWith("committed-");
            return commit ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.ROLLBACK_MESSAGE;
        }
    }
}
