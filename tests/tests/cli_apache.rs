//! Tests the command line against Apache RocketMQ's NameServer and broker. The JVM starts slowly, so one test runs all
//! checks. Each check uses its own topics and groups.

use std::process::Command;

use skylark_tests::{Java, Options, Server, TempDir, binary};

use crate::cli_nouns::{Cli, check_groups, check_topics, dead_letters};

#[test]
fn commands_work_against_apache() {
    let tmp = TempDir::new();
    let dir = tmp.join("store").display().to_string();
    let mut java = Java::Broker.prepare().start(tmp.path(), &["--dir", &dir, "--serve", "true"]);
    // The broker is named `broker-a`.
    let (namesrv, broker) = &java.wait_for_addresses();
    check_topic_list(namesrv);
    check_history_is_refused(namesrv, broker);
    crate::cli_status::check_apache(namesrv);
    crate::cli_bench::check_apache(namesrv);
    let cli = Cli { namesrv, brokers: 1, user: None };
    check_topics(cli, true);
    check_groups(cli);
    // Both checks mostly wait.
    std::thread::scope(|scope| {
        scope.spawn(|| dead_letters::check_resend(cli));
        dead_letters::check_java_resend(cli, &tmp, &["resendToPush", "resendToOrdered"]);
    });
}

/// Apache's broker never dead-letters the messages of a Java pop consumer, so only this test has a pop case.
#[test]
fn java_consumers_receive_resent_dead_letters_from_skylark() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let cli = Cli { namesrv: &server.namesrv, brokers: 1, user: None };
    cli.create_topic("java-resendToPop", 4);
    cli.text("admin updateSubGroup -c DefaultCluster -g group-java-resendToPop -r 0");
    cli.text("admin setConsumeMode -c DefaultCluster -g group-java-resendToPop -t java-resendToPop -m POP");
    dead_letters::check_java_resend(cli, &tmp, &["resendToPush", "resendToOrdered", "resendToPop"]);
}

fn check_topic_list(namesrv: &str) {
    let output = Command::new(binary()).args(["topic", "list", "-n", namesrv]).output().expect("run skylark");
    assert!(String::from_utf8_lossy(&output.stdout).lines().any(|topic| topic == "TBW102"), "{output:?}");
}

/// The console relies on this response code to detect a server that keeps no history.
fn check_history_is_refused(namesrv: &str, broker: &str) {
    for args in [&["brokerHistory", "-b", broker][..], &["departedBrokers"]] {
        let output =
            Command::new(binary()).arg("admin").args(args).args(["-n", namesrv]).output().expect("run skylark");
        assert!(String::from_utf8_lossy(&output.stderr).contains("(REQUEST_CODE_NOT_SUPPORTED)"), "{output:?}");
    }
}
