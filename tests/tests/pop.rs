//! Tests pop consumption with the official Java client 5.3.3 (`PopCases` in `tests/java`). An unacknowledged message is
//! redelivered and eventually dead-lettered (DEL-1), consumers share queues as they join and leave, and orderly pop
//! preserves queue order (ORD-4).

use skylark_tests::{Java, Options, Server, TempDir};

const CASES: [&str; 4] = ["popsAndTriesAgain", "popsAndGivesUp", "popsTogether", "popsInOrder"];

#[test]
fn java_client_pops() {
    let client = Java::Cases5.prepare();
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    for case in CASES {
        server.create_topic(&format!("pop-{case}"), 4);
    }
    let arguments = [&[&*server.namesrv, "pop"], &CASES[..]].concat();
    let (succeeded, reports) = client.start_cases(tmp.path(), &arguments).finish();
    assert_eq!(reports.len(), CASES.len(), "{reports:?}");
    for report in &reports {
        assert!(report["error"].is_null(), "{report}");
    }
    assert!(succeeded, "{reports:?}");
    server.assert_healthy();
    assert!(server.stop().success(), "the server did not stop cleanly");
}
