package skylark.tests;

import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintStream;
import java.net.InetSocketAddress;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import org.apache.commons.lang3.reflect.FieldUtils;
import org.apache.rocketmq.broker.BrokerController;
import org.apache.rocketmq.broker.schedule.ScheduleMessageService;
import org.apache.rocketmq.common.BrokerConfig;
import org.apache.rocketmq.common.MQVersion;
import org.apache.rocketmq.common.MixAll;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.namesrv.NamesrvConfig;
import org.apache.rocketmq.common.topic.TopicValidator;
import org.apache.rocketmq.namesrv.NamesrvController;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.netty.NettyServerConfig;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;
import org.apache.rocketmq.store.DefaultMessageStore;
import org.apache.rocketmq.store.config.BrokerRole;
import org.apache.rocketmq.store.config.FlushDiskType;
import org.apache.rocketmq.store.config.MessageStoreConfig;
import org.apache.rocketmq.store.ha.DefaultHAService;
import org.apache.rocketmq.store.timer.TimerMessageStore;

/**
 * Apache's broker on a store: opens it, puts messages of mixed kinds into it, writes down all that is in it and stops, or
 * waits to be killed. With {@code --serve true} it serves clients, beside a NameServer, until it is killed; of {@code --count N}
 * messages half are there before and half come then. With {@code --id N} it is a slave. One JSON line a step.
 */
public final class Main {
    private static final String HELP =
        "--dir D --manifest FILE [--count N] [--seed S] [--segment BYTES] [--queue-file BYTES] [--later true] [--hold true] [--await TOPIC=N]"
            + " [--check MS] [--log POSITION] [--topic T] | --dir D --serve true [--count N] [--flush SYNC_FLUSH] [--settings LINES];"
            + " of a slave: --namesrv A --id N";
    private static final long PATIENCE_MS = 60_000;
    private static final String BROKER = "broker-a";

    private static final PrintStream OUT = System.out;

    private final Map<String, String> options = new HashMap<>();

    private Main() {
    }

    public static void main(String[] args) {
        int code = 1;
        // The broker's logging tells a long story there.
        System.setOut(new PrintStream(OutputStream.nullOutputStream()));
        // Otherwise each listener generates an RSA key, which takes a random time and most of the startup.
        System.setProperty("tls.server.mode", "disabled");
        try {
            new Main().run(args);
            code = 0;
        } catch (IllegalArgumentException wrong) {
            System.err.println(wrong.getMessage() + "\n" + HELP);
            code = 2;
        } catch (Exception failed) {
            failed.printStackTrace();
            report("error", "error", String.valueOf(failed.getMessage()));
        }
        // Not all of the broker's threads end by themselves.
        Runtime.getRuntime().halt(code);
    }

    private void run(String[] args) throws Exception {
        for (int i = 0; i < args.length; i += 2) {
            if (!args[i].startsWith("--") || i + 1 == args.length) {
                throw new IllegalArgumentException("options are --name value, not " + args[i]);
            }
            options.put(args[i].substring(2), args[i + 1]);
        }
        if (options.containsKey("serve")) {
            // A NameServer reads what unversioned brokers register in an old form.
            System.setProperty(RemotingCommand.REMOTING_VERSION_KEY, Integer.toString(MQVersion.CURRENT_VERSION));
            NettyServerConfig port = new NettyServerConfig();
            port.setBindAddress("127.0.0.1");
            port.setListenPort(0);
            NamesrvConfig config = new NamesrvConfig();
            config.setKvConfigPath(need("dir") + "/kvConfig.json");
            config.setConfigStorePath(need("dir") + "/namesrv.properties");
            NamesrvController namesrv = new NamesrvController(config, port);
            if (!namesrv.initialize()) {
                throw new IllegalStateException("Apache's NameServer does not start; its log says why");
            }
            namesrv.start();
            String address = "127.0.0.1:" + port.getListenPort();
            BrokerController broker = serve(namesrv, address, BROKER, need("dir"));
            int half = Integer.parseInt(options.getOrDefault("count", "0")) / 2;
            Mixed mixed = half > 0 ? mixed(broker) : null;
            int early = half > 0 ? mixed.put(half, true) : 0;
            report("serves", "addresses", address + " " + broker.getBrokerAddr());
            if (half > 0) {
                int soon = early + mixed.put(half, true);
                // The test compares this store with a slave's, so it must have stopped changing.
                DefaultMessageStore store = (DefaultMessageStore) broker.getMessageStore();
                until(() -> delivered(store) >= soon && store.dispatchBehindBytes() == 0, "delayed messages to be delivered");
                groups(broker);
                report("put", "log", String.valueOf(broker.getMessageStore().getMaxPhyOffset()));
            }
            Thread.sleep(Long.MAX_VALUE);
        }
        BrokerController broker = open(options.get("namesrv"), BROKER, need("dir"));
        report("opened", "abnormal", String.valueOf(wasAbnormal));
        DefaultMessageStore store = (DefaultMessageStore) broker.getMessageStore();
        int count = Integer.parseInt(options.getOrDefault("count", "0"));
        if (count > 0) {
            Mixed mixed = mixed(broker);
            long before = delivered(store);
            int soon = mixed.put(count, options.containsKey("later"));
            until(() -> delivered(store) == before + soon, "delayed messages to be delivered");
            if (soon > 0) {
                checkpointDeliveries(broker);
            }
            groups(broker);
        }
        if (options.containsKey("await")) {
            String[] wanted = options.get("await").split("=");
            until(() -> store.getMaxOffsetInQueue(wanted[0], 0) >= Long.parseLong(wanted[1]), options.get("await"));
        }
        if (options.containsKey("log")) {
            long end = Long.parseLong(options.get("log"));
            until(() -> store.getMaxPhyOffset() >= end, "the log to reach " + end);
        }
        if (options.containsKey("topic")) {
            String topic = options.get("topic");
            until(() -> {
                // By itself a slave asks its master a minute after its start.
                broker.getSlaveSynchronize().syncAll();
                return broker.getTopicConfigManager().selectTopicConfig(topic) != null;
            }, "the topic " + topic);
        }
        until(() -> store.dispatchBehindBytes() == 0, "the queues to be built");
        broker.getConsumerOffsetManager().persist();
        broker.getScheduleMessageService().persist();
        int messages = Manifest.write(broker, Path.of(need("manifest")));
        report("written", "messages", String.valueOf(messages));
        if (options.containsKey("hold")) {
            Thread.sleep(PATIENCE_MS);
            throw new IllegalStateException("nobody killed this process");
        }
        broker.shutdown();
        report("closed", "messages", String.valueOf(messages));
    }

