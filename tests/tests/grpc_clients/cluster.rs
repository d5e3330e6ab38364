//! Starts the clusters that scenarios run against, and sets up their topics and consumer groups.
//!
//! Scenarios see only the addresses in [`Cluster`] and use only remoting requests that Apache RocketMQ also serves.

use std::process::Command;

use serde_json::{Value, json};
use skylark_tests::{Connection, RaftGroup, Record, Server, TempDir, binary, code, reserve_address, wait_for};

use super::driver::{Client, Driver, TIMEOUT};

const UPDATE_AND_CREATE_SUBSCRIPTION_GROUP: i32 = 200;
const GET_TOPIC_CONFIG: i32 = 351;
/// Shortens the wait for a transaction check from 30 s.
const SETTINGS: &str = "transactionCheckInterval=1000\n";
/// Also raises the election timeout, so that a busy host does not cause an election in the middle of a scenario.
const RAFT_SETTINGS: &str = "transactionCheckInterval=1000\nraftElectionTimeoutMs=3000\n";

/// The addresses of a running cluster.
pub(super) struct Cluster {
    /// The endpoint that gRPC clients are configured with.
    pub(super) endpoint: String,
    pub(super) namesrv: String,
    pub(super) masters: Vec<String>,
}

impl Cluster {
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

/// The processes of a Skylark cluster.
pub(super) enum Servers {
    OneBroker { server: Option<Server>, arguments: Vec<String>, dir: TempDir },
    TwoBrokers { namesrv: Server, brokers: Vec<Server>, _dir: TempDir },
    Raft(Box<RaftGroup>),
}

impl Servers {
    /// Starts `skylark up` with extra `settings`, on ports that stay free while it restarts.
    pub(super) fn one_broker(settings: &str) -> Self {
        let dir = TempDir::new();
        let mut arguments = node_arguments(&dir, "up", "store", settings);
        for flag in ["--namesrv", "--broker"] {
            arguments.extend([flag.to_owned(), reserve_address("127.0.0.1")]);
        }
        Self::OneBroker { server: Some(start(&dir, &arguments)), arguments, dir }
    }

    /// Starts a NameServer and two masters, each in its own process.
    pub(super) fn two_brokers() -> Self {
        let dir = TempDir::new();
        let store = dir.join("namesrv").display().to_string();
        let namesrv = Server::start_node(&dir, &["namesrv", "--listen", "127.0.0.1:0", "--dir", &store]);
        let brokers = ["broker-a", "broker-b"].map(|name| {
            let settings = format!("brokerName={name}\nnamesrvAddr={}\n", namesrv.namesrv);
            let mut arguments = node_arguments(&dir, "broker", name, &settings);
            arguments.extend(["--listen", "127.0.0.1:0"].map(str::to_owned));
            start(&dir, &arguments)
        });
        Self::TwoBrokers { namesrv, brokers: brokers.into(), _dir: dir }
    }

    /// Starts a NameServer and a Raft group of three brokers, and waits until all of them are registered.
    pub(super) fn raft_group() -> Self {
        let mut group = RaftGroup::new(3, 0);
        group.settings = RAFT_SETTINGS;
        for id in 0..3 {
            group.start(id, 0..3);
        }
        wait_for_members(&group);
        Self::Raft(Box::new(group))
    }

    /// Returns the cluster's current addresses. Clients use the NameServer as their endpoint.
    pub(super) fn cluster(&self) -> Cluster {
        let (namesrv, masters): (_, Vec<&Server>) = match self {
            Self::OneBroker { server, .. } => (server.as_ref().expect("running"), server.iter().collect()),
            Self::TwoBrokers { namesrv, brokers, .. } => (namesrv, brokers.iter().collect()),
            Self::Raft(group) => (&group.namesrv, group.nodes[group.leader()].iter().collect()),
        };
        let masters = masters.iter().map(|master| master.broker.clone()).collect();
        Cluster { endpoint: namesrv.namesrv.clone(), namesrv: namesrv.namesrv.clone(), masters }
    }

