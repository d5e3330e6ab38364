//! Tests `skylark migrate` between two Skylark clusters.

use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use skylark_tests::{Cluster, Connection, Options, Server, TempDir, binary, wait_for, write_certificates};

pub const TIMEOUT: Duration = Duration::from_mins(1);
const CONSUMER_SEND_MSG_BACK: i32 = 36;
const END_TRANSACTION: i32 = 37;
const START_QUEUE: i32 = 190_042;

/// The NameServer addresses of both clusters.
pub struct Migration<'a> {
    pub from: &'a str,
    pub to: &'a str,
}

impl Migration<'_> {
    #[track_caller]
    pub fn at_source(&self, line: &str) -> String {
        stdout(&format!("{line} -n {}", self.from))
    }

    #[track_caller]
    pub fn at_destination(&self, line: &str) -> String {
        stdout(&format!("{line} -n {}", self.to))
    }

    fn line(&self, flags: &str) -> String {
        format!("migrate --json --from {} -n {} {flags}", self.from, self.to)
    }

    #[track_caller]
    pub fn run(&self, flags: &str) -> Value {
        serde_json::from_str(&stdout(&self.line(flags))).expect("JSON")
    }

    /// Checks that the command fails with exactly these errors, and returns its report.
    #[track_caller]
    pub fn assert_refused(&self, flags: &str, errors: &[&str]) -> Value {
        let output = skylark(&self.line(flags)).output().expect("run skylark");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert!(report["complete"] == false && report["errors"][errors.len()].is_null(), "{report}");
        assert!(errors.iter().all(|error| report["errors"].to_string().contains(error)), "{report}");
        report
    }
}

#[test]
fn cutover_translates_offsets_and_a_rerun_neither_rewinds_nor_skips() {
    let clusters = [(); 2].map(|()| Cluster::builder().start());
    let [old, new] = clusters.each_ref().map(|cluster| start_brokers(cluster, ["a", "b"]));
    let migration = Migration { from: &clusters[0].namesrv.namesrv, to: &clusters[1].namesrv.namesrv };
    // A recreated topic continues at its old offsets.
    migration.at_source("topic create orders --queues 2");
    send(&old[1].broker, "orders", 1, "", 10);
    migration.at_source("topic delete orders --yes");
    migration.at_source("topic create orders --queues 2 --type FIFO");
    migration.at_source("admin updateSubGroup -c DefaultCluster -g billing -r 3");
    send(&old[0].broker, "orders", 1, "", 5);
    send(&old[1].broker, "orders", 1, "", 200);
    old[1].connect().commit("billing", "orders", 1, 160);
    migration.at_source("topic update orders --write-queues 1");

    assert_eq!(migration.run("--dry-run")["topics"][0]["source"], 205);
    assert!(!new[0].connect().topics().to_string().contains("orders"));
    assert_eq!(migration.run("")["copied"], 205);
    let offset = || new[1].connect().group_offset("billing", "orders", 1);
    assert_eq!(offset(), None);
    send(&old[0].broker, "orders", 0, "", 3);
    let report = migration.run("--cutover");
    assert_eq!((&report["copied"], &report["topics"][0]["destination"]), (&json!(3), &json!(208)));
    let lags = json!([{ "group": "billing", "topic": "orders", "sourceLag": 58, "lag": 58, "repeated": 0 }]);
    assert_eq!((&report["offsets"], offset()), (&lags, Some(160)));
    assert_eq!(bodies(&old[1].broker, "orders", 1), bodies(&new[1].broker, "orders", 1));
    let topic = new[0].connect().call_ok(351, &[("topic", "orders")]).body;
    let topic: Value = serde_json::from_slice(&topic).expect("JSON");
    assert_eq!((&topic["writeQueueNums"], &topic["attributes"]["message.type"]), (&json!(1), &json!("FIFO")));
    assert!(topic["attributes"]["replaced.brokers"].as_str().is_some_and(|list| list.contains("b@")), "{topic}");
    assert!(migration.at_destination("admin getConsumerConfig -g billing -o json").contains("\"retryMaxTimes\":3"));
    assert!(!migration.at_destination("status").contains("migrate-"));

    new[1].connect().commit("billing", "orders", 1, 170);
    send(&new[1].broker, "orders", 1, "", 100);
    send(&new[0].broker, "orders", 0, "", 1);
    send(&old[0].broker, "orders", 0, "", 2);
    old[0].connect().commit("billing", "orders", 0, 5);
    migration.assert_refused("--cutover --dry-run", &["would receive 2 consumed messages of orders again"]);
    let report = migration.run("--cutover --allow existing");
    assert_eq!((&report["copied"], &report["offsets"][0]["repeated"]), (&json!(2), &json!(2)));
    assert_eq!((offset(), new[0].connect().group_offset("billing", "orders", 0)), (Some(170), Some(3)));

    let [_a, b] = old;
    assert!(b.stop().success());
    migration.assert_refused("--cutover", &["broker b is down"]);
}

