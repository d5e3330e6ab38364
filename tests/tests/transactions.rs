//! Tests transactions (commit, rollback, check and discard; DEL-5), request-reply and recall with the official Java
//! clients 4.9.8 and 5.3.3. The cases are `FollowupCases` and `RecallCases` in `tests/java`.

use skylark_tests::{Connection, Java, Options, Server, TempDir, wait_for};
use std::collections::BTreeSet;
use std::time::Duration;

const SHORT_TIMEOUTS: [&str; 6] =
    ["--transaction-time-out", "1000", "--transaction-check-interval", "2000", "--transaction-check-max", "4"];

#[test]
fn java_4_transactions_and_request_reply() {
    run_cases(Java::Cases4, &["endsTransactions", "answersRequests"]);
}

#[test]
fn java_5_transactions_request_reply_and_recall() {
    run_cases(Java::Cases5, &["endsTransactions", "answersRequests", "takesBack"]);
}

fn run_cases(java: Java, cases: &[&str]) {
    let client = java.prepare();
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default().with(&SHORT_TIMEOUTS));
    for case in cases {
        server.create_topic(&format!("followup-{case}"), 4);
    }
    let arguments = [&[&*server.namesrv, "followup"], cases].concat();
    let (succeeded, reports) = client.start_cases(tmp.path(), &arguments).finish();
    assert_eq!(reports.len(), cases.len(), "{reports:?}");
    for report in &reports {
        assert!(report["error"].is_null(), "{report}");
    }
    assert!(succeeded, "{reports:?}");
    server.assert_healthy();
    assert!(server.stop().success(), "the server did not stop cleanly");
}

/// Apache RocketMQ 5.3.3 sends transaction checks for exactly the transactions that were left open in Skylark's store.
/// When the store moves back, Skylark discards the half messages that are still unresolved.
#[test]
fn open_transactions_survive_store_migration() {
    const TOPIC: &str = "store-half";
    const DISCARD_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
    let tmp = TempDir::new();
    let java = Java::Broker.prepare();
    let server = Server::start(&tmp, &Options::default());
    server.create_topic(TOPIC, 1);
    let mut conn = server.connect();
    for (body, outcome) in [("committed", "8"), ("rolled back", "12"), ("open", "0"), ("also open", "0")] {
        let properties = format!("UNIQ_KEY\u{1}{body}\u{2}TRAN_MSG\u{1}true\u{2}PGROUP\u{1}P\u{2}");
        conn.start_send_with(TOPIC, 0, &properties, body.as_bytes()).expect("write to the server");
        let sent = conn.read_response().expect("response");
        assert_eq!(sent.code, 0, "{}", sent.remark);
        let at = u64::from_str_radix(&sent.fields["msgId"][16..], 16).expect("a position").to_string();
        let end = [
            ("producerGroup", "P"),
            ("tranStateTableOffset", &sent.fields["queueOffset"]),
            ("commitLogOffset", &at),
            ("commitOrRollback", outcome),
            ("fromTransactionCheck", "false"),
        ];
        conn.call_ok(37, &end);
    }
    assert!(server.stop().success());

    // Apache RocketMQ stores a new copy of a half message on each transaction check. Wait for six half messages: the
    // four originals, plus a copy for each of the two open transactions.
    let dir = tmp.join("store").display().to_string();
    let file = tmp.join("manifest").display().to_string();
    let arguments = ["--dir", &dir, "--manifest", &file, "--check", "500", "--await", "RMQ_SYS_TRANS_HALF_TOPIC=6"];
    let (succeeded, reports) = java.start(tmp.path(), &arguments).finish();
    assert!(succeeded, "{reports:?}");

    // With no checks to make, the broker discards every transaction that it finds open.
    let no_checks = [&SHORT_TIMEOUTS[..5], &["0"]].concat();
    let server = Server::start(&tmp, &Options::default().with(&no_checks));
    let mut namesrv = Connection::connect(&server.namesrv).expect("a connection to the NameServer");
    let mut conn = server.connect().allow_missing_crc();
    let mut bodies = |topic: &str| -> BTreeSet<String> {
        let records = conn.pull_all(topic, 0, 0);
        records.iter().map(|record| String::from_utf8_lossy(&record.body).into_owned()).collect()
    };
    wait_for("both half messages to be discarded", Duration::from_mins(1), || {
        (namesrv.has_route(DISCARD_TOPIC) && bodies(DISCARD_TOPIC).len() >= 2).then_some(())
    });
    assert_eq!(bodies(DISCARD_TOPIC), ["also open", "open"].map(String::from).into());
    assert_eq!(bodies(TOPIC), ["committed".to_owned()].into());
}
