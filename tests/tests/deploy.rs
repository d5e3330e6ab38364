//! Runs the clusters that `deploy/` describes, with the files' own commands, settings, volumes and probes.
//!
//! No container engine is involved. Each container is a process with its own network namespace, a read-only root
//! directory and the image's user. docs/operate/deploy.md lists what this does not cover.

mod cluster;
mod manifests;
pub mod monitoring;
mod steps;
mod upgrade;

use std::collections::BTreeSet;
use std::time::Duration;

use skylark::client::{Client, Connector, Credentials, OutgoingMessage, Producer, StartFrom, TlsClient, config};
use tokio::runtime::Runtime;

use cluster::{Cluster, curl, poll};
use manifests::{COMPOSE, KUBERNETES, Role};

const TOPIC: &str = "orders";
const SECRET: &str = "not-a-secret";
const TIMEOUT: Duration = Duration::from_secs(90);

#[test]
fn compose_cluster_survives_a_leader_kill_and_feeds_the_dashboard() {
    if !monitoring::is_prometheus_installed() {
        return;
    }
    let Some(mut cluster) = Cluster::new(COMPOSE) else { return };
    let prometheus = cluster.with_role(Role::Prometheus)[0];
    cluster.start(prometheus);
    let mut application = bootstrap(&mut cluster);
    cluster.run(&format!("skylark user create prometheus --password {}", cluster.prometheus_password()));
    cluster.run("skylark user grant prometheus --resource Cluster:* --actions get");
    application.create_dead_letter();
    let prometheus = monitoring::Prometheus(format!("{}:9090", cluster.network.address(prometheus)));
    prometheus.wait_for_all_queries(|| application.send());
    prometheus.assert_alerts_are_loaded();
    assert!(prometheus.is_condition_met("SkylarkDeadLetters"));
    for alert in ["SkylarkServerDown", "SkylarkRaftNoRedundancy", "SkylarkNoMaster", "SkylarkBrokerNotRegistered"] {
        poll(&format!("{alert} to be inactive"), || (!prometheus.is_condition_met(alert)).then_some(()));
    }

    let balancer = cluster.with_role(Role::Balancer)[0];
    cluster.start(balancer);
    cluster.wait_until_live(balancer);
    let mut application = application.reconnect(&cluster, &cluster.address(balancer));
    application.send();
    let leader = cluster.leader();
    cluster.kill(leader);
    application.send();
    for alert in ["SkylarkServerDown", "SkylarkRaftNoRedundancy"] {
        poll(&format!("the condition of {alert}"), || prometheus.is_condition_met(alert).then_some(()));
    }
    cluster.start(leader);
    cluster.wait_until_ready(leader);
    application.assert_all_messages_arrive();
}

#[test]
fn release_tier_kubernetes_cluster_survives_a_lost_node_and_a_rolling_restart() {
    let Some(mut cluster) = Cluster::new(KUBERNETES) else { return };
    let mut application = bootstrap(&mut cluster);

    // The leader's node fails, so its peers and clients see no connection close.
    let leader = cluster.leader();
    cluster.network.set_link_up(leader, false);
    cluster.kill(leader);
    application.send();
    cluster.network.set_link_up(leader, true);
    cluster.start(leader);
    cluster.wait_until_ready(leader);

    // A StatefulSet replaces its pods from the highest ordinal down. The real one also waits for `initialDelaySeconds`.
    for pod in cluster.with_role(Role::Broker).into_iter().rev() {
        cluster.stop(pod);
        application.send();
        cluster.start(pod);
        cluster.wait_until_ready(pod);
        cluster.wait_for_registrations(pod);
    }
    // A new client depends on the users and routes of the restarted servers.
    let mut application = application.reconnect(&cluster, &cluster.namesrvs(Role::Broker));
    application.send();
    application.assert_all_messages_arrive();
}

