package skylark.tests;

import java.io.ByteArrayOutputStream;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.PrintStream;
import java.lang.management.ManagementFactory;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;
import org.apache.rocketmq.tools.command.MQAdminStartup;
import org.apache.rocketmq.tools.command.SubCommand;
import org.apache.rocketmq.tools.command.cluster.CLusterSendMsgRTCommand;

/**
 * Apache's mqadmin over a cluster that is in use: sends messages, consumes them, and then runs one command after the other, each
 * with its own output and exit code in a report. A command's words may name what only this program knows, as {@code @msgId}.
 */
public final class Main {
    private static final int MESSAGES = 20;
    private static final long PATIENCE_S = 60;
    /** The first word of a line whose command is a process of its own. */
    private static final String APART = "apart";
    private static final PrintStream OUT = new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);

    private final Map<String, String> known = new TreeMap<>((a, b) -> b.length() == a.length() ? a.compareTo(b) : b.length() - a.length());

    private Main() {
    }

    /** {@code NAMESRV TOPIC GROUP COMMANDS}: a file with a command a line, its words separated by tabs. */
    public static void main(String[] args) throws Exception {
        int code = 1;
        try {
            new Main().run(args[0], args[1], args[2], Path.of(args[3]));
            code = 0;
        } catch (Exception failed) {
            report("error", Map.of("what", String.valueOf(failed)));
        }
        Runtime.getRuntime().halt(code);
    }

    private void run(String namesrv, String topic, String group, Path commands) throws Exception {
        MQAdminStartup.initCommand();
        report("commands", Map.of("names", Commands.names()));
        DefaultMQProducer producer = new DefaultMQProducer(group + "-producer", null, true, null);
        producer.setNamesrvAddr(namesrv);
        producer.setInstanceName("sender");
        producer.start();
        // The first request loads classes and connects, which must not count against the timeout of a send.
        producer.fetchPublishMessageQueues(topic);
        for (int i = 0; i < MESSAGES; i++) {
            SendResult sent = producer.send(new Message(topic, "TagA", "key-" + i, ("body-" + i).getBytes(StandardCharsets.UTF_8)),
                (queues, message, number) -> queues.get((Integer) number % queues.size()), i);
            known.put("@msgId", sent.getMsgId());
            known.put("@offsetMsgId", sent.getOffsetMsgId());
            known.put("@queue", String.valueOf(sent.getMessageQueue().getQueueId()));
            known.put("@offset", String.valueOf(sent.getQueueOffset()));
        }
        // One group stays, another has been here.
        consumer(namesrv, topic, group + "-gone").shutdown();
        DefaultMQPushConsumer stays = consumer(namesrv, topic, group);
        known.put("@client", stays.getDefaultMQPushConsumerImpl().getmQClientFactory().getClientId());
        report("ready", known);
        for (String line : Files.readAllLines(commands)) {
            String[] words = line.split("\t");
            for (int i = 0; i < words.length; i++) {
                for (Map.Entry<String, String> one : known.entrySet()) {
                    words[i] = words[i].replace(one.getKey(), one.getValue());
                }
            }
            long start = System.nanoTime();
            ByteArrayOutputStream said = new ByteArrayOutputStream();
            String code = words[0].equals(APART) ? apart(words, said) : here(words, said);
            String out = said.toString(StandardCharsets.UTF_8);
            String took = String.valueOf((System.nanoTime() - start) / 1_000_000);
            report("command", Map.of("line", line, "out", out, "code", code, "ms", took));
        }
    }

    /** What mqadmin has. */
    private static final class Commands extends MQAdminStartup {
        static String names() {
            return SUB_COMMANDS.stream().map(SubCommand::commandName).distinct().collect(Collectors.joining(" "));
        }
    }

    private static DefaultMQPushConsumer consumer(String namesrv, String topic, String group) throws Exception {
        CountDownLatch consumed = new CountDownLatch(MESSAGES);
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        consumer.setInstanceName(group);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> consumed.countDown());
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        if (!consumed.await(PATIENCE_S, TimeUnit.SECONDS)) {
            throw new IllegalStateException(group + " did not get the messages");
        }
        // The last ones count as consumed a moment after the listener had them.
        DefaultMQAdminExt admin = new DefaultMQAdminExt();
        admin.setNamesrvAddr(namesrv);
        admin.setInstanceName("admin-" + group);
        admin.start();
        try {
            long left = 1;
            for (long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S); left > 0; Thread.sleep(20)) {
                if (System.nanoTime() > end) {
                    throw new IllegalStateException("the broker lacks " + left + " messages that " + group + " has consumed");
                }
                consumer.getDefaultMQPushConsumerImpl().persistConsumerOffset();
                left = admin.examineConsumeStats(group, topic).computeTotalDiff();
            }
        } finally {
            admin.shutdown();
        }
        return consumer;
    }

    /** Runs a command as people do, and returns its exit code. */
    private static String apart(String[] words, ByteArrayOutputStream said) throws Exception {
        List<String> line = new ArrayList<>(List.of(System.getProperty("java.home") + "/bin/java"));
        line.addAll(ManagementFactory.getRuntimeMXBean().getInputArguments());
        line.addAll(List.of("-cp", System.getProperty("java.class.path"), MQAdminStartup.class.getName()));
        line.addAll(Arrays.asList(words).subList(1, words.length));
        Process process = new ProcessBuilder(line).redirectErrorStream(true).start();
        CompletableFuture.delayedExecutor(PATIENCE_S, TimeUnit.SECONDS).execute(process::destroyForcibly);
        process.getInputStream().transferTo(said);
        return String.valueOf(process.waitFor());
    }

    /**
     * Runs a command in this process, which is much faster, and returns what its exit code would be. {@code main0} prints an
     * exception of its command and ends with 0 all the same: that is 1 here. A command that exits by itself, as it does when it
     * does not understand its words, takes this process with it. One that never ends is left alone once it rests.
     */
    private static String here(String[] words, ByteArrayOutputStream said) throws InterruptedException {
        PrintStream out = System.out;
        PrintStream err = System.err;
        AtomicBoolean failed = new AtomicBoolean();
        PrintStream both = new PrintStream(said, true, StandardCharsets.UTF_8) {
            @Override
            public void println(Object value) {
                failed.compareAndSet(false, value instanceof Throwable);
                super.println(value);
            }
        };
        System.setOut(both);
        System.setErr(both);
        Thread command = new Thread(() -> MQAdminStartup.main0(words, null));
        try {
            command.setDaemon(true);
            command.start();
            long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(PATIENCE_S);
            while (command.isAlive() && !rests(command) && System.nanoTime() < end) {
                command.join(10);
                if (stops(command)) {
                    command.interrupt();
                }
            }
        } finally {
            System.setOut(out);
            System.setErr(err);
        }
        return command.isAlive() && !rests(command) ? "none after " + PATIENCE_S + " s" : failed.get() ? "1" : "0";
    }

    /** A client that stops waits up to 3 s for a thread of its own that sleeps; all is printed by then. */
    private static boolean stops(Thread command) {
        return Arrays.stream(command.getStackTrace())
            .anyMatch(frame -> frame.getMethodName().equals("shutdown") && frame.getClassName().endsWith("MQClientInstance"));
    }

    /** {@code clusterRT} sleeps between its rounds. */
    private static boolean rests(Thread command) {
        StackTraceElement[] frames = command.getStackTrace();
        return frames.length > 0 && frames[0].getMethodName().startsWith("sleep")
            && Arrays.stream(frames).anyMatch(frame -> frame.getClassName().equals(CLusterSendMsgRTCommand.class.getName()));
    }

    private static void report(String kind, Map<String, String> values) {
        StringBuilder line = new StringBuilder("{\"kind\":");
        quote(line, kind);
        values.forEach((name, value) -> {
            quote(line.append(','), name);
            quote(line.append(':'), value);
        });
        OUT.println(line.append('}'));
    }

    private static void quote(StringBuilder out, String text) {
        out.append('"');
        for (char c : text.toCharArray()) {
            if (c == '"' || c == '\\') {
                out.append('\\').append(c);
            } else if (c < 0x20) {
                out.append(String.format("\\u%04x", (int) c));
            } else {
                out.append(c);
            }
        }
        out.append('"');
    }
}