#[test]
fn merged_queues_need_consent_or_an_empty_backlog() {
    with_servers(|migration, old, new| {
        old.create_topic("orders", 2);
        new.create_topic("orders", 1);
        for queue in [0, 1] {
            send(&old.broker, "orders", queue, "", 100);
            old.connect().commit("billing", "orders", queue, 90);
            assert_eq!(migration.run("")["topics"][0]["sameLayout"], false);
        }
        let place = |queue: i32, offset: i64| json!({ "broker": "broker-a", "queue": queue, "offset": offset });
        assert_eq!(
            migration.run("")["mapping"],
            json!([{ "topic": "orders", "from": place(1, 0), "to": place(0, 100), "count": 100 }])
        );
        migration.assert_refused("--cutover", &["--allow reorder"]);
        assert_eq!(migration.run("--cutover --allow reorder")["offsets"][0]["repeated"], 90);
        assert_eq!(new.connect().group_offset("billing", "orders", 0), Some(90));
        for queue in [0, 1] {
            old.connect().commit("billing", "orders", queue, 100);
        }
        assert_eq!(migration.run("--cutover")["offsets"][0]["lag"], 0);
    });
}

#[test]
fn failed_checks_and_missing_copies_fail_the_command() {
    with_servers(|migration, old, new| {
        for server in [old, new] {
            server.create_topic("orders", 1);
            send(&server.broker, "orders", 0, "", 100);
        }
        let alias = old.namesrv.replace("127.0.0.1", "localhost");
        Migration { from: &alias, to: &old.namesrv }.assert_refused("", &["is in both clusters"]);
        migration.assert_refused("--topic order", &["no application topic order"]);
        migration.at_source("topic create jobs --type FIFO");
        migration.at_destination("topic create jobs --type DELAY");
        migration.at_destination("admin updateBrokerConfig -c DefaultCluster -k maxMessageSize -v 65536");
        let errors = ["broker gone is not registered", "message.type", "--allow existing", "--allow size"];
        migration.assert_refused("--expect gone", &errors);
        assert_eq!(new.connect().max_offset("orders", 0), 100);

        old.connect().send("orders", 0, "", &vec![1; 100_000]).expect("a response").expect("stored");
        send(&old.broker, "orders", 0, "", 100);
        for _ in 0..2 {
            let report = migration.assert_refused(
                "-t orders --cutover --allow existing,size",
                &["lacks 1 message of topic orders, in queue 0 on broker-a"],
            );
            assert_eq!(report["topics"][0]["destination"], 200);
        }
        migration.assert_refused("-t orders --dry-run --allow size", &["lacks 1 message of topic orders"]);
    });
}

#[test]
fn cutover_fails_while_a_producer_runs() {
    with_servers(|migration, old, _| {
        old.create_topic("orders", 1);
        std::thread::scope(|scope| {
            let cutover = scope.spawn(|| migration.assert_refused("--cutover", &["stop its producers"]));
            let mut conn = old.connect();
            while !cutover.is_finished() {
                conn.send("orders", 0, "", b"late").expect("a response").expect("stored");
            }
        });
    });
}

