//! Tests `skylark topic`, `group`, `dlq` and `user` against clusters of several brokers. `cli_apache` runs the public
//! checks against Apache's broker.

pub mod dead_letters;
mod drain;
mod grpc;
mod history;
mod keys;
mod lite;
mod replay;
mod retention;

use std::io::Write as _;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use skylark_tests::{Server, TempDir, binary, wait_for};

use crate::cluster_admin::{AUTH, MASTER, SLAVE, start_broker};

const TIMEOUT: Duration = Duration::from_mins(1);

/// Runs command lines against one cluster. Arguments are separated by spaces.
#[derive(Clone, Copy)]
pub struct Cli<'a> {
    pub namesrv: &'a str,
    /// The number of masters.
    pub brokers: u64,
    pub user: Option<(&'a str, &'a str)>,
}

impl Cli<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).args(["-n", self.namesrv]).stdout(Stdio::piped()).stderr(Stdio::piped());
        if let Some((name, password)) = self.user {
            command.env("ROCKETMQ_ACCESS_KEY", name).env("ROCKETMQ_SECRET_KEY", password);
        }
        command
    }

    fn run(&self, line: &str, input: &[u8]) -> Output {
        let mut child = self.command(line).stdin(Stdio::piped()).spawn().expect("run skylark");
        child.stdin.take().expect("stdin is piped").write_all(input).expect("write the input");
        child.wait_with_output().expect("wait for skylark")
    }

    #[track_caller]
    pub fn text(&self, line: &str) -> String {
        let output = self.run(line, b"");
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).expect("UTF-8 text")
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.text(&format!("{line} --json"))).expect("one JSON value")
    }

    /// Asserts that the command exits with `code` and an error that contains `reason`. Returns its stdout.
    #[track_caller]
    pub fn fails(&self, line: &str, code: i32, reason: &str) -> String {
        let output = self.run(line, b"");
        let has_reason = String::from_utf8_lossy(&output.stderr).contains(reason);
        assert!(output.status.code() == Some(code) && has_reason, "{line}: {output:?}");
        String::from_utf8(output.stdout).expect("UTF-8 text")
    }

    /// Waits until the value at `pointer` in the command's JSON output equals `expected`.
    pub fn wait_until(&self, line: &str, pointer: &str, expected: impl Into<Value>) {
        let expected = expected.into();
        wait_for(&format!("{pointer} of `{line}` to be {expected}"), TIMEOUT, || {
            let output: Value = serde_json::from_slice(&self.run(&format!("{line} --json"), b"").stdout).ok()?;
            (output.pointer(pointer) == Some(&expected)).then_some(())
        });
    }

    /// Creates a topic and waits until its route lists every broker.
    pub fn create_topic(&self, topic: &str, queues: u32) {
        self.text(&format!("topic create {topic} --queues {queues}"));
        self.wait_until(&format!("admin topicRoute -t {topic}"), &format!("/{}/readQueues", self.brokers - 1), queues);
    }
}

/// Returns the value of `key` in each element of an array.
fn column(rows: &Value, key: &str) -> Vec<Value> {
    rows.as_array().expect("an array").iter().map(|row| row[key].clone()).collect()
}

#[track_caller]
fn find<'a>(rows: &'a Value, key: &str, name: &str) -> &'a Value {
    rows.as_array().and_then(|all| all.iter().find(|row| row[key] == name)).expect("a row with that name")
}

/// Returns whether `text` has a line that starts with the words of `row`.
fn has_row(text: &str, row: &str) -> bool {
    text.lines().any(|line| line.split_whitespace().collect::<Vec<_>>().join(" ").starts_with(row))
}

fn start_cluster(tmp: &TempDir, preset: &str) -> Server {
    let dir = tmp.join("cluster").display().to_string();
    Server::start_node(tmp, &["cluster", "--dir", &dir, "--namesrv", "127.0.0.1:0", "--preset", preset])
}

#[test]
fn release_tier_commands_work_with_masters_and_slaves() {
    let tmp = TempDir::new();
    let cluster = start_cluster(&tmp, "async");
    let cli = Cli { namesrv: &cluster.namesrv, brokers: 2, user: None };
    check_topics(cli, false);
    check_groups(cli);
    check_brokers_can_differ(cli);
    grpc::check_grpc_consumers(cli);
    lite::check_lite_topics(cli);
    check_dead_broker_is_named(cli, &tmp);
    assert!(cluster.stop().success());
}

