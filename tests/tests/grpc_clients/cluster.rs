//! Starts the clusters that scenarios run against, and sets up their topics and consumer groups.
//!
//! Scenarios see only the addresses in [`Addresses`] and use only remoting requests that Apache RocketMQ also serves.

use std::process::Command;

use serde_json::{Value, json};
use skylark_tests::{Cluster, ClusterBuilder, Connection, GrpcClient, Record, binary, code, wait_for};

use super::driver::{Client, Driver, TIMEOUT};

const UPDATE_AND_CREATE_SUBSCRIPTION_GROUP: i32 = 200;
const GET_TOPIC_CONFIG: i32 = 351;
/// Shortens the wait for a transaction check from 30 s.
const SETTINGS: &str = "transactionCheckInterval=1000\n";

/// The addresses of a running cluster.
pub(super) struct Addresses {
    /// The endpoint that gRPC clients are configured with.
    pub(super) endpoint: String,
    /// The endpoint of the Java and Go clients, which use TLS, if that needs another port.
    pub(super) tls_endpoint: Option<String>,
    pub(super) namesrv: String,
    pub(super) masters: Vec<String>,
}

impl Addresses {
    /// Returns the current addresses of `cluster`. Clients use the NameServer as their endpoint.
    pub(super) fn of(cluster: &Cluster) -> Self {
        let masters = if cluster.peers.is_empty() {
            cluster.nodes.iter().flatten().chain([&cluster.namesrv]).collect()
        } else {
            vec![cluster.node(wait_for_members(cluster))]
        };
        let masters = masters.iter().map(|master| master.broker.clone()).filter(|broker| !broker.is_empty()).collect();
        let namesrv = cluster.namesrv.namesrv.clone();
        Self { endpoint: namesrv.clone(), tls_endpoint: None, namesrv, masters }
    }

    /// Runs a `skylark admin` command and returns its output. Clusters without users ignore the credentials.
    pub(super) fn admin(&self, line: &str) -> String {
        let mut command = Command::new(binary());
        command.arg("admin").args(line.split(' ')).args(["-n", &self.namesrv]);
        command.env("ROCKETMQ_ACCESS_KEY", "admin").env("ROCKETMQ_SECRET_KEY", "12345678");
        let output = command.output().expect("run skylark");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("UTF-8 text")
    }
}

pub(super) fn builder() -> ClusterBuilder {
    Cluster::builder().settings(SETTINGS)
}

/// Waits until the NameServer lists the group's leader as the master, and the other running nodes as its replicas.
/// Returns the leader.
pub(super) fn wait_for_members(group: &Cluster) -> usize {
    let mut namesrv = connect(&group.namesrv.namesrv);
    wait_for("the Raft nodes to register", TIMEOUT, || {
        let leader = group.leader();
        let fields = [("topic", "TBW102"), ("acceptStandardJsonOnly", "true")];
        let response = namesrv.call(code::GET_ROUTEINFO_BY_TOPIC, &fields, b"").expect("route response");
        let route: Value = serde_json::from_slice(&response.body).ok()?;
        let members = route["brokerDatas"][0]["brokerAddrs"].as_object()?;
        let running = group.nodes.iter().flatten().count();
        (*members.get("0")? == group.node(leader).broker && members.len() == running).then_some(leader)
    })
}

pub(super) fn connect(address: &str) -> Connection {
    Connection::connect(address).unwrap_or_else(|error| panic!("cannot connect to {address}: {error}"))
}

/// The environment of one scenario for one client.
pub(super) struct Context<'a> {
    /// The name of the scenario's topic and of its consumer group.
    pub(super) name: String,
    pub(super) cluster: &'a Addresses,
    pub(super) driver: &'a Driver,
}

impl<'a> Context<'a> {
    pub(super) fn new(scenario: &str, cluster: &'a Addresses, driver: &'a Driver) -> Self {
        Self { name: format!("{scenario}-{}", driver.client.name()), cluster, driver }
    }

    /// Creates the topic with four queues on every master, and the group with default settings.
    pub(super) fn set_up(&self, message_type: &str) {
        self.create_topic(message_type, 4, &self.cluster.masters);
        self.create_group(&self.name, json!({}));
    }