#[test]
fn a_dry_run_compares_the_settings() {
    let clusters = [(); 2].map(|()| Cluster::builder().start());
    let _old = start_brokers_with(&clusters[0], ["a", "b"], "messageDelayLevel=1s 5s 10m\nfileReservedTime=168\n");
    let _new = start_brokers(&clusters[1], ["a", "b"]);
    let migration = Migration { from: &clusters[0].namesrv.namesrv, to: &clusters[1].namesrv.namesrv };
    migration.at_source("topic create orders");
    migration.at_source("produce orders same --level 2");
    assert!(migration.run("--dry-run")["warnings"].to_string().contains("the source has 1s 5s 10m"));
    migration.at_source("produce orders different --level 3");
    migration.assert_refused("--dry-run", &["the source has 1s 5s 10m", "--allow delay-levels"]);
    assert!(
        migration.run("--allow delay-levels")["warnings"]
            .to_string()
            .contains("fileReservedTime=default, but the source has 168")
    );
}

#[test]
fn the_consumers_behind_a_proxy_are_unknown() {
    with_servers(|migration, old, _| {
        old.create_topic("orders", 1);
        old.create_topic("DefaultHeartBeatSyncerTopic", 1);
        let consumer = json!({
         "groupName": "CID_DefaultHeartBeatSyncerTopic", "consumeType": "CONSUME_PASSIVELY", "messageModel": "BROADCASTING",
         "subscriptionDataSet": [{ "topic": "DefaultHeartBeatSyncerTopic", "subString": "*" }],
        });
        let mut proxy = old.connect();
        let heartbeat = json!({ "clientID": "proxy", "consumerDataSet": [consumer] });
        assert_eq!(proxy.call(34, &[], heartbeat.to_string().as_bytes()).expect("a response").code, 0);
        let report = migration.assert_refused("--cutover", &["a proxy is connected"]);
        assert!(!report.to_string().contains("Syncer"), "{report}");
    });
}

/// The first offset of each queue. They are on the first, second and a later page, and in a later file.
const STARTS: [i64; 5] = [1, 20, 512, 70_000, 9_000_000_000];

/// Starts the queues of the topics `idle` and `busy` at [`STARTS`], and sends 600 messages to each queue of `busy`.
fn start_queues(server: &Server) {
    for (topic, count) in [("idle", 0), ("busy", 600)] {
        server.connect().create_topic(topic, 5);
        for (queue, start) in (0..).zip(STARTS) {
            for offset in [start, start + 7] {
                server.connect().call_ok(
                    START_QUEUE,
                    &[("topic", topic), ("queueId", &queue.to_string()), ("offset", &offset.to_string())],
                );
            }
            send(&server.broker, topic, queue, "", count);
        }
    }
}

#[track_caller]
fn assert_starts(server: &Server) {
    let mut conn = server.connect();
    for (queue, start) in (0..).zip(STARTS) {
        wait_for("the messages", TIMEOUT, || (conn.max_offset("busy", queue) == start + 600).then_some(()));
        assert_eq!(
            [conn.min_offset("idle", queue), conn.max_offset("idle", queue), conn.min_offset("busy", queue)],
            [start; 3]
        );
        assert_eq!(bodies(&server.broker, "busy", queue).len(), 600);
    }
}

