package skylark.tests;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.file.Path;
import java.util.concurrent.Callable;
import org.apache.rocketmq.common.MQVersion;

/**
 * Runs an aged Apache cluster and its applications for tests/tests/migrate_interop.rs. The arguments are "copy" or "move", a
 * directory, the broker settings, and the addresses of the NameServer and of both brokers.
 *
 * <p>The first line of standard input stops the applications, and the second names the NameServer on which they continue.
 */
public final class Main {
    static final boolean IS_V5 = MQVersion.getVersionDesc(MQVersion.CURRENT_VERSION).startsWith("V5");
    static final int TIMEOUT_MS = 90_000;
    private static final PrintStream OUT = System.out;

    private Main() {
    }

    public static void main(String[] args) {
        System.setOut(new PrintStream(OutputStream.nullOutputStream()));
        System.setProperty("tls.server.mode", "disabled");
        System.setProperty("rocketmq.namesrv.addr", args[3]);
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        try {
            run(args);
        } catch (Throwable error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }

    private static void run(String[] args) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        boolean isCopy = args[0].equals("copy");
        Source source = new Source(Path.of(args[1]), args[2], args[3]);
        source.addBroker("broker-a", args[4]);
        source.addBroker("broker-b", args[5]);
        Applications applications = new Applications(args[3]);
        applications.age(source);
        applications.start();
        report("running", 0);
        while (!input.ready()) {
            applications.work();
        }
        input.readLine();
        if (IS_V5 && !isCopy) {
            source.suspendPopRetries();
        }
        applications.stop(IS_V5 ? args[4] : null);
        if (isCopy) {
            source.makeDeadLettersWriteOnly();
        } else {
            source.stop();
        }
        report("stopped", 0);
        applications.resume(input.readLine());
        input.readLine();
    }

    static void report(String kind, int count) {
        OUT.println("{\"kind\":\"" + kind + "\",\"count\":" + count + "}");
    }

    static void until(Callable<Boolean> condition, Object description) throws Exception {
        long start = System.nanoTime();
        while (!condition.call()) {
            if (System.nanoTime() - start > TIMEOUT_MS * 1_000_000L) {
                throw new IllegalStateException("timed out waiting for " + description);
            }
            Thread.sleep(20);
        }
    }
}