    private BrokerController serve(NamesrvController namesrv, String address, String name, String dir) throws Exception {
        BrokerController broker = open(address, name, dir);
        // On a busy machine the registration that a broker sends at its start can fail, and the next is half a minute away.
        until(() -> {
            if (namesrv.getRouteInfoManager().getAllClusterInfo().getBrokerAddrTable().containsKey(name)) {
                return true;
            }
            broker.registerBrokerAll(true, false, true);
            return false;
        }, "the NameServer to know the broker");
        return broker;
    }

    private Mixed mixed(BrokerController broker) throws Exception {
        for (TopicConfig topic : Mixed.topics()) {
            broker.getTopicConfigManager().updateTopicConfig(topic);
        }
        return new Mixed(broker.getMessageStore(), Long.parseLong(options.getOrDefault("seed", "1")));
    }

    private boolean wasAbnormal;

    private BrokerController open(String namesrv, String name, String dir) throws Exception {
        MessageStoreConfig files = new MessageStoreConfig();
        files.setStorePathRootDir(dir);
        files.setStorePathCommitLog(dir + "/commitlog");
        files.setMappedFileSizeCommitLog(Integer.parseInt(options.getOrDefault("segment", "1073741824")));
        files.setMappedFileSizeConsumeQueue(Integer.parseInt(options.getOrDefault("queue-file", "6000000")));
        files.setFlushDiskType(FlushDiskType.valueOf(options.getOrDefault("flush", "ASYNC_FLUSH")));
        files.setHaListenPort(0);
        if (options.containsKey("later")) {
            // Without periodic checkpoints, what a kill leaves depends on checkpointDeliveries alone and not on timing.
            files.setTimerFlushIntervalMs(Integer.MAX_VALUE);
        }
        // A test machine's disk may be fuller than a broker would like.
        files.setDiskMaxUsedSpaceRatio(95);
        System.setProperty("rocketmq.broker.diskSpaceWarningLevelRatio", "0.99");
        System.setProperty("rocketmq.broker.diskSpaceCleanForciblyRatio", "0.98");
        files.setFileReservedTime(24 * 365 * 100);
        BrokerConfig config = new BrokerConfig();
        config.setBrokerName(name);
        config.setBrokerIP1("127.0.0.1");
        config.setBrokerIP2("127.0.0.1");
        config.setListenPort(0);
        // It would refuse sends that waited 200 ms, as they do on a busy machine.
        config.setBrokerFastFailureEnable(false);
        config.setNamesrvAddr(namesrv);
        config.setRocketmqHome(dir);
        if (options.containsKey("id")) {
            config.setBrokerId(Long.parseLong(options.get("id")));
            files.setBrokerRole(BrokerRole.SLAVE);
        }
        if (options.containsKey("check")) {
            config.setTransactionCheckInterval(Long.parseLong(options.get("check")));
            config.setTransactionTimeOut(0);
        }
        applySettings(config, files);
        NettyServerConfig port = new NettyServerConfig();
        port.setBindAddress("127.0.0.1");
        port.setListenPort(0);
        wasAbnormal = Path.of(dir, "abort").toFile().exists();
        BrokerController broker = new BrokerController(config, port, new NettyClientConfig(), files);
        if (!broker.initialize()) {
            throw new IllegalStateException("Apache's broker cannot open the store; see its log");
        }
        FieldUtils.writeField(broker.getMessageStore(), "haService", new LoopbackHaService(), true);
        broker.start();
        return broker;
    }