#[test]
fn the_start_of_a_queue_survives_a_kill_a_rebuild_and_a_restore() {
    let dir = TempDir::new();
    let start = || Server::start(&dir, &Options::default());
    let store = dir.join("store");
    let restart_twice = || {
        let mut rebuilds = Vec::new();
        for _ in 0..2 {
            let server = start();
            assert_starts(&server);
            rebuilds.push(server.stderr().matches("rebuilt").count());
            assert!(server.stop().success());
            stdout(&format!("store verify --dir {}", store.display()));
        }
        assert_eq!(rebuilds[0], rebuilds[1], "the second start trusts the queue files");
    };
    let server = start();
    start_queues(&server);
    assert_starts(&server);
    server.kill();
    restart_twice();
    std::fs::remove_dir_all(store.join("consumequeue/busy")).expect("remove the queues");
    restart_twice();
    stdout(&format!("store export --dir {0} {0}.skylark", store.display()));
    std::fs::remove_dir_all(&store).expect("remove the store");
    stdout(&format!("store import --dir {0} {0}.skylark", store.display()));
    restart_twice();
}

#[test]
fn a_raft_group_keeps_the_migrated_offsets_through_a_failover() {
    let dir = TempDir::new();
    let mut group = Cluster::raft(3);
    let old = Server::start(&dir, &Options::default());
    let leader = group.leader();
    start_queues(&old);
    Migration { from: &old.namesrv, to: &group.namesrv.namesrv }.run("--cutover");
    group.kill(leader);
    group.start(leader);
    group.wait_for_replication();
    (0..3).for_each(|id| assert_starts(group.node(id)));
}

#[test]
fn pending_messages_move_once_unless_they_may_stay() {
    with_servers(|migration, old, new| {
        old.create_topic("orders", 1);
        migration.at_source("group create billing");
        migration.at_source("group create alerts");
        send(&old.broker, "orders", 0, "", 1);
        let pending = leave_pending_messages(&old.broker);
        old.connect().commit("alerts", "%DLQ%billing", 0, 1);
        assert_eq!(migration.run("--dry-run")["pending"], pending);
        for (allow, moved) in
            [("delayed,transactions,retries,dead-letters", 0), ("delayed", 4), ("size", 2), ("size", 0)]
        {
            let report = migration.run(&format!("--cutover --allow {allow}"));
            assert_eq!((&report["pending"], &report["moved"]), (&pending, &json!(moved)), "{allow}");
        }
        migration.assert_refused("--dry-run --name other", &["already has messages", "has moved pending messages"]);
        let back = Migration { from: migration.to, to: migration.from };
        assert_eq!(back.run("--dry-run --allow existing")["pending"], pending);
        assert_eq!(new.connect().group_offset("alerts", "%DLQ%billing", 0), Some(1));
    });
}

#[test]
fn a_moved_transaction_that_commits_at_the_source_is_copied() {
    with_servers(|migration, old, new| {
        old.create_topic("orders", 1);
        send(&old.broker, "orders", 0, "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}checkout\u{2}", 1);
        assert_eq!(migration.run("--cutover")["moved"], 1);
        let position = old.connect().pull_all("RMQ_SYS_TRANS_HALF_TOPIC", 0, 0)[0].position.to_string();
        let fields = [
            ("producerGroup", "checkout"),
            ("tranStateTableOffset", "0"),
            ("commitLogOffset", &position),
            ("commitOrRollback", "8"),
            ("fromTransactionCheck", "false"),
        ];
        old.connect().call_ok(END_TRANSACTION, &fields);
        migration.run("--cutover");
        assert_eq!(new.connect().max_offset("orders", 0), 1);
    });
}

#[test]
fn a_repeated_cutover_skips_the_deliveries_of_moved_messages() {
    with_servers(|migration, old, new| {
        old.create_topic("orders", 1);
        for number in 1..=40 {
            send(&old.broker, "orders", 0, &format!("TIMER_DELAY_MS\u{1}{}\u{2}", number * 75), 1);
        }
        migration.run("--cutover");
        wait_for("the deliveries", TIMEOUT, || {
            [old, new].iter().all(|it| it.connect().max_offset("orders", 0) >= 40).then_some(())
        });
        send(&old.broker, "orders", 0, "", 1);
        let report = migration.run("--cutover");
        assert_eq!((&report["topics"][0]["destination"], new.connect().max_offset("orders", 0)), (&json!(41), 41));
    });
}