    /// Like [`Self::set_up`], but creates the topic only on the last master.
    pub(super) fn set_up_on_one_master(&self, message_type: &str, queues: u32) {
        self.create_topic(message_type, queues, &self.cluster.masters[self.cluster.masters.len() - 1..]);
        self.create_group(&self.name, json!({}));
    }

    fn create_topic(&self, message_type: &str, queues: u32, masters: &[String]) {
        let queues = queues.to_string();
        let attributes = format!("+message.type={message_type}");
        let fields = [
            ("topic", self.name.as_str()),
            ("defaultTopic", "TBW102"),
            ("readQueueNums", &queues),
            ("writeQueueNums", &queues),
            ("perm", "6"),
            ("topicFilterType", "SINGLE_TAG"),
            ("order", "false"),
            ("attributes", &attributes),
        ];
        for master in masters {
            connect(master).call_ok(code::UPDATE_AND_CREATE_TOPIC, &fields);
        }
        self.wait_for_route(&self.name, masters.len());
    }

    /// Waits until the NameServer lists `masters` masters for `topic`.
    pub(super) fn wait_for_route(&self, topic: &str, masters: usize) {
        let mut namesrv = connect(&self.cluster.namesrv);
        wait_for("the topic's route", TIMEOUT, || {
            let fields = [("topic", topic), ("acceptStandardJsonOnly", "true")];
            let response = namesrv.call(code::GET_ROUTEINFO_BY_TOPIC, &fields, b"").expect("route response");
            let route: Value = serde_json::from_slice(&response.body).ok()?;
            (route["queueDatas"].as_array()?.len() == masters).then_some(())
        });
    }

    /// Creates or updates `group` on every master. `settings` has fields of RocketMQ's `SubscriptionGroupConfig`.
    pub(super) fn create_group(&self, group: &str, mut settings: Value) {
        settings["groupName"] = group.into();
        for master in &self.cluster.masters {
            let response =
                connect(master).call(UPDATE_AND_CREATE_SUBSCRIPTION_GROUP, &[], settings.to_string().as_bytes());
            let response = response.expect("create-group response");
            assert_eq!(response.code, 0, "{}", response.remark);
        }
    }

    /// Returns the records in the first `queues` queues of `topic`, from every master that has the topic.
    pub(super) fn stored(&self, topic: &str, queues: i32) -> Vec<Record> {
        let mut records = Vec::new();
        for master in &self.cluster.masters {
            let mut conn = connect(master).allow_missing_crc();
            let response = conn.call(GET_TOPIC_CONFIG, &[("topic", topic)], b"").expect("topic config response");
            if response.code == 0 {
                records.extend((0..queues).flat_map(|queue| conn.pull_all(topic, queue, 0)));
            }
        }
        records
    }

    /// Returns a message for the scenario's topic with `body` and further `fields`.
    pub(super) fn message(&self, body: &str, mut fields: Value) -> Value {
        fields["topic"] = self.name.as_str().into();
        fields["body"] = body.into();
        fields
    }

    fn endpoint(&self) -> &str {
        let uses_tls = matches!(self.driver.client, GrpcClient::Java | GrpcClient::Go);
        self.cluster.tls_endpoint.as_ref().filter(|_| uses_tls).unwrap_or(&self.cluster.endpoint)
    }

    /// Returns the arguments that open a client of `kind` for the scenario's topic and group, unless `overrides` names
    /// others. The kinds are `producer`, `simple`, `push`, `liteSimple` and `litePush`.
    pub(super) fn arguments(&self, kind: &str, overrides: &Value) -> Value {
        let mut arguments = json!({"kind": kind, "endpoint": self.endpoint(), "topics": [self.name], "tags": "*"});
        if kind != "producer" {
            arguments["group"] = self.name.as_str().into();
        }
        for (name, value) in overrides.as_object().into_iter().flatten() {
            arguments[name] = value.clone();
        }
        arguments
    }

    #[track_caller]
    pub(super) fn open(&self, kind: &str) -> Client<'a> {
        self.open_with(kind, &Value::Null)
    }

    #[track_caller]
    pub(super) fn open_with(&self, kind: &str, overrides: &Value) -> Client<'a> {
        self.driver.open(self.arguments(kind, overrides)).expect(kind)
    }
}
