//! Runs Apache RocketMQ's gRPC proxy 5.5.0 in front of Apache's broker, on free loopback ports.
//!
//! The proxy runs in cluster mode in one JVM, and the broker and its NameServer run in another. Maven fetches the proxy
//! on first use. It has its own class path, because its `rocketmq-proto` conflicts with the official Java gRPC client.

use crate::{Connection, Java, JavaClient, JavaRun, TempDir, code, wait_for};
use serde_json::{Value, json};
use std::time::Duration;

/// Options for starting Apache's proxy and broker.
#[derive(Clone, Copy, Debug, Default)]
pub struct ApacheProxyOptions<'a> {
    /// Settings of `broker.conf`, each as `name=value`. The broker fails to start if a name is unknown.
    pub broker: &'a [&'a str],
    /// Settings of `rmq-proxy.json`.
    pub proxy: &'a [(&'a str, Value)],
    /// Whether both JVMs run with [`JavaClient::with_server_options`], for benchmarks.
    pub server_jvm: bool,
}

/// A running proxy, broker and NameServer. Dropping it kills them and deletes their directory.
#[derive(Debug)]
pub struct ApacheProxy {
    /// `HOST:PORT` of the proxy's gRPC port, which accepts both TLS and plaintext.
    pub endpoint: String,
    /// `HOST:PORT` of the NameServer.
    pub namesrv: String,
    /// `HOST:PORT` of the broker.
    pub broker: String,
    processes: [JavaRun; 2],
    _dir: TempDir,
}

impl ApacheProxy {
    /// The broker settings that lite topics, SQL filters and recall need. Priority topics need none.
    pub const ALL_FEATURES: &[&str] =
        &["enableLmq=true", "enableMultiDispatch=true", "enablePropertyFilter=true", "recallMessageEnable=true"];

    /// Starts the processes and waits until the proxy accepts connections. Requires `mvn` and `java` on the `PATH`.
    pub fn start(options: &ApacheProxyOptions<'_>) -> Self {
        let [broker_program, proxy_program] = [Java::BrokerLatest, Java::Proxy]
            .map(Java::prepare)
            .map(|program| if options.server_jvm { JavaClient::with_server_options(program) } else { program });
        let dir = TempDir::new();
        let store = dir.join("store").display().to_string();
        let settings = options.broker.join("\n");
        let mut broker_run =
            broker_program.start(dir.path(), &["--dir", &store, "--serve", "true", "--settings", &settings]);
        let (namesrv, broker) = broker_run.wait_for_addresses();

        let mut config = json!({ "namesrvAddr": namesrv, "localServeAddr": "127.0.0.1" });
        for (name, value) in options.proxy {
            config[name] = value.clone();
        }
        std::fs::write(dir.join("rmq-proxy.json"), config.to_string()).expect("write the proxy's configuration");
        let mut proxy_run = proxy_program.start(dir.path(), &["rmq-proxy.json"]);
        let endpoint = proxy_run.wait_for_report("ready")["endpoint"].as_str().expect("an endpoint").to_owned();
        Self { endpoint, namesrv, broker, processes: [proxy_run, broker_run], _dir: dir }
    }

    /// Returns the process ids of the proxy and of the broker.
    pub fn pids(&self) -> [u32; 2] {
        self.processes.each_ref().map(JavaRun::pid)
    }

    /// Creates a topic and waits until the NameServer has its route. The proxy rejects sends to a topic without a
    /// type, so `attributes` must set one, as in `+message.type=NORMAL`.
    pub fn create_topic(&self, topic: &str, queues: u32, attributes: &str) {
        let queues = queues.to_string();
        let fields = [
            ("topic", topic),
            ("defaultTopic", "TBW102"),
            ("readQueueNums", &queues),
            ("writeQueueNums", &queues),
            ("perm", "6"),
            ("topicFilterType", "SINGLE_TAG"),
            ("order", "false"),
            ("attributes", attributes),
        ];
        let mut broker = Connection::connect(&self.broker).expect("connect to the broker");
        broker.call_ok(code::UPDATE_AND_CREATE_TOPIC, &fields);
        let mut namesrv = Connection::connect(&self.namesrv).expect("connect to the NameServer");
        wait_for("the topic's route", Duration::from_mins(1), || namesrv.has_route(topic).then_some(()));
    }
}
