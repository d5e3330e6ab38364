//! Runs the commands of the migration guide against two brokers of Apache RocketMQ 5.5.0, under the load of an ordered
//! Java producer and consumer (BRG-12).

use std::io::Write as _;

use skylark_tests::{Cluster, Connection, Java, TempDir, binary, wait_for};

use crate::cli_migrate::{Migration, TIMEOUT, bodies, check_pending_messages, start_brokers};
use crate::tutorial::{Step, parse_steps, run_command};

const GUIDE: &str = include_str!("../../docs/operate/migrate-from-apache.md");
const BROKERS: [&str; 2] = ["broker-a", "broker-b"];

#[test]
fn the_guide_migrates_two_apache_brokers_under_ordered_load() {
    let (java, dir) = (Java::BrokerLatest.prepare(), TempDir::new());
    let store = dir.join("store").display().to_string();
    let mut apache = java.start(dir.path(), &["--dir", &store, "--serve", "true", "--second", BROKERS[1]]);
    let (old, _) = apache.wait_for_addresses();
    let cluster = Cluster::builder().start();
    let (brokers, new) = (start_brokers(&cluster, BROKERS), &cluster.namesrv.namesrv);
    let migration = Migration { from: &old, to: new };
    migration.at_source("topic create orders --queues 4");
    let connect = |address: &str| Connection::connect(address).expect("connect").allow_missing_crc();
    wait_for("the topic", TIMEOUT, || connect(&old).has_route("orders").then_some(()));
    let sources =
        BROKERS.map(|name| wait_for("the route", TIMEOUT, || connect(&old).route("orders", name).remove("0")));
    let mut load = java.start(dir.path(), &["--ordered-load", &old]);
    let mut input = load.take_stdin();
    load.wait_for_report("running");

    std::os::unix::fs::symlink(binary().canonicalize().expect("the binary"), dir.join("skylark")).expect("link");
    for step in parse_steps(GUIDE) {
        let Step::Run { command, expected } = step else { panic!("the guide interrupts a command") };
        if command.contains("--cutover") {
            migration.assert_refused("--cutover", &["still has consumers", "--expect broker-a,broker-b"]);
            writeln!(input).expect("stop the load");
            load.wait_for_report("stopped");
        }
        run_command(&dir, &command.replace("apache:9876", &old).replace("skylark:9876", new), None, &expected);
    }
    for (source, destination) in sources.iter().zip(&brokers) {
        for queue in 0..4 {
            assert!(bodies(source, "orders", queue) == bodies(&destination.broker, "orders", queue), "queue {queue}");
        }
    }

    // The load fails unless its consumer receives every message.
    writeln!(input, "{new}").expect("continue the load");
    let [received, reordered, duplicates] =
        ["received", "reordered", "duplicates"].map(|kind| load.wait_for_report(kind)["count"].clone());
    println!("migration from Apache: {received} messages, {reordered} out of order, {duplicates} duplicates");
    assert_eq!((reordered.as_str(), duplicates.as_str()), (Some("0"), Some("0")));

    check_pending_messages(&migration, &sources[0], "--expect broker-a,broker-b");
    Migration { from: new, to: &old }.assert_refused("", &["does not run Skylark"]);
}