    /// Kills the master with SIGKILL. A single broker is restarted, and a Raft group elects another leader.
    pub(super) fn crash_master(&mut self) {
        match self {
            Self::OneBroker { server, arguments, dir } => {
                server.take().expect("running").kill();
                *server = Some(start(dir, arguments));
            }
            Self::TwoBrokers { .. } => panic!("this cluster has more than one master"),
            Self::Raft(group) => {
                let leader = group.leader();
                group.nodes[leader].take().expect("running").kill();
                wait_for_members(group);
            }
        }
    }

    /// Shuts down a Raft group's leader gracefully, and starts it again as a follower. It gets a new client port, so
    /// clients cannot recover by reconnecting to it.
    pub(super) fn restart_leader(&mut self) {
        let Self::Raft(group) = self else { panic!("this cluster has no leader") };
        let leader = group.leader();
        group.stop(leader);
        group.start(leader, 0..3);
        wait_for_members(group);
        group.wait_for_replication();
    }

    pub(super) fn assert_healthy(&mut self) {
        let servers: Vec<&mut Server> = match self {
            Self::OneBroker { server, .. } => server.iter_mut().collect(),
            Self::TwoBrokers { namesrv, brokers, .. } => brokers.iter_mut().chain([namesrv]).collect(),
            Self::Raft(group) => group.nodes.iter_mut().flatten().chain([&mut group.namesrv]).collect(),
        };
        servers.into_iter().for_each(Server::assert_healthy);
    }
}

/// Waits until the NameServer lists the group's leader as the master, and the other running nodes as its replicas.
fn wait_for_members(group: &RaftGroup) {
    let mut namesrv = connect(&group.namesrv.namesrv);
    wait_for("the Raft nodes to register", TIMEOUT, || {
        let leader = group.nodes[group.leader()].as_ref()?;
        let fields = [("topic", "TBW102"), ("acceptStandardJsonOnly", "true")];
        let response = namesrv.call(code::GET_ROUTEINFO_BY_TOPIC, &fields, b"").expect("route response");
        let route: Value = serde_json::from_slice(&response.body).ok()?;
        let members = route["brokerDatas"][0]["brokerAddrs"].as_object()?;
        (*members.get("0")? == leader.broker && members.len() == group.nodes.iter().flatten().count()).then_some(())
    });
}

/// Writes the configuration file of the node `name`, and returns the arguments that run `command` with it.
fn node_arguments(dir: &TempDir, command: &str, name: &str, settings: &str) -> Vec<String> {
    let file = dir.join(&format!("{name}.conf")).display().to_string();
    std::fs::write(&file, format!("{SETTINGS}{settings}")).expect("write the config file");
    [command, "--config", &file, "--dir", &dir.join(name).display().to_string()].map(str::to_owned).into()
}

fn start(dir: &TempDir, arguments: &[String]) -> Server {
    Server::run(dir, Command::new(binary()).args(arguments).arg("--json"))
}

pub(super) fn connect(address: &str) -> Connection {
    Connection::connect(address).unwrap_or_else(|error| panic!("cannot connect to {address}: {error}"))
}

/// The environment of one scenario for one client.
pub(super) struct Context<'a> {
    /// The name of the scenario's topic and of its consumer group.
    pub(super) name: String,
    pub(super) cluster: &'a Cluster,
    pub(super) driver: &'a Driver,
}

impl<'a> Context<'a> {
    pub(super) fn new(scenario: &str, cluster: &'a Cluster, driver: &'a Driver) -> Self {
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
        let (queues, attributes) = (queues.to_string(), format!("+message.type={message_type}"));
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

    /// Returns the arguments that open a client of `kind` for the scenario's topic and group, unless `overrides` names
    /// others. The kinds are `producer`, `simple`, `push`, `liteSimple` and `litePush`.
    pub(super) fn arguments(&self, kind: &str, overrides: &Value) -> Value {
        let mut arguments =
            json!({"kind": kind, "endpoint": self.cluster.endpoint, "topics": [self.name], "tags": "*"});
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
