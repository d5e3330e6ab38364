//! Tests `skylark status` against clusters with failed servers.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use skylark_tests::{Cluster, Connection, Options, Server, TempDir, binary, wait_for, write_certificates};

const TIMEOUT: Duration = Duration::from_mins(1);
const GET_ALL_SUBSCRIPTIONGROUP_CONFIG: i32 = 201;

/// The result of a command.
#[derive(Debug)]
pub struct Outcome {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl From<std::process::Output> for Outcome {
    fn from(output: std::process::Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8 text");
        Self {
            code: output.status.code().expect("an exit code"),
            stdout: text(output.stdout),
            stderr: text(output.stderr),
        }
    }
}

impl Outcome {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

pub fn command(namesrvs: &str, line: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(line.split(' ')).args(["-n", namesrvs]);
    command
}

pub fn run(namesrvs: &str, line: &str) -> Outcome {
    command(namesrvs, line).output().expect("run skylark").into()
}

pub fn run_ok(namesrvs: &str, line: &str) -> Outcome {
    let outcome = run(namesrvs, line);
    assert_eq!(outcome.code, 0, "{line}: {outcome:?}");
    outcome
}

/// Returns the names of a broker's topics and consumer groups.
pub fn topics_and_groups(broker: &str) -> Vec<String> {
    let mut conn = Connection::connect(broker).expect("connect to the broker");
    let groups = conn.call_ok(GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[]);
    let groups: Value = serde_json::from_slice(&groups.body).expect("JSON");
    let tables = [&conn.topics()["topicConfigTable"], &groups["subscriptionGroupTable"]];
    tables.iter().flat_map(|table| table.as_object().expect("a table").keys().cloned()).collect()
}

/// A server that requires TLS and has the users `admin` and `alice`. Alice may use the topic `mine` and the group
/// `mine`, and nothing else.
pub struct SecureServer {
    pub server: Server,
    /// The flags that connect as each user.
    pub admin: String,
    pub alice: String,
    _dir: TempDir,
}

impl SecureServer {
    pub fn start() -> Self {
        const SETTINGS: &str = "authenticationEnabled=true\nauthorizationEnabled=true\n\
            initAuthenticationUser={\"username\":\"admin\",\"password\":\"12345678\"}\n";
        let tmp = TempDir::new();
        write_certificates(&tmp, vec!["127.0.0.1".into()]);
        let [ca, cert, key, file] =
            ["ca.pem", "server.pem", "server.key", "broker.conf"].map(|name| tmp.join(name).display().to_string());
        std::fs::write(&file, SETTINGS).expect("write the config file");
        let options =
            Options::default().with(&["--tls", "enforcing", "--tls-cert", &cert, "--tls-key", &key, "-c", &file]);
        let server = Server::start(&tmp, &options);
        let [admin, alice] =
            ["admin", "alice"].map(|user| format!("--tls --tls-ca {ca} --access-key {user} --secret-key 12345678"));
        for line in [
            "updateTopic -t mine",
            "createUser -u alice -p 12345678",
            "createAcl -s User:alice -r Topic:mine,Group:mine -a Pub,Sub",
        ] {
            run_ok(&server.namesrv, &format!("admin {line} -c DefaultCluster {admin}"));
        }
        Self { server, admin, alice, _dir: tmp }
    }
}

fn column(rows: &Value, key: &str) -> Value {
    rows.as_array().expect("an array").iter().map(|row| row[key].clone()).collect()
}

/// Runs `status` with `flags` until it reports exactly the problems `kinds`, and checks its exit code.
pub fn wait_for_status(namesrvs: &str, flags: &str, code: i32, kinds: &[&str]) -> Value {
    let mut previous = Value::Null;
    wait_for(&format!("the problems {kinds:?}"), TIMEOUT, || {
        let outcome = run(namesrvs, format!("status --json {flags}").trim_end());
        let status = outcome.json();
        let actual = column(&status["problems"], "kind");
        if actual != json!(kinds) {
            if std::mem::replace(&mut previous, actual.clone()) != actual {
                eprintln!("waiting for {kinds:?}: {}", status["problems"]);
            }
            return None;
        }
        let name = ["healthy", "unknown", "", "degraded", "unavailable"][code as usize];
        assert_eq!((outcome.code, &status["status"]), (code, &json!(name)), "{outcome:?}");
        Some(status)
    })
}

#[test]
fn masters_slaves_and_namesrvs() {
    let tmp = TempDir::new();
    let [first, second, empty] = ["ns1", "ns2", "ns3"].map(|name| Server::start_role(&tmp, "namesrv", name, ""));
    let namesrvs = &format!("{};{}", first.namesrv, second.namesrv);
    wait_for_status(namesrvs, "", 4, &["no-brokers"]);
    let broker =
        |name, settings| Server::start_role(&tmp, "broker", name, &format!("namesrvAddr={namesrvs}\n{settings}"));
    let a = broker("a", "brokerName=a\nhaSlaves=127.0.0.1");
    let b = broker("b", "brokerName=b");
    wait_for_status(namesrvs, "", 3, &["slave-missing", "unreplicated"]);
    let slave = broker("slave", "brokerName=a\nbrokerRole=SLAVE\nbrokerId=1");
    for (master, messages) in [(&a, 3), (&b, 4)] {
        let mut conn = master.connect();
        for topic in ["orders", "%DLQ%billing"] {
            conn.create_topic(topic, 1);
            for _ in 0..messages {
                conn.send(topic, 0, "", b"x").expect("response").expect("stored");
            }
        }
        conn.commit("billing", "orders", 0, 1);
    }
    let mut conn = b.connect();
    (0..2000).for_each(|group| conn.commit(&format!("g{group}"), "orders", 0, 3));

    let before = topics_and_groups(&b.broker);
    let status = wait_for_status(namesrvs, "--expect a,b --timeout 10s", 0, &[]);
    assert_eq!(topics_and_groups(&b.broker), before);
    let brokers = &status["brokers"];
    let summary = &status["summary"];
    assert_eq!(column(brokers, "address"), json!([a.broker, slave.broker, b.broker]));
    assert_eq!(column(brokers, "role"), json!(["master", "slave", "master"]));
    assert_eq!(column(brokers, "writable"), json!([true, false, true]));
    assert!(brokers[0]["diskUsedPercent"].is_u64() && brokers[1]["lagBytes"].is_u64(), "{brokers}");
    assert_eq!([&summary["topics"], &summary["groups"], &summary["lag"]["total"]], [1, 2001, 2005]);
    assert_eq!(summary["lag"]["highest"][0], json!({ "group": "billing", "messages": 5 }));
    assert_eq!(summary["deadLetters"], json!({ "total": 7, "highest": [{ "group": "billing", "messages": 7 }] }));
    let text = run_ok(namesrvs, "status --timeout 10s").stdout;
    assert!(text.contains("Stored dead letters"), "{text}");
    // The note about the missing catalog does not grow with the cluster.
    let lines = text.lines().filter(|line| !line.contains("catalog")).count();
    assert!(text.contains("Skylark 0.") && text.ends_with("Status: healthy\n") && lines <= 24, "{text}");

    let status = wait_for_status(&format!("{namesrvs};{}", empty.namesrv), "", 3, &["namesrvs-disagree"]);
    assert_eq!((&status["namesrvsAgree"], &status["problems"][0]["subject"]), (&json!(false), &json!(empty.namesrv)));

    run_ok(namesrvs, "admin wipeWritePerm -b b --yes");
    let status = wait_for_status(namesrvs, "", 3, &["read-only"]);
    assert_eq!(column(&status["brokers"], "writable"), json!([true, false, false]));
    run_ok(namesrvs, "admin addWritePerm -b b --yes");

    // A suspended process accepts connections, but never responds.
    for server in [&first, &b] {
        server.set_paused(true);
    }
    let status = wait_for_status(namesrvs, "--timeout 1s", 3, &["namesrv-unreachable", "broker-unreachable"]);
    assert!(column(&status["summary"]["omitted"], "broker").to_string().contains("\"b\""), "{status}");
    b.set_paused(false);

    first.kill();
    a.kill();
    wait_for_status(namesrvs, "", 3, &["namesrv-unreachable", "no-master"]);
    let text = run(namesrvs, "status").stdout;
    assert!(text.contains("broker a has no master") && text.contains("Remedy: start the master"), "{text}");
    b.kill();
    wait_for_status(&second.namesrv, "--expect a,b", 4, &["no-writable-broker", "broker-missing", "no-master"]);
    second.kill();
    wait_for_status(namesrvs, "", 4, &["namesrv-unreachable"; 2]);
}

#[test]
fn stopped_broker_is_missing_until_it_is_retired() {
    let tmp = TempDir::new();
    let server = Server::start_role(&tmp, "namesrv", "ns", "");
    let namesrv = &server.namesrv;
    let [_a, b, c] = ["a", "b", "c"]
        .map(|name| Server::start_role(&tmp, "broker", name, &format!("namesrvAddr={namesrv}\nbrokerName={name}")));
    wait_for_status(namesrv, "--expect a,b,c", 0, &[]);
    crate::catalog::Operator(namesrv.clone(), "").own("a");
    run_ok(namesrv, "topic create inbox --type LITE --broker b");
    run_ok(namesrv, "produce inbox hello --lite ann");
    b.kill();
    c.kill();
    wait_for_status(namesrv, "", 3, &["broker-missing"; 2]);
    assert!(run(namesrv, "topic create inbox --type LITE").stderr.contains("already on b"));
    assert!(run(namesrv, "topic lite inbox").stderr.contains("broker b holds the lite topics"));
    run_ok(namesrv, "retire c --yes");
    run_ok(namesrv, "retire b --yes");
    run(namesrv, "status --acknowledge");
    wait_for_status(namesrv, "", 0, &[]);
    run_ok(namesrv, "produce inbox hello --lite ann");
}

#[test]
fn raft_group_loses_a_member_and_then_its_quorum() {
    let mut group = Cluster::builder().raft(3).start_namesrv();
    let namesrv = &group.namesrv.namesrv.clone();
    group.start(0);
    let kinds = ["no-writable-broker", "no-leader", "member-lagging", "member-down", "member-down", "broker-not-ready"];
    let status = wait_for_status(namesrv, "", 4, &kinds);
    assert!(status["problems"][5]["message"].to_string().contains("waiting for its peers"), "{status}");
    (1..3).for_each(|id| group.start(id));
    let status = wait_for_status(namesrv, "", 0, &[]);
    assert_eq!(status["raftGroups"][0]["toleratedFailures"], 1);
    assert_eq!(column(&status["brokers"], "role"), json!(["leader", "follower", "follower"]));
    assert!(status["raftGroups"][0]["term"].as_u64() > Some(0), "{status}");

    let killed = group.leader();
    group.kill(killed);
    let status = wait_for_status(namesrv, "", 3, &["member-down"]);
    let raft = &status["raftGroups"][0];
    let leader = group.leader();
    assert_eq!((&raft["leader"], &raft["toleratedFailures"]), (&json!(format!("n{leader}")), &json!(0)));
    assert!(
        ["missing", "unreachable"].contains(&raft["members"][killed]["state"].as_str().expect("a state")),
        "{raft}"
    );
    assert_eq!(column(&status["brokers"], "writable"), json!([true, false]));
    let text = run(namesrv, "status").stdout;
    assert!(text.contains(&format!("member n{killed} (127.0.0.1:")), "{text}");

    group.kill(3 - killed - leader);
    let status = wait_for_status(namesrv, "", 4, &["no-writable-broker", "no-leader", "member-down", "member-down"]);
    assert_eq!(
        status["problems"][1]["remedy"],
        "start a majority of its members; if their stores are lost, see `skylark peers recover g --dry-run`"
    );
}

#[test]
fn lag_is_totaled_if_the_statistics_of_all_groups_exceed_one_frame() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let mut conn = server.connect();
    let topic = "t".repeat(127);
    conn.create_topic(&topic, 1024);
    conn.send(&topic, 0, "", b"x").expect("response").expect("stored");
    // Each of the 81,920 queue entries takes about 240 bytes, and a frame holds 16 MiB.
    (0..80).for_each(|group| conn.commit(&format!("g{group}"), &topic, 0, 0));
    let summary = &run_ok(&server.namesrv, "status --json --timeout 10s").json()["summary"];
    assert_eq!((&summary["lag"]["total"], &summary["omitted"]), (&json!(80), &json!([])));
}

#[test]
fn permission_error_is_not_reported_as_an_outage() {
    let secure = SecureServer::start();
    let namesrv = &secure.server.namesrv;
    wait_for_status(namesrv, &secure.admin, 0, &[]);
    let other = TempDir::new();
    write_certificates(&other, vec!["127.0.0.1".into()]);
    let wrong_ca = format!("--tls --tls-ca {}", other.join("ca.pem").display());
    for flags in [&secure.alice, &secure.admin.replace("12345678", "wrong"), "--tls", &wrong_ca] {
        let outcome = run(namesrv, &format!("status --json {flags}"));
        let status = outcome.json();
        assert_eq!((outcome.code, column(&status["problems"], "kind")), (1, json!(["unchecked"])), "{outcome:?}");
        assert!(outcome.stdout.contains(r#""state":"denied""#) && !outcome.stdout.contains("unreachable"), "{status}");
        let summary = &status["summary"];
        assert!(summary["lag"]["total"].is_null() && summary["topics"].is_null(), "{status}");
    }
    let plaintext = run(namesrv, "status");
    assert!(plaintext.code == 4 && plaintext.stdout.contains("pass --tls"), "{plaintext:?}");
}

pub fn check_apache(namesrv: &str) {
    for line in ["topic create status-orders --queues 1", "produce status-orders one", "produce status-orders two"] {
        wait_for(line, TIMEOUT, || (run(namesrv, line).code == 0).then_some(()));
    }
    run_ok(namesrv, "consume status-orders --group status-billing --from first --count 1");
    let status = wait_for_status(namesrv, "--timeout 10s", 0, &[]);
    let broker = &status["brokers"][0];
    assert_eq!((&broker["role"], &broker["writable"]), (&json!("master"), &json!(true)));
    assert!(broker["version"].as_str().is_some_and(|version| version.starts_with("V5_")), "{broker}");
    assert_eq!(status["summary"]["omitted"], json!([]));
    let highest = status["summary"]["lag"]["highest"].as_array().expect("an array");
    assert!(highest.contains(&json!({ "group": "status-billing", "messages": 1 })), "{status}");
}
