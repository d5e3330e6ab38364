//! Tests compatibility with the official Go client (`tests/go`).

use std::process::Command;

use skylark_tests::{Options, Server, TempDir};

/// Covers four send modes, a delay, a transaction, and clustering, orderly and broadcast consumption with tags and retries.
#[test]
fn go_client_sends_and_consumes() {
    let tmp = TempDir::new();
    // The first retry waits for delay level 3, which is 10 s by default.
    let mut server = Server::start(&tmp, &Options::default().with(&["--message-delay-level", "1s 1s 1s"]));
    server.create_topic("go", 4);
    let output = Command::new("go")
        .args(["run", ".", &server.namesrv, "go", "broker-a"])
        .current_dir("go")
        // Broadcast consumers store their offsets in this directory.
        .env("rocketmq.client.localOffsetStoreDir", tmp.path())
        .output()
        .unwrap_or_else(|error| panic!("cannot run go, which this test needs: {error}"));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    server.assert_healthy();
}
