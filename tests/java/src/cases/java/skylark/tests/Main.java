package skylark.tests;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;

/**
 * Cases of what official clients do beyond sends and pulls: {@code Main NAMESRV TOPIC CASE...}, several at once. One JSON
 * line a case; each has the topic {@code TOPIC-CASE}, which must exist. Exit code 0 when all were as they should be.
 */
public final class Main {
    /** A class of cases is made from the NameServer and a topic, and closed behind each. Not all are there for 4.9.8. */
    private static final String[] CLASSES = {
        "SendCases", "ConsumeCases", "FollowupCases", "Cases5", "PopCases", "RecallCases", "ResendCases",
    };
    private static final int AT_ONCE = 8;

    private Main() {
    }

    public static void main(String[] args) throws Exception {
        // Members find each other's changes, and new retry topics, without waiting for 20 s.
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        warmUp(args[0], args[1] + "-" + args[2].replaceAll(".*:", ""));
        ExecutorService pool = Executors.newFixedThreadPool(AT_ONCE);
        List<Future<Boolean>> results = new ArrayList<>();
        for (int i = 2; i < args.length; i++) {
            String name = args[i];
            results.add(pool.submit(() -> judge(name, args[0], args[1] + "-" + name.replaceAll(".*:", ""))));
        }
        boolean good = !results.isEmpty();
        for (Future<Boolean> result : results) {
            good &= result.get();
        }
        // Not all of the clients' threads end by themselves.
        Runtime.getRuntime().halt(good ? 0 : 1);
    }

    /**
     * Starts a client alone, and says when it knows a route. Eight that load their classes at the same time would wait longer
     * for the processor than clients wait for an answer.
     */
    private static void warmUp(String namesrv, String topic) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("warm-up");
        producer.setNamesrvAddr(namesrv);
        producer.start();
        for (int tries = 1;; tries++) {
            try {
                producer.fetchPublishMessageQueues(topic);
                break;
            } catch (MQClientException late) {
                if (tries == 20) {
                    throw late;
                }
            }
        }
        producer.shutdown();
        System.out.println("{\"kind\":\"ready\"}");
    }

    private static boolean judge(String name, String namesrv, String topic) {
        long start = System.nanoTime();
        String error = null;
        try {
            run(name.replaceAll(":.*", ""), namesrv, topic);
        } catch (Throwable failed) {
            Throwable cause = failed instanceof InvocationTargetException ? failed.getCause() : failed;
            error = cause.toString().replaceAll("[\"\\\\\\p{Cntrl}]", " ");
        }
        System.out.println(String.format("{\"kind\":\"case\",\"name\":\"%s\",\"ms\":%d,\"error\":%s}", name,
            (System.nanoTime() - start) / 1_000_000, error == null ? "null" : "\"" + error + "\""));
        return error == null;
    }

    private static void run(String name, String namesrv, String topic) throws Exception {
        for (String type : CLASSES) {
            Class<?> cases;
            Method found;
            try {
                cases = Class.forName("skylark.tests." + type);
                found = cases.getDeclaredMethod(name);
            } catch (ClassNotFoundException | NoSuchMethodException other) {
                continue;
            }
            Object made = cases.getDeclaredConstructor(String.class, String.class).newInstance(namesrv, topic);
            try {
                found.invoke(made);
            } finally {
                cases.getMethod("close").invoke(made);
            }
            return;
        }
        throw new IllegalArgumentException("there is no case " + name);
    }
}
