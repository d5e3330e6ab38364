//! Migrates an aged cluster of two Apache brokers with the guide's commands, and by moving the stores (BRG-12).
//!
//! The Java program runs the cluster and its applications, and keeps the ledger of what each group is owed.

use std::io::Write as _;
use std::process::{ChildStdin, Command};

use skylark_tests::{Cluster, Java, JavaRun, TempDir, binary, reserve_address};

use crate::cli_migrate::{Migration, start_brokers_with};
use crate::tutorial::{Step, parse_steps, run_command};

const GUIDE: &str = include_str!("../../docs/operate/migrate-from-apache.md");
const BROKERS: [&str; 2] = ["broker-a", "broker-b"];
/// The settings of both clusters.
const SETTINGS: &str = r#"
messageDelayLevel=1s 2s 3s 4s 5s 6s 7s 8s 1m 2m 5m 10m 20m 30m 1h 2h 6h 1d 12s
mappedFileSizeCommitLog=1048576
maxMessageSize=655360
fileReservedTime=120
diskMaxUsedSpaceRatio=95
flushDiskType=SYNC_FLUSH
autoCreateTopicEnable=false
recallMessageEnable=true
timerPrecisionMs=200
timerMaxDelaySec=2592000
transactionCheckInterval=1000
transactionCheckMax=1000
transactionOpBatchInterval=100
authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"operator","password":"operator-secret"}
"#;
const USER: &str = "--access-key operator --secret-key operator-secret";

#[test]
fn the_guide_migrates_an_aged_cluster_of_version_4() {
    follow_the_guide(Java::Aged4);
}

#[test]
fn the_guide_migrates_an_aged_cluster_of_version_5() {
    follow_the_guide(Java::Aged5);
}

#[test]
fn release_tier_the_stores_of_version_4_move() {
    move_the_stores(Java::Aged4);
}

#[test]
fn the_stores_of_version_5_move() {
    move_the_stores(Java::Aged5);
}

fn follow_the_guide(java: Java) {
    let dir = TempDir::new();
    let cluster = Cluster::builder().start();
    let (old, mut source) = Source::start(java, "copy", &dir);
    let _brokers = start_brokers_with(&cluster, BROKERS, SETTINGS);
    let migration = Migration { from: &old, to: &cluster.namesrv.namesrv };
    let users = format!("{USER} {}", USER.replace("--", "--from-"));
    migration.assert_refused(&format!("--dry-run {users}"), &["skylark group create SKYLARK_READER"; 2]);
    migration.at_source(&format!("group create SKYLARK_READER {USER}"));

    std::os::unix::fs::symlink(binary().canonicalize().expect("the binary"), dir.join("skylark")).expect("link");
    for step in parse_steps(GUIDE) {
        let Step::Run { command, expected } = step else { panic!("the guide interrupts a command") };
        if command.contains("--cutover") {
            let errors = ["billing still has", "cache still has", "shipping still has", "--expect broker-a,broker-b"];
            migration.assert_refused(&format!("--cutover {users}"), &errors);
            source.stop_applications();
        }
        let command = command.replace("apache:9876", &old).replace("skylark:9876", migration.to);
        run_command(&dir, &format!("{command} {users}"), None, &expected);
    }
    // The source has delivered more messages by now, and the destination delivers them too.
    let report = migration.run(&format!("--cutover --expect broker-a,broker-b {users}"));
    assert!(report["copied"] == 0 && report["moved"] == 0 && report["mapping"][0].is_null(), "{report}");
    assert_eq!(source.resume(&migration), 0, "duplicates");

    migration.at_source(&format!("topic update %DLQ%shipping --perm rw {USER}"));
    assert!(migration.at_source(&format!("dlq resend shipping --all --yes {USER}")).contains("4 "));
    Migration { from: migration.to, to: &old }.assert_refused(&users, &["does not run Skylark"]);
}

fn move_the_stores(java: Java) {
    let cluster = Cluster::builder().start();
    let (old, mut source) = Source::start(java, "move", &cluster.dir);
    source.stop_applications();
    for name in BROKERS {
        let refused = Command::new(binary())
            .args(["store", "verify", "--dir"])
            .arg(cluster.dir.join(name))
            .output()
            .expect("run skylark");
        assert!(String::from_utf8_lossy(&refused.stderr).contains("storePathCommitLog"), "{refused:?}");
        std::os::unix::fs::symlink(format!("../{name}-log"), cluster.dir.join(name).join("commitlog")).expect("link");
    }
    let [broker, _other] = start_brokers_with(&cluster, BROKERS, SETTINGS);
    source.resume(&Migration { from: &old, to: &cluster.namesrv.namesrv });

    // A restored backup still has Apache's pop records.
    assert!(broker.stop().success());
    for (command, name) in [("export", BROKERS[0]), ("import", "restored")] {
        let mut skylark = Command::new(binary());
        let output = skylark.args(["store", command, "backup", "--dir", name]).current_dir(cluster.dir.path()).output();
        assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{output:?}");
    }
    let users = |name: &str| cluster.dir.join(name).join("config/users.json");
    if users(BROKERS[0]).exists() {
        std::fs::copy(users(BROKERS[0]), users("restored")).expect("copy the users");
    }
    // The brokers share one log file, and only the first has pops.
    let log = cluster.start_broker("restored", SETTINGS).stderr();
    assert_eq!(log.matches("unacknowledged pops").count(), usize::from(matches!(java, Java::Aged5)), "{log}");
}

struct Source {
    run: JavaRun,
    input: ChildStdin,
}

impl Source {
    /// Returns the address of the NameServer once the applications run.
    fn start(java: Java, method: &str, dir: &TempDir) -> (String, Self) {
        let [namesrv, a, b] = [(); 3].map(|()| reserve_address("127.0.0.1"));
        let path = dir.path().display().to_string();
        let mut run =
            java.prepare().with_open_modules().start(dir.path(), &[method, &path, SETTINGS, &namesrv, &a, &b]);
        run.wait_for_report("running");
        if matches!(java, Java::Aged5) {
            let command = format!("admin setConsumeMode -c DefaultCluster -t smoke -g workers -m POP {USER}");
            Migration { from: &namesrv, to: "" }.at_source(&command);
        }
        (namesrv, Self { input: run.take_stdin(), run })
    }

    fn stop_applications(&mut self) {
        writeln!(self.input).expect("stop the applications");
        self.run.wait_for_report("stopped");
    }

    /// Runs the applications on the destination until they have received everything. Returns the number of duplicates.
    fn resume(&mut self, migration: &Migration<'_>) -> u64 {
        migration.at_destination(&format!("dlq resend shipping --all --yes {USER}"));
        writeln!(self.input, "{}", migration.to).expect("resume the applications");
        let [received, unexpected, early, reordered, duplicates] =
            ["received", "unexpected", "early", "reordered", "duplicates"]
                .map(|kind| self.run.wait_for_report(kind)["count"].as_u64().expect("a count"));
        println!("{received} messages, {duplicates} duplicates");
        assert_eq!([unexpected, early, reordered], [0; 3]);
        assert!(!migration.at_destination(&format!("status --json {USER}")).contains("messages-lost"));
        duplicates
    }
}