/// Leaves each kind of pending message on a broker that has the group `billing` and a message in `orders`.
fn leave_pending_messages(broker: &str) -> Value {
    for properties in ["DELAY\u{1}18", "TIMER_DELAY_SEC\u{1}86400", "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}checkout"] {
        send(broker, "orders", 0, &format!("{properties}\u{2}UNIQ_KEY\u{1}{}\u{2}", properties.len()), 1);
    }
    send(broker, "%RETRY%billing", 0, "", 1);
    let mut conn = Connection::connect(broker).expect("connect").allow_missing_crc();
    let position = conn.pull_all("orders", 0, 0)[0].position.to_string();
    for level in ["18", "-1"] {
        let fields = [("offset", &*position), ("group", "billing"), ("delayLevel", level), ("originTopic", "orders")];
        conn.call_ok(CONSUMER_SEND_MSG_BACK, &fields);
    }
    json!({
        "delayed": { "orders": 2 }, "transactions": { "orders": 1 },
        "retries": { "billing": 2 }, "dead-letters": { "billing": 1 },
    })
}

#[test]
fn lite_topics_and_their_offsets_survive_two_migrations() {
    with_servers(|migration, old, new| {
        migration.at_source("topic create inbox --type LITE");
        migration.at_source("group create workers --attribute lite.bind.topic=inbox");
        let consumed = [("ann", 2), ("bob", 5)];
        for (name, offset) in consumed {
            send(&old.broker, "inbox", 0, &format!("__LITE_TOPIC\u{1}{name}\u{2}"), 5);
            old.connect().commit("workers", &format!("%LMQ%$inbox${name}"), 0, offset);
        }
        let predicted = migration.run("--cutover --dry-run --name first");
        assert_eq!(migration.run("--cutover --name first")["offsets"], predicted["offsets"]);
        migration.assert_refused("", &["--name first"]);

        let cluster = Cluster::builder().start();
        let [home, _other] = start_brokers(&cluster, ["x", "y"]);
        let second = Migration { from: &new.namesrv, to: &cluster.namesrv.namesrv };
        second.assert_refused("--name first", &["pass another --name"]);
        assert_eq!(second.run("--cutover")["offsets"][0]["lag"], 3);
        for (name, offset) in consumed {
            let queue = format!("%LMQ%$inbox${name}");
            let mut conn = home.connect();
            assert_eq!((conn.group_offset("workers", &queue, 0), conn.max_offset(&queue, 0)), (Some(offset), 5));
        }
    });
}

#[test]
fn an_edge_continues_at_a_migrated_center_without_repeats() {
    with_servers(|migration, old, new| {
        let dir = TempDir::new();
        let exchange = |center: &Server, count: u32| {
            let flags =
                format!("--bridge-name shop --bridge-to tcp://{} --bridge-out up --bridge-in down", center.namesrv);
            let edge = Server::start(&dir, &Options::default().with(&flags.split(' ').collect::<Vec<_>>()));
            let copies = [("up", &edge, center), ("down", center, &edge)].map(|(topic, from, to)| {
                edge.create_topic(topic, 1);
                send(&from.broker, topic, 0, "", count);
                let last = (count - 1).to_be_bytes().to_vec();
                wait_for(topic, TIMEOUT, || Some(bodies(&to.broker, topic, 0)).filter(|all| all.contains(&last))).len()
            });
            assert!(edge.stop().success());
            copies
        };
        old.create_topic("up", 1);
        old.create_topic("down", 1);
        assert_eq!(exchange(old, 3), [3, 3]);
        migration.run("--cutover");
        assert_eq!(exchange(new, 5), [8, 8]);
    });
}

