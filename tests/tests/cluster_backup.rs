//! Tests `skylark backup` and `skylark restore`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

use skylark_tests::{Cluster, Options, Server, TempDir, binary, wait_for};

use crate::catalog::Operator;
use crate::cli_status::Outcome;
use crate::secured::Secured;

const TIMEOUT: Duration = Duration::from_mins(1);
const METRIC: &str = "skylark_last_backup_timestamp_seconds";

/// Runs a shell script in `dir`, in which `skylark` is the tested binary.
fn shell(dir: &TempDir, script: &str) -> Outcome {
    let script = format!("skylark() {{ \"$0\" \"$@\"; }}\n{script}");
    Command::new("sh").args(["-ec", &script]).arg(binary()).current_dir(dir.path()).output().expect("run sh").into()
}

#[track_caller]
fn assert_outcome(outcome: &Outcome, code: i32, part: &str) {
    assert!(outcome.code == code && (outcome.stdout.contains(part) || outcome.stderr.contains(part)), "{outcome:?}");
}

/// Starts a single server with authentication on the directory `store`.
fn start_with(dir: &TempDir, setting: &str) -> Server {
    let file = dir.join("broker.conf");
    fs::write(&file, format!("authenticationEnabled=true\n{setting}")).expect("write the settings");
    Server::start(dir, &Options::default().with(&["--config", &file.to_string_lossy()]))
}

/// Returns the shell block of the guide that contains `text`.
fn guide_block(text: &str) -> &'static str {
    let blocks = include_str!("../../docs/operate/backup.md").split("```sh\n").skip(1);
    blocks.filter_map(|block| block.split("```").next()).find(|block| block.contains(text)).expect(text)
}

#[test]
fn guide_restores_three_lost_hosts_with_their_messages_offsets_settings_and_users() {
    let cluster = Secured::init(&binary());
    let servers = cluster.start(&binary());
    for line in [
        "topic create orders --queues 1",
        "user create app --password app-secret",
        "user grant app --resource 'Cluster:*' --actions all",
        "user grant app --topic orders --actions pub",
        "config set fileReservedTime=24 autoCreateTopicEnable=false",
        "produce orders apple",
        "consume orders --group billing --count 1",
    ] {
        cluster.run(line);
    }
    cluster.wait_until_healthy();
    let as_app = "--access-key app --secret-key app-secret";
    assert_outcome(&cluster.try_run(&format!("backup stolen {as_app}")), 1, "requires a super user");
    assert!(!cluster.dir.join("stolen").exists() && !cluster.dir.join("stolen.part").exists());

    assert_outcome(&shell(&cluster.dir, guide_block("skylark backup")), 0, "The inner credentials decrypt its users");
    let file = cluster.dir.join("monday.backup");
    assert_eq!(file.metadata().expect("the backup").permissions().mode() & 0o077, 0);
    assert_outcome(&cluster.try_run("backup monday.backup"), 2, "already exists");
    assert_outcome(&cluster.try_run("store import monday.backup --dir copy"), 1, "use `skylark restore`");
    assert_outcome(&cluster.try_run("backup other --secret-key wrong"), 1, "needs a super user");
    fs::write(cluster.dir.join("busy.part"), "data").expect("write the file");
    let busy = fs::File::open(cluster.dir.join("busy.part")).expect("open the file");
    busy.lock().expect("lock the file");
    assert_outcome(&cluster.try_run("backup busy"), 1, "another backup is writing");
    assert_eq!(cluster.read("busy.part"), "data");

    servers.into_iter().for_each(Server::kill);
    (1..=3).for_each(|host| fs::remove_dir_all(cluster.store(host)).expect("empty the store"));
    assert_outcome(&cluster.try_run("restore monday.backup --dir store2"), 2, "innerClientAuthenticationCredentials");
    // A mount point has `lost+found`, and a killed restore leaves its files.
    for name in ["store2/lost+found", "store2/restore.staged.import/commitlog"] {
        fs::create_dir_all(cluster.dir.join(name)).expect("create the directory");
    }
    let restored = cluster.try_run("restore monday.backup --config mq/server/broker.conf --dir store2");
    assert!(restored.stdout.starts_with("This backup of broker-a started "), "{restored:?}");
    assert_outcome(&restored, 0, "and the users of broker-a");

    let _servers = cluster.start(&binary());
    cluster.run(&format!("produce orders pear {as_app}"));
    let next = |flags: &str| cluster.run(&format!("consume orders {flags} --count 1 --json")).json()["body"].clone();
    assert_eq!([next("--from earliest"), next("--group billing")], ["apple", "pear"]);
    // The empty nodes have the default values, which are the safer ones.
    let settings = cluster.run("config describe fileReservedTime autoCreateTopicEnable --json").json();
    assert_eq!([0, 1].map(|at| settings["settings"][at]["value"].clone()), ["false", "24"]);
}