/// Starts the servers one at a time, checks their endpoints, and sets up an application.
fn bootstrap(cluster: &mut Cluster) -> Application {
    let servers = cluster.with_role(Role::Broker);
    assert_eq!(servers.len(), 3);
    assert_eq!(cluster.with_role(Role::NameServer), [0; 0]);
    // The names of the other containers do not resolve yet.
    for &server in &servers[..2] {
        cluster.start(server);
        cluster.wait_for_log(server, "waiting for the other hosts in peers");
        assert!(!cluster.is_ready(server), "a server is ready before its Raft group has formed");
    }
    cluster.start(servers[2]);
    let ca = cluster.ca_path();
    for &server in &servers {
        cluster.wait_until_ready(server);
        for address in [cluster.namesrv_address(server), cluster.address(server)] {
            let url = format!("https://{address}/livez");
            let scrape = |host: &str| curl(&["--cacert", &ca, "--header", &format!("Host: {host}"), &url]);
            assert!(scrape(&address).is_some(), "{url} rejects its own host name");
            assert!(scrape(&cluster.network.address(server)).is_some(), "{url} rejects its IP address");
            assert_eq!(scrape("other.test"), None, "{url} accepts any host name");
            assert_eq!(curl(&["--cacert", &ca, &url.replace("/livez", "/metrics")]), None, "the metrics need a user");
            assert_eq!(curl(&["--http1.0", &format!("http://{address}/readyz")]), None);
        }
        let address = cluster.address(server);
        let (host, port) = address.rsplit_once(':').expect("HOST:PORT");
        let vip = format!("https://{host}:{}/livez", port.parse::<u16>().expect("a port") - 2);
        assert!(curl(&["--cacert", &ca, &vip]).is_some(), "{address} has no VIP port");
    }
    for &server in &servers {
        cluster.wait_for_registrations(server);
    }
    cluster.wait_until_healthy();
    let anonymous = "env -u ROCKETMQ_ACCESS_KEY -u ROCKETMQ_SECRET_KEY skylark topic list";
    let error = cluster.exec(servers[0], anonymous).expect_err("authentication is required");
    assert!(error.contains("ROCKETMQ_ACCESS_KEY"), "{error}");
    Application::create(cluster, &cluster.namesrvs(Role::Broker))
}

/// A client with an ordinary user's permissions, which verifies the servers' certificates.
struct Application {
    producer: Producer,
    client: Client,
    runtime: Runtime,
    /// The number of acknowledged messages. Their bodies are the numbers from 0.
    sent: usize,
}

impl Application {
    /// Creates the topic and the user as docs/operate/deploy.md does, and sends the first message.
    fn create(cluster: &Cluster, namesrvs: &str) -> Self {
        cluster.run(&format!("skylark topic create {TOPIC} --retention 30d"));
        cluster.run(&format!("skylark user create app --password {SECRET}"));
        cluster.run(&format!("skylark user grant app --topic {TOPIC} --group billing* --actions pub,sub"));
        let mut application = Self::connect(cluster, namesrvs);
        application.send();
        application
    }

    /// Replaces the client with a new one, which continues the numbering of the messages.
    fn reconnect(self, cluster: &Cluster, namesrvs: &str) -> Self {
        Self { sent: self.sent, ..Self::connect(cluster, namesrvs) }
    }

    fn connect(cluster: &Cluster, namesrvs: &str) -> Self {
        let mut settings = config(namesrvs);
        settings.credentials = Some(Credentials::new("app", SECRET));
        let tls = TlsClient { enable: true, verify: true, trust: cluster.ca_path(), ..TlsClient::default() };
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let connect = Client::connect_over(settings, Connector::new(&tls).expect("read the CA"));
        let client = runtime.block_on(connect).expect("connect to a NameServer");
        Self { producer: client.producer("sender").expect("a producer"), client, runtime, sent: 0 }
    }

    /// Sends one message, and retries until it is acknowledged.
    fn send(&mut self) {
        poll("a send to be acknowledged", || {
            let result = self.runtime.block_on(self.producer.send(OutgoingMessage::new(TOPIC, self.sent.to_string())));
            result.inspect_err(|error| eprintln!("{error}")).ok()
        });
        self.sent += 1;
    }

    fn create_dead_letter(&self) {
        self.run(async {
            let consumer = self.client.consumer("billing-failing", TOPIC).from(StartFrom::First).retries(0);
            let mut consumer = consumer.start().expect("a consumer");
            consumer.next().await.expect("a message").nack();
            consumer.close().await;
        });
    }

    fn assert_all_messages_arrive(&self) {
        let mut missing: BTreeSet<_> = (0..self.sent).map(|number| number.to_string()).collect();
        self.run(async {
            let consumer = self.client.consumer("billing", TOPIC).from(StartFrom::First);
            let mut consumer = consumer.start().expect("a consumer");
            while !missing.is_empty() {
                missing.remove(consumer.next().await.expect("a message").text().expect("a text body"));
            }
        });
    }

    fn run(&self, work: impl Future<Output = ()>) {
        self.runtime.block_on(async { tokio::time::timeout(TIMEOUT, work).await }).expect("messages arrive");
    }
}
