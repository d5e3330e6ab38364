//! Tests that the catalog gives all servers the same users, topics, groups and settings (CAT-1 to CAT-4).

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use skylark_tests::{Cluster, Options, Server, TempDir, binary, reserve_address, wait_for};

use crate::cli_status::{Outcome, run, wait_for_status};
use crate::front_door::USERS;

const TIMEOUT: Duration = Duration::from_mins(1);
/// These credentials do not depend on any user.
pub const INNER: &str = "--access-key inner --secret-key inner-secret";

/// Runs commands against one NameServer.
pub struct Operator(pub String, pub &'static str);

impl Operator {
    pub fn try_run(&self, line: &str) -> Outcome {
        run(&self.0, format!("{line} {}", self.1).trim_end())
    }

    pub fn run(&self, line: &str) -> Outcome {
        let outcome = self.try_run(line);
        assert_eq!(outcome.code, 0, "{line}: {outcome:?}");
        outcome
    }

    /// Waits until exactly `count` servers run, and all have the catalog and nothing to report.
    pub fn settled(&self, count: usize) -> Value {
        wait_for("all servers to have the catalog", TIMEOUT, || {
            let shown = Some(self.try_run("catalog show --json")).filter(|outcome| outcome.code == 0)?.json();
            let servers = shown["servers"].as_array()?;
            let is_current =
                |it: &Value| it["problem"].is_null() && it["pending"] == 0 && it["version"] == shown["version"];
            (servers.len() == count && servers.iter().all(is_current)).then(|| shown.clone())
        })
    }

    /// Waits until the cluster has adopted a catalog, and makes `owner` its owner.
    pub fn own(&self, owner: &str) {
        let is_owned = || Some(self.try_run(&format!("catalog move {owner}"))).filter(|outcome| outcome.code == 0);
        wait_for("the catalog", TIMEOUT, is_owned);
    }

    fn read(&self, command: &str, broker: &Server) -> String {
        self.run(&format!("{command} -b {}", broker.broker)).stdout
    }
}

/// Returns whether the server at `address` accepts a password. It checks permissions only after the signature.
pub fn signs_in(address: &str, user: &str, password: &str) -> bool {
    let outcome =
        run(address, &format!("admin getUser -u {user} -b {address} --access-key {user} --secret-key {password}"));
    assert!(!outcome.stderr.contains("no response"), "{outcome:?}");
    outcome.code == 0 || outcome.stderr.contains("has no permission")
}

/// Starts two masters with users, and a catalog that `broker-0` owns.
pub fn two_brokers() -> (Cluster, Operator) {
    let cluster = Cluster::builder().masters(2).shared_settings(USERS).start();
    let operator = Operator(cluster.namesrv.namesrv.clone(), INNER);
    wait_for_status(&operator.0, &format!("--expect broker-0,broker-1 {INNER}"), 0, &[]);
    operator.own("broker-0");
    operator.run("user create app --password first");
    (cluster, operator)
}

#[test]
fn old_cluster_adopts_a_catalog_without_widening_rights() {
    let dir = TempDir::new();
    crate::stores::unpack("two-brokers-a8bb29c.tgz", &dir);
    let settings = |name: &str| fs::read_to_string(dir.join(&format!("{name}.conf"))).expect("read the settings");
    let namesrv = Server::start_role(&dir, "namesrv", "ns", &settings("ns"));
    let operator = Operator(namesrv.namesrv.clone(), "--access-key admin --secret-key SECRET1");
    let start =
        |name, settings| Server::start_role(&dir, "broker", name, &format!("{settings}\nnamesrvAddr={}", operator.0));
    let a = start("a", settings("a"));
    let b = start("b", settings("b"));
    let overrides = wait_for("the adoption", TIMEOUT, || {
        Some(operator.settled(3)["overrides"].to_string()).filter(|it| it.contains("early") && it.contains("orders"))
    });
    assert!(!overrides.contains("alice"), "{overrides}");
    assert!(operator.try_run("status").stdout.contains("message.dedup"), "the topic still differs");
    assert_eq!(operator.run("consume orders -g billing --count 800").stdout.lines().count(), 800);

    let c = start("c", settings("ns") + "\nbrokerName=broker-c");
    operator.settled(4);
    let accepted =
        |user, password| [&namesrv.namesrv, &a.broker, &b.broker, &c.broker].map(|at| signs_in(at, user, password));
    assert_eq!(accepted("alice", "SECRET3"), [true; 4]);
    assert_eq!(accepted("early", "SECRET2"), [true, false, true, false]);
    assert!(operator.read("group describe billing", &c).contains("retention.hold"));
    operator.run("catalog unify user early --from broker-b");
    assert_eq!(accepted("early", "SECRET2"), [true; 4]);
}

#[test]
fn broker_that_was_down_and_a_new_slave_catch_up() {
    let (mut cluster, operator) = two_brokers();
    for line in ["topic create orders --queues 2", "topic create old", "group create billing", "group create gone"] {
        operator.run(line);
    }
    operator.run("produce old 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16");
    operator.settled(3);
    cluster.stop(1);
    for line in [
        "user update app --password second --type super",
        "user delete admin --yes",
        "topic update orders --retention 12h",
        "topic delete old --yes",
        "group update billing --attribute retention.hold=orders",
        "group delete gone --yes",
        "admin updateBrokerConfig -k fileReservedTime -v 720",
    ] {
        assert!(operator.run(line).stderr.contains("broker-1 is unavailable"), "{line}");
    }

    let port = reserve_address("127.0.0.1").replace("127.0.0.1:", "");
    let master = cluster.start_broker("n1", &format!("brokerName=broker-1\nhaSlaves=127.0.0.1\nhaListenPort={port}"));
    let slave = cluster.start_broker("slave", "brokerName=broker-1\nbrokerRole=SLAVE\nbrokerId=1");
    cluster.kill(0);
    cluster.start(0);
    assert_eq!(operator.settled(4)["overrides"], json!([]));
    for broker in [cluster.node(0), &master, &slave] {
        assert!(signs_in(&broker.broker, "app", "second") && !signs_in(&broker.broker, "admin", "admin-secret"));
        assert!(operator.read("admin getBrokerConfig", broker).contains("720"));
    }
    assert!(operator.read("topic describe orders", &master).contains("reserve.time=12"));
    assert!(operator.read("group describe billing", &master).contains("retention.hold=orders"));
    assert_eq!(["topic describe old", "group describe gone"].map(|line| operator.try_run(line).code), [1, 1]);
}

#[test]
fn empty_namesrv_learns_the_users_and_the_broker_that_is_down() {
    let (mut cluster, operator) = two_brokers();
    operator.run("topic create pinned --broker broker-0");
    operator.settled(3);
    cluster.kill(0);
    fs::remove_dir_all(cluster.dir.join("namesrv/config")).expect("empty the NameServer's directory");
    cluster.kill_and_restart_namesrv();
    operator.settled(2);
    assert!(signs_in(&operator.0, "app", "first"));
    assert_eq!(operator.try_run("produce pinned x").code, 1, "the topic must not be created on broker-1");
    let status = operator.try_run("status");
    assert!(status.code == 3 && status.stdout.contains("broker-0, which owns the catalog"), "{status:?}");
}

#[test]
fn empty_namesrv_asks_unknown_users_to_retry() {
    let (cluster, operator) = two_brokers();
    operator.run("user update app --type super");
    // No broker knows this NameServer. The long scan interval keeps it waiting for one.
    let empty =
        Server::start_role(&cluster.dir, "namesrv", "empty", &format!("{USERS}\nscanNotActiveBrokerInterval=60000"));
    let status = |namesrv: &str, credentials| {
        let mut curl = Command::new("curl");
        curl.args(["--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "-u", credentials, "-d", "x"]);
        Outcome::from(curl.arg(format!("http://{namesrv}/topics/orders")).output().expect("run curl")).stdout
    };
    assert_eq!([status(&empty.namesrv, "app:first"), status(&operator.0, "unknown:first")], ["503", "401"]);
    for namesrvs in [[&*empty.namesrv, &operator.0], [&operator.0, &empty.namesrv]] {
        let app = Operator(namesrvs.join(";"), "--access-key app --secret-key first");
        app.run("produce orders x");
        app.run("admin topicRoute -t orders");
    }
}

#[test]
fn without_the_owner_only_lockouts_and_automatic_creation_work() {
    let (mut cluster, operator) = two_brokers();
    operator.run("group create old");
    cluster.kill(0);
    operator.settled(2);
    for line in ["user update app --password second", "group update old --retry-max-times 3"] {
        let refused = operator.try_run(line);
        assert!(refused.code == 1 && refused.stderr.contains("skylark catalog move"), "{refused:?}");
    }
    operator.run("produce fresh x");
    for line in ["topic create partial", "group create partial"] {
        assert!(operator.run(line).stderr.contains("skipped broker-0"));
    }
    operator.run("user delete app --yes");
    cluster.kill(1);
    cluster.start(1);
    assert!(!signs_in(&cluster.node(1).broker, "app", "first"));
    cluster.start(0);
    assert_eq!(operator.settled(3)["overrides"], json!([]));
    assert!(!signs_in(&cluster.node(0).broker, "app", "first"));
}

#[test]
fn servers_that_missed_a_lockout_learn_it_without_the_owner() {
    let (mut cluster, operator) = two_brokers();
    let late = cluster.start_broker("late", "");
    operator.settled(4);
    assert!(signs_in(&late.broker, "app", "first") && late.stop().success());
    cluster.kill(0);
    operator.settled(2);
    operator.run("user update app --status disable");
    // The catalog's row still has the enabled user.
    fs::remove_dir_all(cluster.dir.join("namesrv")).expect("remove the NameServer's data");
    cluster.kill_and_restart_namesrv();
    let wait_for_lockout = |server: &str| {
        let line = format!("admin getUser -u app -b {server} --access-key app --secret-key first");
        wait_for("the lockout", TIMEOUT, || run(server, &line).stderr.contains("is disabled").then_some(()));
    };
    wait_for_lockout(&operator.0);
    cluster.kill(1);
    let late = cluster.start_broker("late", "");
    wait_for_lockout(&late.broker);
    cluster.start(0);
    wait_for_lockout(&cluster.node(0).broker);
    cluster.start(1);
    assert_eq!(operator.settled(4)["overrides"], json!([]));
    operator.run("user update app --status enable");
    operator.settled(4);
    assert!(signs_in(&late.broker, "app", "first") && signs_in(&operator.0, "app", "first"));
}

#[test]
fn restored_owner_undoes_nothing_and_yields_to_its_successor() {
    let (mut cluster, operator) = two_brokers();
    operator.run("user create leaver --password leaver-secret");
    cluster.stop(0);
    let store = cluster.store(0);
    let archive = cluster.dir.join("backup.skylark");
    let transfer = |action| {
        let output = Command::new(binary()).args(["store", action]).arg(&archive).arg("--dir").arg(&store).output();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
    };
    transfer("export");
    let content = String::from_utf8_lossy(&fs::read(&archive).expect("read the archive")).into_owned();
    assert!(content.contains("catalog.json") && !content.contains("leaver-secret"));
    let users = fs::read(store.join("config/users.json")).expect("read the users");

    operator.run("catalog move broker-1");
    operator.run("user delete leaver --yes");
    operator.run("user update app --password second");
    fs::remove_dir_all(&store).expect("remove the store");
    transfer("import");
    fs::write(store.join("config/users.json"), users).expect("restore the users");
    cluster.settings += "takeOver=true\n";
    cluster.start(0);
    let shown = operator.settled(3);
    assert_eq!((&shown["owner"], &shown["overrides"]), (&json!("broker-1"), &json!([])));
    for address in [&operator.0, &cluster.node(0).broker, &cluster.node(1).broker] {
        assert!(signs_in(address, "app", "second") && !signs_in(address, "leaver", "leaver-secret"));
    }
}

#[test]
fn change_on_one_broker_stays_there_as_an_override() {
    let (mut cluster, operator) = two_brokers();
    operator.read("admin updateUser -u app -p local", cluster.node(1));
    assert_eq!(operator.settled(3)["overrides"], json!([{ "kind": "user", "name": "app", "brokers": ["broker-1"] }]));
    assert!(operator.try_run("status").stdout.contains("user app has its own settings on broker-1"));
    cluster.kill(1);
    fs::remove_dir_all(cluster.store(1)).expect("remove the store");
    cluster.start(1);
    operator.settled(3);
    assert_eq!([0, 1].map(|id| signs_in(&cluster.node(id).broker, "app", "local")), [false, true]);
    operator.read("admin updateUser -u app -p local", cluster.node(0));
    assert_eq!(operator.settled(3)["overrides"], json!([]));
    assert!(signs_in(&operator.0, "app", "local"));
}

#[test]
fn drained_or_lost_owner_leaves_the_catalog_to_the_other_broker() {
    for command in ["drain broker-0 --yes", "retire broker-0 --yes"] {
        let (mut cluster, operator) = two_brokers();
        operator.run("topic create orders");
        if command.starts_with("retire") {
            cluster.stop(0);
        }
        operator.run(command);
        cluster.kill_and_restart_namesrv();
        let shown = operator.settled(2);
        assert_eq!((&shown["owner"], &shown["brokers"]["broker-0"]), (&json!("broker-1"), &json!("retired")));
        assert!(!operator.run("topic update orders --retention 1h").stdout.contains("broker-0"));
        assert!(!operator.try_run("status --json").stdout.contains("broker-missing"));
    }
}

#[test]
fn cluster_wide_changes_need_the_usual_permissions() {
    let (_cluster, operator) = two_brokers();
    operator.run("user grant app --resource * --actions get,list");
    let app = Operator(operator.0.clone(), "--access-key app --secret-key first");
    for line in ["user update app --type super", "admin updateBrokerConfig -k maxTopics -v 99", "catalog move broker-1"]
    {
        assert!(app.try_run(line).stderr.contains("NO_PERMISSION"), "{line}");
    }
}

#[test]
fn store_of_another_cluster_joins_only_on_request() {
    let (cluster, operator) = two_brokers();
    let file = cluster.dir.join("up.conf");
    fs::write(&file, USERS).expect("write the settings");
    let up =
        |name| Server::start(&cluster.dir, &Options::default().with(&["-c", &file.to_string_lossy(), "--name", name]));
    for name in ["first-name", "store"] {
        let server = up(name);
        let other = Operator(server.namesrv.clone(), INNER);
        wait_for("the store to own its catalog", TIMEOUT, || (other.settled(2)["owner"] == name).then_some(()));
        other.run("user create newcomer --password secret");
        assert!(server.stop().success());
    }

    let newcomer = cluster.start_broker("store", "");
    wait_for("the conflict", TIMEOUT, || {
        operator.try_run("status").stdout.contains("catalog join store").then_some(())
    });
    assert!(!signs_in(&newcomer.broker, "app", "first") && !signs_in(&operator.0, "newcomer", "secret"));
    operator.run("catalog join store --yes");
    operator.settled(4);
    assert!(signs_in(&newcomer.broker, "app", "first") && !signs_in(&cluster.node(0).broker, "newcomer", "secret"));
}

#[test]
fn raft_group_keeps_the_catalog_through_a_failover_and_a_lost_disk() {
    let mut group = Cluster::builder().raft(3).shared_settings(USERS).settings("createCatalog=true\n").start();
    let operator = Operator(group.namesrv.namesrv.clone(), INNER);
    operator.settled(4);
    operator.run("user create app --password first --type super");
    operator.run("user delete admin --yes");
    let leader = wait_for("a leader", TIMEOUT, || {
        (0..3).find(|id| operator.read("admin brokerStatus", group.node(*id)).contains("LEADER"))
    });
    group.kill(leader);
    fs::remove_dir_all(group.store(leader)).expect("remove the store");
    wait_for("the new leader", TIMEOUT, || {
        (operator.try_run("user update app --password second").code == 0).then_some(())
    });
    group.start(leader);
    assert_eq!(operator.settled(4)["overrides"], json!([]));
    let address = &group.node(leader).broker;
    assert!(signs_in(address, "app", "second") && !signs_in(address, "admin", "admin-secret"));
}

#[test]
fn retiring_the_owner_needs_no_other_command() {
    let mut cluster = Cluster::builder().masters(3).start();
    let operator = Operator(cluster.namesrv.namesrv.clone(), INNER);
    wait_for_status(&operator.0, "--expect broker-0,broker-1,broker-2", 0, &[]);
    operator.own("broker-0");
    operator.settled(4);
    cluster.kill(0);
    operator.settled(3);
    assert!(operator.run("retire broker-0 --yes").stderr.contains("broker-2 now owns the catalog"));
    assert!(operator.run("drain broker-0 --yes").stdout.contains("retired broker-0"));
}

#[test]
fn retired_group_stays_out_of_the_routes_even_with_a_leader() {
    let mut group = Cluster::raft(3);
    let _owner = group.start_broker("owner", "");
    let operator = Operator(group.namesrv.namesrv.clone(), INNER);
    wait_for_status(&operator.0, "--expect g,owner", 0, &[]);
    operator.own("owner");
    operator.settled(5);
    (0..3).for_each(|id| group.kill(id));
    operator.settled(2);
    operator.run("retire g --yes");
    group.start(0);
    wait_for("the refusal", TIMEOUT, || group.node(0).stderr().contains("this broker name is retired").then_some(()));
    operator.settled(2);
    group.start(1);
    let has_learned = || (0..2).any(|id| group.node(id).stderr().contains("g was retired")).then_some(());
    wait_for("the leader to learn of the retirement", TIMEOUT, has_learned);
    operator.settled(2);
}

#[test]
fn status_warns_of_a_cluster_with_users_but_no_inner_credentials() {
    let users = r#"initAuthenticationUser={"username":"admin","password":"admin-secret"}"#;
    let cluster = Cluster::builder().masters(1).settings(&format!("authenticationEnabled=true\n{users}\n")).start();
    let operator = Operator(cluster.namesrv.namesrv.clone(), "--access-key admin --secret-key admin-secret");
    wait_for_status(&operator.0, &format!("--expect broker-0 {}", operator.1), 0, &[]);
    let note = operator.run("status --json").json()["notes"][0].take();
    assert_eq!((&note["kind"], &note["severity"]), (&json!("no-catalog"), &json!("warning")));
    assert!(note["remedy"].to_string().contains("innerClientAuthenticationCredentials"), "{note}");
}