#[test]
fn commands_work_with_a_raft_group() {
    let tmp = TempDir::new();
    let cluster = start_cluster(&tmp, "raft");
    let cli = Cli { namesrv: &cluster.namesrv, brokers: 1, user: None };
    check_topics(cli, false);
    check_groups(cli);
    dead_letters::check_resend(cli);
    dead_letters::check_reasons(cli);
    assert!(cluster.stop().success());
}

#[test]
fn commands_work_with_users() {
    let tmp = TempDir::new();
    let server = Server::start_role(&tmp, "namesrv", "ns", AUTH);
    let namesrv = &*server.namesrv;
    let _brokers = [("master", MASTER), ("slave", SLAVE), ("b", "brokerName=b\n")]
        .map(|(dir, settings)| start_broker(&tmp, dir, namesrv, settings));
    let cli = Cli { namesrv, brokers: 2, user: Some(("admin", "12345678")) };
    check_groups(cli);
    dead_letters::check_resend(cli);
    check_users(cli);
    check_documented_permissions(cli);
    check_partial_deletion_is_explained(cli);
    check_last_super_user_is_kept(cli);
}

pub fn check_topics(cli: Cli<'_>, is_apache: bool) {
    cli.create_topic("stock", 16);
    cli.text("topic update stock --order true --attribute message.type=NORMAL");
    let sent = cli.json("admin sendMessage -t stock -p apple -k k1 -c fruit -b broker-a -i 15");
    assert_eq!((&sent[0]["queue"], &sent[0]["status"]), (&json!(15), &json!("SEND_OK")));
    cli.text("admin sendMessage -t stock -p pear --dry-run");
    cli.wait_until("topic describe stock", "/messages", 1);
    cli.fails("admin sendMessage -t stock -p apple -b broker-a -i 16", 1, "no writable queue 16 on broker-a");

    // Neither command may reset a setting that was not given.
    assert!(has_row(
        &cli.text("topic update --topic stock --perm r"),
        "broker-a 16 16 rw -> r true message.type=NORMAL"
    ));
    assert_eq!(cli.text("topic create stock"), "topic stock has 16 queues on each broker\n");
    let described = cli.text("topic describe stock");
    assert!(described.contains("r     true   message.type=NORMAL") && !described.contains('\x1b'), "{described}");
    assert!(has_row(&described, "broker-a 15 0 1 1"), "{described}");
    assert_eq!(cli.json("topic stats stock")[15]["max"], 1);

    cli.fails("topic update stock --read-queues 4 --yes", 2, "16 write queues but only 4 read queues");
    cli.fails("topic update stock", 2, "no setting given");
    cli.fails("topic update typo --perm r", 1, "topic typo not found");
    assert_eq!(
        cli.json("topic update stock --queues 4 --dry-run")["brokers"][0]["unreadableMessages"],
        u64::from(is_apache)
    );
    assert_eq!(cli.json("topic update stock --write-queues 4")["brokers"][0]["before"]["readQueues"], 16);
    let shrink = "topic update stock --queues 2 --attribute message.type=";
    if is_apache {
        cli.fails(shrink, 2, "read queues with 1 message");
        cli.text(&format!("{shrink} --yes"));
    } else {
        cli.text(shrink);
        assert_eq!(cli.json("topic stats stock")[15]["max"], 1, "the unread message keeps its queue");
    }
    let config = &cli.json("topic describe stock")["brokers"][0];
    assert_eq!((&config["readQueues"], &config["order"], &config["attributes"]), (&json!(2), &json!(true), &json!({})));

    cli.text("topic update stock --queues 16");
    cli.fails("topic delete stock", 2, &format!("1 message in {} queues", 16 * cli.brokers));
    assert_eq!(cli.json("topic delete stock --dry-run")["messages"], 1);
    assert!(cli.text("topic list").lines().any(|topic| topic == "stock"));
    assert!(cli.text("topic delete stock --yes").starts_with("Deleted topic stock"));
    cli.fails("topic describe stock", 1, "topic stock not found");
    assert!(cli.text("topic list").lines().all(|topic| topic != "stock"));
}

