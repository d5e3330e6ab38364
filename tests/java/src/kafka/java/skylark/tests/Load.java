package skylark.tests;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.HdrHistogram.Histogram;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * One producer and at most one consumer. The options and the result are those of `skylark bench --json`, with durations
 * in seconds. A message starts with the time at which it was due, and both latencies run from that time.
 */
final class Load {
    private static final long SECOND = 1_000_000_000;

    private final String address;
    private final Map<String, String> options = new HashMap<>();
    private final Histogram sent = new Histogram(3);
    private final Histogram received = new Histogram(3);
    private final AtomicReference<Exception> failure = new AtomicReference<>();
    private volatile long measureFrom = Long.MAX_VALUE;
    private volatile boolean isSending = true;
    private long receivedUntil;

    Load(String address, String[] args) {
        this.address = address;
        for (int i = 0; i < args.length; i += 2) {
            options.put(args[i], args[i + 1]);
        }
    }

    private int number(String name) {
        return Integer.parseInt(options.getOrDefault(name, "0").replace("s", ""));
    }

    String run() throws Exception {
        FutureTask<Void> consumer = new FutureTask<>(number("--consumers") > 0 ? this::consume : () -> { }, null);
        new Thread(consumer).start();
        long sentUntil;
        try {
            sentUntil = produce();
        } finally {
            isSending = false;
        }
        consumer.get();
        if (failure.get() != null) {
            throw failure.get();
        }
        String endToEnd = number("--consumers") > 0 ? json(received, receivedUntil) : "null";
        return "{\"send\":" + json(sent, sentUntil) + ",\"endToEnd\":" + endToEnd + "}";
    }

    /** Returns the time at which the last send completed. */
    private long produce() throws InterruptedException {
        int inFlight = number("--in-flight");
        int rate = number("--rate");
        // Idempotence and acks=all are the defaults.
        Map<String, Object> config =
            Map.of("bootstrap.servers", address, "linger.ms", number("--linger"), "batch.size", 256 << 10);
        byte[] template = new byte[number("--size")];
        new Random().nextBytes(template);
        Semaphore permits = new Semaphore(inFlight);
        String topic = options.get("--topic");
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.partitionsFor(topic);
            long start = System.nanoTime();
            measureFrom = start + number("--warm-up") * SECOND;
            long end = measureFrom + number("--duration") * SECOND;
            for (long count = 0; failure.get() == null; count++) {
                permits.acquire();
                long due = rate == 0 ? System.nanoTime() : start + count * SECOND / rate;
                if (due >= end) {
                    break;
                }
                while (rate > 0 && System.nanoTime() < due) {
                    LockSupport.parkNanos(due - System.nanoTime());
                }
                // The producer copies the body before `send` returns.
                ByteBuffer.wrap(template).putLong(due);
                producer.send(new ProducerRecord<>(topic, template), (metadata, error) -> {
                    if (error != null) {
                        failure.set(error);
                    } else if (due >= measureFrom) {
                        sent.recordValue(System.nanoTime() - due);
                    }
                    permits.release();
                });
            }
            producer.flush();
            return System.nanoTime();
        }
    }

    /** Reads all partitions without a rebalance, and commits its offsets periodically. */
    private void consume() {
        Map<String, Object> config = Map.of("bootstrap.servers", address, "group.id", "bench", "max.poll.records", 5000);
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            List<TopicPartition> partitions = consumer.partitionsFor(options.get("--topic")).stream()
                .map(info -> new TopicPartition(info.topic(), info.partition())).toList();
            consumer.assign(partitions);
            consumer.seekToEnd(partitions);
            for (boolean isEmpty = false; isSending || !isEmpty; ) {
                isEmpty = true;
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofSeconds(1))) {
                    isEmpty = false;
                    long due = ByteBuffer.wrap(record.value()).getLong();
                    if (due >= measureFrom) {
                        receivedUntil = System.nanoTime();
                        received.recordValue(receivedUntil - due);
                    }
                }
            }
        }
    }

    private String json(Histogram latencies, long until) {
        double perSecond = latencies.getTotalCount() * (double) SECOND / Math.max(1, until - measureFrom);
        return "{\"messagesPerSecond\":" + perSecond + ",\"latencyMs\":{\"p50\":" + latencies.getValueAtPercentile(50) / 1e6
            + ",\"p99\":" + latencies.getValueAtPercentile(99) / 1e6
            + ",\"p999\":" + latencies.getValueAtPercentile(99.9) / 1e6 + "}}";
    }
}