#[test]
fn backup_has_every_broker_or_fails() {
    let mut cluster = Cluster::builder().masters(2).start();
    let operator = Operator(cluster.namesrv.namesrv.clone(), "");
    operator.settled(3);
    let names = operator.run("status --json").json()["brokers"].clone();
    let names = [0, 1].map(|id| names[id]["name"].as_str().expect("a name").to_owned());
    for (id, count) in [(0, 1), (1, 2)] {
        let mut conn = cluster.node(id).connect();
        conn.create_topic("T", 1);
        for _ in 0..count {
            conn.send("T", 0, "", &vec![7; 3 << 20]).expect("a response").expect("the send succeeds");
        }
    }
    let metrics = format!("curl -sf http://{}/metrics", cluster.node(1).broker);
    assert!(!shell(&cluster.dir, &metrics).stdout.contains(METRIC));

    let backup = format!("skylark backup -n {}", operator.0);
    assert_outcome(&shell(&cluster.dir, &format!("{backup} - >both")), 0, "");
    assert!(cluster.dir.join("both").metadata().expect("the backup").len() < 1 << 20, "the file is compressed");
    assert_outcome(&shell(&cluster.dir, &metrics), 0, &format!("{METRIC}{{node_id=\"{}\"}} 1", names[1]));
    assert_outcome(&shell(&cluster.dir, "skylark restore both --dir copy"), 2, &names.join(", "));
    let restore = format!("skylark restore - --dir copy --name {}", names[1]);
    assert_outcome(&shell(&cluster.dir, &format!("head -c -40 both | {restore}")), 1, "the input is incomplete");
    assert_outcome(&shell(&cluster.dir, &format!("{restore} <both")), 0, "Restored 2 messages");

    cluster.stop(1);
    assert_outcome(&shell(&cluster.dir, &format!("{backup} partial")), 1, &names[1]);
    assert!(!cluster.dir.join("partial").exists());
    cluster.start(1);
    assert_outcome(&shell(&cluster.dir, &format!("curl -sf http://{}/metrics", cluster.node(1).broker)), 0, METRIC);
}

#[test]
fn raft_group_without_a_quorum_has_no_backup() {
    let mut cluster = Cluster::raft(3);
    let leader = cluster.leader();
    let backup = format!("skylark backup -n {}", cluster.namesrv.namesrv);
    cluster.kill((leader + 1) % 3);
    wait_for("a backup of two nodes", TIMEOUT, || {
        (shell(&cluster.dir, &format!("{backup} first")).code == 0).then_some(())
    });
    cluster.kill((leader + 2) % 3);
    assert_outcome(&shell(&cluster.dir, &format!("{backup} second")), 1, "needs the master or leader of every broker");
}

#[test]
fn users_are_never_sent_unencrypted() {
    let dir = TempDir::new();
    let server = start_with(&dir, r#"initAuthenticationUser={"username":"admin","password":"12345678"}"#);
    let backup = format!("skylark backup file -n {} --access-key admin --secret-key 12345678", server.namesrv);
    assert_outcome(&shell(&dir, &backup), 1, "set innerClientAuthenticationCredentials");
    assert!(!dir.join("file").exists());
}

#[test]
fn backup_of_format_1_restores_its_messages_and_users() {
    let dir = TempDir::new();
    let inner = r#"innerClientAuthenticationCredentials={"accessKey":"inner","secretKey":"SECRET0"}"#;
    fs::write(dir.join("broker.conf"), inner).expect("write the settings");
    fs::copy("golden/stores/format-1.backup", dir.join("file")).expect("copy the backup");
    assert_outcome(&shell(&dir, "skylark restore file --config broker.conf --dir store"), 0, "and the users");
    let server = start_with(&dir, inner);
    let operator = Operator(server.namesrv.clone(), "--access-key admin --secret-key SECRET1");
    assert_eq!(operator.run("consume orders --group billing --count 1 --json").json()["body"], "order 41");
    assert!(operator.run("consume orders --from earliest --count 100").stdout.ends_with("order 100\n"));
}