pub fn check_groups(cli: Cli<'_>) {
    cli.create_topic("invoices", 2);
    cli.text("produce invoices 1 2 3 4 5 6 7 8");
    cli.text("consume invoices --group audit --from earliest --count 8");
    cli.text("produce invoices 9 10 11");
    cli.wait_until("group describe audit", "/lag", 3);
    let group = cli.json("group describe --group audit");
    assert_eq!((&group["state"], &group["topics"]), (&json!("offline"), &json!(["invoices"])));
    assert_eq!(column(&group["queues"], "topic").iter().filter(|at| *at == "invoices").count() as u64, 2 * cli.brokers);
    let list = cli.text("group list");
    assert!(has_row(&list, "audit offline 0 3 0 invoices") && !list.contains("TOOLS_CONSUMER"), "{list}");
    assert_eq!(cli.json("group list --topic stock")["groups"], json!([]));
    assert_eq!(cli.json("topic describe invoices")["groups"], json!([{ "group": "audit", "lag": 3 }]));
    for _ in 0..2 {
        cli.fails("group describe typo", 1, "group typo not found");
    }

    cli.fails("group reset audit --to earliest", 2, "8 messages to replay, 0 to skip");
    cli.fails("group reset audit --to earliest --topic typo --yes", 1, "topic typo not found");
    assert_eq!(cli.json("group reset audit --to latest --dry-run")["skipped"], 3);
    assert_eq!(cli.json("group reset audit --to 1h --dry-run")["replayed"], 8);
    assert_eq!(cli.json("group describe audit")["lag"], 3);
    assert_eq!(cli.json("group reset audit --to earliest --yes")["replayed"], 8);
    assert_eq!(cli.json("group describe audit")["lag"], 11);

    let mut consumer = cli.command("consume invoices --group audit").spawn().expect("run skylark");
    let result = std::panic::catch_unwind(|| {
        cli.wait_until("group describe audit", "/lag", 0);
        let group = cli.json("group describe audit");
        assert_eq!((&group["members"], &group["subscriptions"]["invoices"]), (&json!(1), &json!("*")));
        cli.fails("group delete audit --yes", 1, "has 1 connected consumer");
    });
    consumer.kill().and_then(|()| consumer.wait()).expect("stop the consumer");
    result.expect("the checks with a connected consumer pass");
    cli.wait_until("group describe audit", "/members", 0);
    cli.fails("group delete audit", 2, "its offsets in 1 topic (lag 0)");
    cli.text("group delete audit --dry-run");
    cli.text("group delete audit --yes");
    cli.fails("group describe audit", 1, "group audit not found");
    assert!(!cli.text("topic list").contains("%RETRY%audit"));
}

