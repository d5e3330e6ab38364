package skylark.tests;

import io.netty.bootstrap.ServerBootstrap;
import java.lang.reflect.Proxy;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import org.apache.commons.lang3.reflect.ConstructorUtils;
import org.apache.commons.lang3.reflect.FieldUtils;
import org.apache.commons.lang3.reflect.MethodUtils;
import org.apache.rocketmq.broker.BrokerController;
import org.apache.rocketmq.common.BrokerConfig;
import org.apache.rocketmq.common.MQVersion;
import org.apache.rocketmq.common.MixAll;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.namesrv.NamesrvConfig;
import org.apache.rocketmq.namesrv.NamesrvController;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.netty.NettyServerConfig;
import org.apache.rocketmq.store.DefaultMessageStore;
import org.apache.rocketmq.store.config.MessageStoreConfig;

/** Apache's NameServer and brokers, with ACLs. Reflection covers the differences between versions 4 and 5. */
final class Source {
    private static final List<String> TOPICS = List.of("smoke", "monthly", "prices", "orders", "jobs");
    private static final List<String> GROUPS = List.of("billing", "cache", "flink", "shipping", "workers");

    private final List<BrokerController> brokers = new ArrayList<>();
    private final NamesrvController namesrv;
    private final Path dir;
    private final String settings;

    Source(Path dir, String settings, String address) throws Exception {
        this.dir = dir;
        this.settings = settings;
        System.setProperty("rocketmq.remoting.version", String.valueOf(MQVersion.CURRENT_VERSION));
        System.setProperty("rocketmq.home.dir", dir.toString());
        Files.writeString(Files.createDirectories(dir.resolve("conf")).resolve("plain_acl.yml"),
            "accounts:\n- accessKey: operator\n  secretKey: operator-secret\n  admin: true\n");
        namesrv = new NamesrvController(new NamesrvConfig(), listener(address));
        namesrv.initialize();
        bindToLoopback(namesrv.getRemotingServer(), listener(address).getListenPort());
        namesrv.start();
    }

    void addBroker(String name, String address) throws Exception {
        Properties properties = MixAll.string2Properties(String.join("\n", settings,
            "brokerName=" + name, "brokerIP1=127.0.0.1", "brokerIP2=127.0.0.1", "brokerFastFailureEnable=false", "haListenPort=0",
            "storePathRootDir=" + dir.resolve(name), "storePathCommitLog=" + dir.resolve(name + "-log"),
            "aclEnable=true", "configName=" + name, "clusterName=DefaultCluster", "authConfigPath=" + dir.resolve(name + "-auth"),
            "authenticationMetadataProvider=org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider",
            "authorizationMetadataProvider=org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider"));
        List<Object> configs = new ArrayList<>(List.of(new BrokerConfig(), listener(address), new NettyClientConfig(), new MessageStoreConfig()));
        if (Main.IS_V5) {
            configs.add(Class.forName("org.apache.rocketmq.auth.config.AuthConfig").getConstructor().newInstance());
        }
        configs.forEach(config -> MixAll.properties2Object(properties, config));
        BrokerController broker = ConstructorUtils.invokeConstructor(BrokerController.class, configs.toArray());
        if (!broker.initialize()) {
            throw new IllegalStateException("Apache's broker cannot open its store");
        }
        bindToLoopback(broker.getRemotingServer(), listener(address).getListenPort());
        bindToLoopback(Main.IS_V5 ? MethodUtils.invokeMethod(broker, "getFastRemotingServer") : FieldUtils.readField(broker, "fastRemotingServer", true), 0);
        if (Main.IS_V5) {
            FieldUtils.writeField(broker.getMessageStore(), "haService", withoutListener(store(broker).getHaService()), true);
        } else {
            Object acceptor = FieldUtils.readField(store(broker).getHaService(), "acceptSocketService", true);
            FieldUtils.writeField(acceptor, "socketAddressListen", new InetSocketAddress("127.0.0.1", 0), true);
        }
        TOPICS.forEach(topic -> broker.getTopicConfigManager().updateTopicConfig(new TopicConfig(topic, 2, 2, 6)));
        broker.getBrokerConfig().setAutoCreateSubscriptionGroup(true);
        for (String group : GROUPS) {
            broker.getSubscriptionGroupManager().findSubscriptionGroupConfig(group);
        }
        broker.getBrokerConfig().setAutoCreateSubscriptionGroup(false);
        broker.start();
        brokers.add(broker);
        Main.until(() -> {
            broker.registerBrokerAll(true, false, true);
            return namesrv.getRouteInfoManager().pickupTopicRouteData(name) != null;
        }, "the registration");
    }

    /** Deletes all segments but the newest, as retention would after fileReservedTime. */
    void expire() throws Exception {
        for (BrokerController broker : brokers) {
            DefaultMessageStore store = store(broker);
            Main.until(() -> store.dispatchBehindBytes() == 0 && store.flush() >= store.getMaxPhyOffset(), "the flush");
            Main.until(() -> store.getCommitLog().deleteExpiredFile(0, 0, 0, true) == 0 && store.getMinPhyOffset() > 0, "the deletion");
            store.getConsumeQueueTable().values().forEach(queues -> queues.values().forEach(queue -> queue.correctMinOffset(store.getMinPhyOffset())));
            if (Main.IS_V5) {
                // The broker adds this entry by itself once a broadcasting consumer has run for 10 s.
                broker.getConsumerOffsetManager().commitOffset("", "cache@broadcast", "prices", 0, 1);
            }
        }
    }

    /** Gives one dead-letter topic the permission with which older releases created it. */
    void makeDeadLettersWriteOnly() {
        brokers.get(1).getTopicConfigManager().selectTopicConfig("%DLQ%shipping").setPerm(2);
    }

    /** Leaves popped messages in flight, although a shutdown can take longer than their invisible time. */
    void suspendPopRetries() throws Exception {
        for (BrokerController broker : brokers) {
            MethodUtils.invokeMethod(MethodUtils.invokeMethod(broker, "getAckMessageProcessor"), "setPopReviveServiceStatus", false);
        }
    }

    void stop() {
        brokers.parallelStream().forEach(BrokerController::shutdown);
    }

    private static DefaultMessageStore store(BrokerController broker) {
        return (DefaultMessageStore) broker.getMessageStore();
    }

    private static NettyServerConfig listener(String address) {
        NettyServerConfig config = new NettyServerConfig();
        config.setListenPort(Integer.parseInt(address.split(":")[1]));
        return config;
    }

    /** Version 4 has no setting for the address. */
    private static void bindToLoopback(Object server, int port) throws Exception {
        FieldUtils.writeField(server, "serverBootstrap", new ServerBootstrap() {
            @Override
            public ServerBootstrap localAddress(SocketAddress wildcard) {
                return super.localAddress(new InetSocketAddress("127.0.0.1", port));
            }
        }, true);
    }

    /** Returns a replication service that opens no listener, which would be on all interfaces. */
    private static Object withoutListener(Object service) {
        return Proxy.newProxyInstance(Source.class.getClassLoader(), service.getClass().getInterfaces(),
            (proxy, method, args) -> List.of("start", "shutdown").contains(method.getName()) ? null : method.invoke(service, args));
    }
}
