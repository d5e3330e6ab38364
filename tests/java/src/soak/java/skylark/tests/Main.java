package skylark.tests;

import com.alibaba.fastjson.JSON;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * The load of the Raft soak test, tests/tests/raft.rs: {@code Main NAMESRV USER SECRET SEED}.
 *
 * <p>The program sends and consumes every kind of message, and prints each event as a line of JSON. The test does all
 * the checking. The program reads commands from standard input, and exits when standard input is closed:
 *
 * <ul>
 *   <li>{@code stop}: stops the producers and reports {@code stopped}. The consumers keep running.
 *   <li>{@code read HOST:PORT}: reports every message in that broker's topics as {@code stored}, then reports {@code read}.
 * </ul>
 *
 * <p>{@code Main grow NAMESRV USER SECRET CA_FILE KINDS INTERVAL_MS} runs {@link GrowLoad} instead, and
 * {@code Main history NAMESRV TOPIC...} runs {@link HistoryReader}.
 */
public final class Main {
    private Main() {
    }

    public static void main(String[] args) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        // Short intervals let the consumers recover from one fault before the next. They also make both orderly
        // consumers request their locks soon after each failover.
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        System.setProperty("rocketmq.client.rebalance.lockInterval", "2000");
        try {
            if (args[0].equals("grow")) {
                GrowLoad.start(args[1], args[2], args[3], args[4], List.of(args[5].split(",")), Integer.parseInt(args[6]));
                return;
            }
            if (args[0].equals("history")) {
                HistoryReader.read(args[1], List.of(args).subList(2, args.length));
            } else {
                run(new Clients(args[0], args[1], args[2]), Long.parseLong(args[3]));
            }
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
        Runtime.getRuntime().halt(0);
    }

    private static void run(Clients clients, long seed) throws Exception {
        Consumers.start(clients);
        Producers producers = new Producers(clients, seed);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            String[] words = line.split(" ");
            // Run the command on another thread, so that this thread notices when standard input is closed.
            new Thread(() -> {
                try {
                    if (words[0].equals("stop")) {
                        producers.stop();
                        report("stopped");
                    } else {
                        TopicReader.read(producers.api(), words[1]);
                        report("read");
                    }
                } catch (Exception error) {
                    throw new IllegalStateException("command failed: " + String.join(" ", words), error);
                }
            }).start();
        }
    }

    /** Prints an event. {@code fields} alternates between names and values. */
    static void report(String event, Object... fields) {
        Map<Object, Object> object = new HashMap<>(Map.of("kind", event));
        for (int i = 0; i < fields.length; i += 2) {
            object.put(fields[i], fields[i + 1]);
        }
        System.out.println(JSON.toJSONString(object));
    }
}