#[test]
fn a_killed_run_continues_with_more_topics_than_one_bridge_takes() {
    with_servers(|migration, old, new| {
        let topics: Vec<_> = (0..130).map(|number| format!("t{number:03}")).collect();
        let mut conn = old.connect();
        for topic in &topics {
            conn.start_create_topic(topic, 1).expect("create the topic");
        }
        assert!(topics.iter().all(|_| conn.read_response().expect("a response").code == 0));
        for topic in &topics {
            send(&old.broker, topic, 0, "", 2);
        }
        new.create_topic("t000", 1);
        let mut child = skylark(&migration.line("")).stderr(Stdio::null()).spawn().expect("run skylark");
        wait_for("the first copy", TIMEOUT, || (new.connect().max_offset("t000", 0) > 0).then_some(()));
        child.kill().and_then(|()| child.wait()).expect("kill the command");
        migration.run("--cutover");
        assert!(topics.iter().all(|topic| new.connect().max_offset(topic, 0) == 2));
    });
}

#[test]
fn each_cluster_has_its_own_users_and_certificates() {
    let dirs = [TempDir::new(), TempDir::new()];
    let [(old, old_flags), (new, new_flags)] = [0, 1].map(|id| {
        let dir = &dirs[id];
        let root = dirs[id].path().display();
        write_certificates(dir, vec!["127.0.0.1".into()]);
        let user = json!({ "username": format!("admin{id}"), "password": format!("password{id}") });
        let settings = format!(
            "authenticationEnabled=true\nauthorizationEnabled=true\ninitAuthenticationUser={user}\n\
             tls.server.mode=enforcing\ntls.server.certPath={root}/server.pem\ntls.server.keyPath={root}/server.key\n"
        );
        std::fs::write(dir.join("broker.conf"), settings).expect("write the settings");
        let server = Server::start(dir, &Options::default().with(&["--config", &format!("{root}/broker.conf")]));
        (server, format!(" --access-key admin{id} --secret-key password{id} --tls --tls-ca {root}/ca.pem"))
    });
    let migration = Migration { from: &old.namesrv, to: &new.namesrv };
    migration.at_source(&format!("topic create orders {old_flags}"));
    migration.at_source(&format!("produce orders first {old_flags}"));
    migration.assert_refused(&new_flags, &["cannot read the source"]);
    assert_eq!(migration.run(&format!("--cutover {new_flags} {}", old_flags.replace(" --", " --from-")))["copied"], 1);
}

pub fn with_servers(test: impl FnOnce(&Migration<'_>, &Server, &Server)) {
    let dirs = [TempDir::new(), TempDir::new()];
    let [old, new] = dirs.each_ref().map(|dir| Server::start(dir, &Options::default()));
    test(&Migration { from: &old.namesrv, to: &new.namesrv }, &old, &new);
}

/// Starts two masters, and waits until they are registered.
pub fn start_brokers(cluster: &Cluster, names: [&str; 2]) -> [Server; 2] {
    start_brokers_with(cluster, names, "")
}

pub fn start_brokers_with(cluster: &Cluster, names: [&str; 2], settings: &str) -> [Server; 2] {
    names.map(|name| {
        let broker = cluster.start_broker(name, settings);
        let mut namesrv = Connection::connect(&cluster.namesrv.namesrv).expect("connect");
        wait_for("the registration", TIMEOUT, || namesrv.has_route(name).then_some(()));
        broker
    })
}

#[track_caller]
pub fn send(broker: &str, topic: &str, queue: i32, properties: &str, count: u32) {
    let mut conn = Connection::connect(broker).expect("connect");
    for number in 0..count {
        conn.start_send_with(topic, queue, properties, &number.to_be_bytes()).expect("send");
        let response = conn.read_response().expect("a response");
        assert_eq!(response.code, 0, "{}", response.remark);
    }
}

pub fn bodies(broker: &str, topic: &str, queue: i32) -> Vec<Vec<u8>> {
    let mut conn = Connection::connect(broker).expect("connect").allow_missing_crc();
    let first = conn.min_offset(topic, queue);
    conn.pull_all(topic, queue, first).into_iter().map(|record| record.body).collect()
}

fn skylark(line: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(line.split_whitespace());
    command
}

#[track_caller]
fn stdout(line: &str) -> String {
    let output = skylark(line).output().expect("run skylark");
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}