fn check_brokers_can_differ(cli: Cli<'_>) {
    cli.text("topic create uneven --queues 3 --broker broker-a");
    assert_eq!(column(&cli.json("topic update uneven --order true")["brokers"], "broker"), ["broker-a"]);
    cli.text("topic create uneven --queues 8 --order false --broker broker-b");
    cli.wait_until("topic describe uneven", "/brokers/1/readQueues", 8);
    cli.text("topic update uneven --perm w");
    let brokers = &cli.json("topic describe uneven")["brokers"];
    assert_eq!(column(brokers, "writeQueues"), [3, 8]);
    assert_eq!(column(brokers, "order"), [true, false]);
    assert_eq!(column(brokers, "perm"), ["w", "w"]);
    assert_eq!(cli.text("topic list -c DefaultCluster"), cli.text("topic list"));
    cli.fails("topic list -c typo", 1, "typo");
    cli.fails("topic create bad/name", 1, "skylark: broker-a, broker-b: refused");
    cli.fails("topic describe uneven --broker typo", 1, "registered brokers: broker-a, broker-b");

    // A reset also reaches a broker that does not know the group yet.
    cli.text(&format!("admin updateSubGroup -g late -r 3 -b {}", brokers[0]["address"].as_str().expect("an address")));
    assert_eq!(cli.json("group reset late --topic invoices --to latest --yes")["skipped"], 11);
    assert_eq!(column(&cli.json("group describe late")["settings"], "retryMaxTimes"), [3, 3]);

    assert_eq!(cli.json("group create fresh")["createdOn"], json!(["broker-a", "broker-b"]));
    assert_eq!(cli.text("group create late"), "Group late already exists on broker-a, broker-b.\n");
    cli.text(&format!("admin updateSubGroup -g half -r 5 -b {}", brokers[1]["address"].as_str().expect("an address")));
    assert_eq!(cli.text("group create half"), "Created group half on broker-a.\n");
    assert_eq!(column(&cli.json("group describe half")["settings"], "retryMaxTimes"), [5, 5]);
    cli.fails("group create bad/name", 1, "refused");

    assert_eq!(cli.text("group update fresh --retry-max-times 3"), "Updated group fresh on broker-a, broker-b.\n");
    cli.text("group update fresh --consume-enable false --retry-policy 1s,90s -b broker-b");
    let settings = json!([
        { "broker": "broker-a", "consumeEnable": true, "consumeMessageOrderly": false, "retryMaxTimes": 3, "retryPolicy": "default" },
        { "broker": "broker-b", "consumeEnable": false, "consumeMessageOrderly": false, "retryMaxTimes": 3, "retryPolicy": "1s,90s" },
    ]);
    assert_eq!(cli.json("group describe fresh")["settings"], settings);
    assert!(cli.text("group describe fresh").contains("default on broker-a; 1s,90s on broker-b"));
    cli.fails("group update fresh", 2, "--retry-max-times");
    cli.fails("group update absent --orderly true", 1, "group absent not found");

    let create = "group create fifo --orderly true --retry-max-times 2 --retry-policy exponential:1s,60s,2";
    assert_eq!(cli.json(create)["createdOn"], json!(["broker-a", "broker-b"]));
    assert_eq!(cli.json(create)["createdOn"], json!([]));
    cli.fails("group create fifo --orderly false", 1, "already exists with other settings");
    let described = cli.text("group describe fifo");
    for row in ["Orderly true", "Max retries 2", "Retry policy exponential:1s,1m,2"] {
        assert!(has_row(&described, row), "{described}");
    }
}

fn check_users(cli: Cli<'_>) {
    cli.fails("user create alice", 2, "pass --password-stdin");
    cli.fails("user create alice --password-stdin", 2, "the password is empty");
    let created = cli.run("user create alice --password-stdin", "\u{feff}s3cret\r\n".as_bytes());
    assert!(created.status.success(), "{created:?}");
    let alice = Cli { user: Some(("alice", "s3cret")), ..cli };
    alice.fails("produce invoices x", 1, "no permission");

    cli.text("user grant alice --topic invoices --actions pub --source-ip 127.0.0.0/8");
    cli.text("user grant alice --resource topic:invoices --group b* --actions get");
    alice.text("produce invoices x");
    let described = cli.text("user describe alice");
    assert!(has_row(&described, "Topic:invoices allow Pub,Get 127.0.0.0/8"), "{described}");
    cli.fails("user grant alice --topic invoices --actions sub --deny", 1, "revoke it first");
    cli.fails("user grant typo --topic invoices --actions sub", 1, "user is not exist");
    cli.text("user revoke alice --topic invoices --actions pub");
    alice.fails("produce invoices x", 1, "no permission");
    cli.fails("user revoke alice --topic invoices --actions pub", 1, "no such permission");
    cli.text("user revoke alice --group b*");

    // A user who may create a topic, but not read its settings, still keeps its queue count.
    cli.text("user grant alice --topic own --actions create,pub");
    cli.create_topic("own", 3);
    assert_eq!(alice.json("topic create own --perm r")["brokers"][0]["after"]["readQueues"], 3);

    cli.fails("user update alice", 2, "no change given");
    assert!(cli.run("user update alice --password-stdin", b"new-secret").status.success());
    cli.text("user update alice --status disable");
    let users = cli.json("user list");
    let user = find(&users["users"], "user", "alice");
    assert_eq!(
        (&user["type"], &user["enabled"], &user["brokers"]),
        (&json!("normal"), &json!(false), &users["brokers"])
    );
    assert_eq!(column(&user["permissions"], "actions"), [json!(["Get"]), json!(["Pub", "Create"])]);
    cli.text("user update alice --status enable");
    Cli { user: Some(("alice", "new-secret")), ..cli }.text("topic stats invoices");

    cli.fails("user delete alice", 2, "user alice with 2 permissions");
    cli.text("user delete alice --dry-run");
    let servers = json!(["a", "a slave 1", "b", format!("NameServer {}", cli.namesrv)]);
    assert_eq!(cli.json("user delete alice --yes")["servers"], servers);
    cli.fails("user describe alice", 1, "user alice not found");
}