    /** Keeps the replication listener on loopback. It has no setting for its address, and would listen on all interfaces. */
    private static final class LoopbackHaService extends DefaultHAService {
        @Override
        public void init(DefaultMessageStore store) throws IOException {
            super.init(store);
            try {
                FieldUtils.writeField(acceptSocketService, "socketAddressListen", new InetSocketAddress("127.0.0.1", 0), true);
            } catch (IllegalAccessException error) {
                throw new IOException(error);
            }
        }
    }

    /** Applies {@code --settings}, which has the format of broker.conf. */
    private void applySettings(BrokerConfig config, MessageStoreConfig files) {
        Properties settings = MixAll.string2Properties(options.getOrDefault("settings", ""));
        for (String name : settings.stringPropertyNames()) {
            if (FieldUtils.getField(BrokerConfig.class, name, true) == null && FieldUtils.getField(MessageStoreConfig.class, name, true) == null) {
                throw new IllegalArgumentException("unknown broker setting " + name);
            }
        }
        MixAll.properties2Object(settings, config);
        MixAll.properties2Object(settings, files);
    }

    private static void groups(BrokerController broker) throws Exception {
        DefaultMessageStore store = (DefaultMessageStore) broker.getMessageStore();
        for (int group = 0; group < 5; group++) {
            SubscriptionGroupConfig config = new SubscriptionGroupConfig();
            config.setGroupName("store-group-" + group);
            config.setRetryMaxTimes(group);
            broker.getSubscriptionGroupManager().updateSubscriptionGroupConfig(config);
            for (TopicConfig topic : Mixed.topics()) {
                for (int queue = 0; queue < topic.getReadQueueNums(); queue++) {
                    long max = store.getMaxOffsetInQueue(topic.getTopicName(), queue);
                    broker.getConsumerOffsetManager().commitOffset("test", config.getGroupName(), topic.getTopicName(), queue, max * (group + 1) / 5);
                }
            }
        }
    }

    /**
     * Saves that the delayed messages have been delivered. The broker counts a delivery after the message is visible, and saves the
     * count later still. If it were killed in between, the next broker would rightly deliver the message again.
     */
    private static void checkpointDeliveries(BrokerController broker) throws Exception {
        DefaultMessageStore store = (DefaultMessageStore) broker.getMessageStore();
        ScheduleMessageService levels = broker.getScheduleMessageService();
        long firstLevel = store.getMaxOffsetInQueue(TopicValidator.RMQ_SYS_SCHEDULE_TOPIC, 0);
        until(() -> levels.getOffsetTable().getOrDefault(1, 0L) >= firstLevel, "the first delay level to count its deliveries");
        levels.persist();

        TimerMessageStore timer = store.getTimerMessageStore();
        long second = System.currentTimeMillis() / 1000 * 1000;
        long timed = store.getMaxOffsetInQueue(TimerMessageStore.TIMER_TOPIC, 0);
        until(() -> timer.getCommitReadTimeMs() >= second && timer.getCommitQueueOffset() >= timed, "the timer to count its deliveries");
        timer.prepareTimerCheckPoint();
        timer.getTimerCheckpoint().flush();
    }

    private static long delivered(DefaultMessageStore store) throws Exception {
        long sum = 0;
        for (String topic : new String[] {Mixed.DELAYED, Mixed.TIMED}) {
            for (int queue = 0; queue < 2; queue++) {
                sum += Math.max(0, store.getMaxOffsetInQueue(topic, queue));
            }
        }
        return sum;
    }

    interface Condition {
        boolean holds() throws Exception;
    }

    static void until(Condition condition, String what) throws Exception {
        long end = System.currentTimeMillis() + PATIENCE_MS;
        while (!condition.holds()) {
            if (System.currentTimeMillis() > end) {
                throw new IllegalStateException("waited in vain for " + what);
            }
            Thread.sleep(20);
        }
    }

    private String need(String name) {
        String value = options.get(name);
        if (value == null) {
            throw new IllegalArgumentException("--" + name + " is missing");
        }
        return value;
    }

    static void report(String kind, String name, String value) {
        OUT.println("{\"kind\":\"" + kind + "\",\"" + name + "\":\"" + value.replace("\\", "\\\\").replace("\"", "\\\"").replace("\n", " ") + "\"}");
    }
}
