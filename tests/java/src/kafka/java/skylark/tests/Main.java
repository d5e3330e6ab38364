package skylark.tests;

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import kafka.tools.StorageTool;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;

/** Kafka as a peer of the sustained benchmark: its server, and a load like that of `skylark bench`. */
public final class Main {
    private Main() {
    }

    /** Runs `serve CONFIG`, `create ADDRESS TOPIC PARTITIONS REPLICAS` or `bench ADDRESS --OPTION VALUE...`. */
    public static void main(String[] args) throws Exception {
        switch (args[0]) {
            case "serve" -> {
                // All nodes need the same cluster ID.
                StorageTool.execute(new String[] {"format", "-t", "c2t5bGFyay1iZW5jaG1hcg", "-c", args[1]}, System.err);
                kafka.Kafka.main(new String[] {args[1]});
            }
            case "create" -> {
                try (Admin admin = Admin.create(Map.of("bootstrap.servers", args[1]))) {
                    int replicas = Integer.parseInt(args[4]);
                    while (admin.describeCluster().nodes().get().size() < replicas) {
                        Thread.sleep(100);
                    }
                    NewTopic topic = new NewTopic(args[2], Integer.parseInt(args[3]), (short) replicas);
                    admin.createTopics(List.of(topic)).all().get();
                }
            }
            case "bench" -> System.out.println(new Load(args[1], Arrays.copyOfRange(args, 2, args.length)).run());
            default -> throw new IllegalArgumentException("unknown command " + args[0]);
        }
    }
}