/// The permissions that docs/reference/permissions.md lists are enough. Uses the groups of `check_resend`.
fn check_documented_permissions(cli: Cli<'_>) {
    cli.text("user create ops --password s3cret");
    let ops = Cli { user: Some(("ops", "s3cret")), ..cli };
    cli.text("user grant ops -t orders -g push -g pop -g TOOLS_CONSUMER -t SKYLARK_DLQ_RESENT --actions get,sub");
    assert_eq!(ops.json("group describe push")["deadLetters"], 0);
    let resend = "--all --include-resent --yes";
    ops.fails(&format!("dlq resend push {resend}"), 1, "SKYLARK_DLQ_RESENT");
    cli.text("user grant ops -t SKYLARK_DLQ_RESENT --actions create,pub");
    assert_eq!(ops.json(&format!("dlq resend push {resend}"))["retryTopics"], json!({ "%RETRY%push": 4 }));
    cli.text("user grant ops -t orders -g push --actions update");
    assert_eq!(ops.json("group reset push --to earliest --yes")["replayed"], 4);
    cli.text("user grant ops --resource Cluster:DefaultCluster --actions get");
    cli.text("user grant ops -g pop_orders --actions all");
    assert_eq!(ops.json(&format!("dlq resend pop {resend}"))["retryTopics"], json!({ "%RETRY%pop_orders": 4 }));
}

/// Uses the user of `check_documented_permissions`, who lacks `update` on the cluster.
fn check_partial_deletion_is_explained(cli: Cli<'_>) {
    cli.text("user grant ops -t own --actions get,delete");
    let output = Cli { user: Some(("ops", "s3cret")), ..cli }.fails("topic delete own --yes", 1, "NameServer");
    assert!(output.starts_with("Deleted topic own with its messages on a, b.\n"), "{output}");
    assert!(output.contains(&format!("route remains on NameServer {}", cli.namesrv)), "{output}");
}

fn check_last_super_user_is_kept(cli: Cli<'_>) {
    cli.text("user create root --type super --password s3cret");
    cli.text("user update root --status disable");
    for line in ["user update admin --status disable", "user update admin --type normal", "user delete admin --yes"] {
        cli.fails(line, 1, "admin is the only enabled super user on a, b");
    }
    cli.text("user update root --status enable");
    Cli { user: Some(("root", "s3cret")), ..cli }.text("user delete admin --yes");
}

fn check_dead_broker_is_named(cli: Cli<'_>, tmp: &TempDir) {
    let status =
        Command::new(binary()).args(["cluster", "--status", "--json", "--dir"]).arg(tmp.join("cluster")).output();
    let status: Value = serde_json::from_slice(&status.expect("run skylark").stdout).expect("JSON");
    let brokers = status["brokers"].as_array().expect("brokers");
    let master = brokers.iter().find(|at| at["name"] == "broker-b" && at["role"] == "master").expect("a master");
    kill(Pid::from_raw(master["pid"].as_i64().expect("a pid") as i32), Signal::SIGKILL).expect("kill the master");
    cli.wait_until("group list", "/complete", false);
    for line in ["topic describe invoices", "group list", "group describe late", "dlq list", "user list"] {
        let output: Value = serde_json::from_str(&cli.fails(&format!("{line} --json"), 1, "broker-b: ")).expect(line);
        assert_eq!(
            (&output["complete"], column(&output["errors"], "server")),
            (&json!(false), vec![json!("broker-b")])
        );
    }
    for line in ["topic stats invoices", "topic create partial"] {
        assert!(cli.fails(line, 0, "skipped broker-b: no master").contains("broker-a"));
    }
    for line in
        ["topic delete invoices", "topic update invoices --perm r", "group delete late", "group reset late --to 0"]
    {
        cli.fails(&format!("{line} --yes"), 1, "nothing was changed. broker-b: ");
    }
    assert_eq!(cli.json("topic update invoices --queues 4 --broker broker-a")["brokers"][0]["before"]["perm"], "rw");
}
