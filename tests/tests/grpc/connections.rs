//! Tests how gRPC connections start, share their log writes, cancel calls and end.

use skylark_tests::grpc::{Call, Client, Proto, negotiate, requests};
use skylark_tests::{Options, Server, TempDir};

pub(super) const TOPIC: &str = "orders";
pub(super) const OK: i64 = 20000;
/// An invisible time that no test outlasts.
pub(super) const HOUR_MS: i64 = 3_600_000;

/// Starts a server with additional `settings`.
pub(super) fn start(tmp: &TempDir, options: Options, settings: &str) -> Server {
    let config = tmp.join("broker.conf");
    std::fs::write(&config, settings).expect("write the settings");
    Server::start(tmp, &options.with(&["-c", config.to_str().expect("a UTF-8 path")]))
}

pub(super) fn send(client: &Client, body: &[u8]) -> i64 {
    client.call("SendMessage", &requests::send(TOPIC, "0123456789ABCDEF", body)).code()
}

/// Waits for the messages of a group's next receive.
fn receive(client: &Client, group: &str) -> Vec<Proto> {
    client.call("ReceiveMessage", &requests::receive(group, TOPIC, HOUR_MS, 20_000)).received()
}

#[test]
fn every_client_port_serves_grpc_with_and_without_tls() {
    let tmp = TempDir::new();
    let server = start(&tmp, Options::default(), "");
    server.create_topic(TOPIC, 1);
    for address in [&server.namesrv, &server.broker] {
        assert_eq!([Client::connect(address), Client::connect_tls(address)].map(|client| send(&client, b"x")), [OK; 2]);
        assert_eq!(negotiate(address, &["grpc-exp", "h2"]).as_deref(), Some("h2"));
        for others in [&["h2", "http/1.1"][..], &["http/1.1"], &[]] {
            assert_eq!(negotiate(address, others), None, "{others:?} must not get HTTP/2");
        }
    }
}

#[test]
fn browser_requests_are_rejected_sec_11() {
    let tmp = TempDir::new();
    let server = start(&tmp, Options::default(), "");
    server.create_topic(TOPIC, 1);
    let client = Client::connect(&server.namesrv);
    for (name, value, status) in [
        ("origin", "https://example.org", 403),
        ("sec-fetch-mode", "no-cors", 403),
        ("content-type", "text/plain", 415),
        ("content-type", "application/grpc-web", 415),
    ] {
        let response =
            client.clone().with_header(name, value).call("SendMessage", &requests::send(TOPIC, "AB", b"bad"));
        assert_eq!(response.http_status, status, "{name}: {value}");
    }
    assert_eq!(send(&client, b"good"), OK);
    assert_eq!(receive(&client, "g").iter().map(|message| message.data(4)).collect::<Vec<_>>(), [b"good"]);
}

#[test]
fn port_that_enforces_tls_explains_why_it_refuses_plaintext() {
    let tmp = TempDir::new();
    let server = start(&tmp, Options::default(), "tls.server.mode=enforcing\n");
    let route = requests::route(TOPIC, &server.namesrv);
    let refused = Client::connect(&server.namesrv).call("QueryRoute", &route);
    assert!(refused.grpc_status == Some(16) && refused.grpc_message.contains("requires TLS"), "{refused:?}");
    assert_eq!(Client::connect_tls(&server.namesrv).call("QueryRoute", &route).code(), OK);
}

#[test]
fn concurrent_sends_with_sync_flush_are_each_stored_once() {
    let tmp = TempDir::new();
    let server = start(&tmp, Options::sync(), "");
    server.create_topic(TOPIC, 1);
    let client = Client::connect(&server.broker);
    let begin = |n: i64| client.begin("SendMessage", &requests::send(TOPIC, &format!("{n:016X}"), &[7; 1024]));
    let calls: Vec<_> = (0..1000).map(begin).collect();
    let responses: Vec<_> = calls.into_iter().map(Call::finish).collect();
    assert!(responses.iter().all(|response| response.code() == OK));
    let mut offsets: Vec<_> = responses.iter().map(|response| response.message().get(2).number(4)).collect();
    offsets.sort_unstable();
    assert_eq!(offsets, (0..1000).collect::<Vec<_>>());
}

#[test]
fn messages_of_a_canceled_receive_are_available_at_once() {
    let tmp = TempDir::new();
    let server = start(&tmp, Options::default(), "");
    server.create_topic(TOPIC, 1);
    let client = Client::connect(&server.broker);
    let request = |group| requests::receive(group, TOPIC, HOUR_MS, 20_000);
    // The calls of a connection start in order, so the poll is suspended once the later call has been answered.
    let poll = client.begin("ReceiveMessage", &request("waiting"));
    assert_eq!(client.call("QueryRoute", &requests::route(TOPIC, &server.broker)).code(), OK);
    drop(poll);
    assert_eq!(send(&client, &vec![1; 1 << 20]), OK);
    assert_eq!(receive(&client, "waiting").len(), 1);

    for (group, closes_connection) in [("reset", false), ("closed", true)] {
        let stalled = Client::connect_with_window(&server.broker, 1024);
        let mut call = stalled.begin("ReceiveMessage", &request(group));
        call.wait_for_headers();
        let _kept = if closes_connection {
            drop(stalled);
            (None, Some(call))
        } else {
            drop(call);
            (Some(stalled), None)
        };
        let attempts: Vec<_> = receive(&client, group).iter().map(|message| message.get(3).number(16)).collect();
        assert_eq!(attempts, [1], "{group}: an unwritten response is not a delivery attempt");
    }

    // A client that has reached its deadline discards the response, even if its reset has not arrived yet.
    let late = client.clone().with_header("grpc-timeout", "1n").call("ReceiveMessage", &request("late"));
    assert_eq!(late.grpc_status, Some(4));
    assert_eq!(receive(&client, "late").len(), 1);
}

#[test]
fn message_that_cannot_be_downloaded_in_time_counts_an_attempt_and_is_logged() {
    let tmp = TempDir::new();
    let server = start(&tmp, Options::default(), "");
    server.create_topic(TOPIC, 1);
    let client = Client::connect(&server.broker);
    assert_eq!(send(&client, &vec![1; 1 << 20]), OK);
    let stalled = Client::connect_with_window(&server.broker, 1024).with_header("grpc-timeout", "4S");
    let mut call = stalled.begin("ReceiveMessage", &requests::receive("slow", TOPIC, HOUR_MS, 1000));
    call.wait_for_headers();
    let attempts: Vec<_> = receive(&client, "slow").iter().map(|message| message.get(3).number(16)).collect();
    assert_eq!(attempts, [2]);
    assert!(server.stderr().contains("did not download a message before its deadline"), "{}", server.stderr());
}

#[test]
fn shutdown_ends_open_calls_with_a_status() {
    let tmp = TempDir::new();
    let server = start(&tmp, Options::default(), "");
    server.create_topic(TOPIC, 1);
    let client = Client::connect(&server.namesrv);
    let poll = client.begin("ReceiveMessage", &requests::receive("g", TOPIC, HOUR_MS, 20_000));
    let mut telemetry = client.open("Telemetry");
    telemetry.send(&requests::producer_settings(TOPIC));
    assert_eq!(telemetry.next().expect("the settings").get(1).number(1), OK);
    assert!(server.stop().success());
    assert_eq!(telemetry.finish().grpc_status, Some(14));
    let response = poll.finish();
    assert!(response.code() != OK && response.received().is_empty(), "{response:?}");
}
