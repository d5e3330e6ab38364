//! Tests each call against one `skylark up` process.

use std::process::Command;

use skylark_tests::grpc::requests::{ack, duration, producer_settings, receive, resource, route, send};
use skylark_tests::grpc::{Client, Proto};
use skylark_tests::{Connection, Options, Server, TempDir, binary, wait_for};

use super::support::{
    ADMIN, NO_MESSAGE, OK, TIMEOUT, USERS, address_of, brokers_of, call_ok, cli, commit, delayed, ids, now_ms, recall,
    receive_ids, receive_some, send_ok, send_with, transactional,
};

const INVALID_ARGUMENT: u32 = 3;
const UNIMPLEMENTED: u32 = 12;

struct Fixture {
    client: Client,
    server: Server,
    _dir: TempDir,
}

fn start(settings: &str) -> Fixture {
    let dir = TempDir::new();
    let file = dir.join("broker.conf");
    std::fs::write(&file, settings).expect("write the config file");
    let server = Server::start(&dir, &Options::default().with(&["-c", &file.display().to_string()]));
    Fixture { client: Client::connect(&server.broker), server, _dir: dir }
}

#[test]
fn every_port_serves_grpc_beside_remoting() {
    let dir = TempDir::new();
    let mut command = Command::new(binary());
    command.args(["up", "--namesrv", "127.0.0.1:0", "--broker", "127.0.0.1:0", "--grpc-port", "0", "--json", "--dir"]);
    let server = Server::run(&dir, command.arg(dir.join("store")));
    server.create_topic("t", 1);
    let mut remoting = server.connect();
    for (offset, address) in (0..).zip([&server.broker, &server.namesrv, &server.grpc]) {
        let client = Client::connect(address);
        assert_eq!(brokers_of(&client, "t", address), Ok(vec![address.clone()]));
        assert_eq!(send_ok(&client, "t", "A1", &Proto::new()).number(4), offset);
        assert_eq!(remoting.max_offset("t", 0), offset + 1);
    }
}

#[test]
fn calls_need_a_client_id_but_no_settings() {
    let Fixture { client, .. } = &start("");
    assert_eq!(client.clone().with_id("").call("QueryRoute", &route("t", "127.0.0.1:1")).code(), 40017);
    assert_eq!(client.call("PullMessage", &Proto::new()).grpc_status, Some(UNIMPLEMENTED));
    // Python signs its calls even without credentials.
    let empty_credential = "MQv2-HMAC-SHA1 Credential=, SignedHeaders=x-mq-date-time, Signature=00";
    let client = client.clone().with_header("authorization", empty_credential);
    send_ok(&client, "t", "A1", &Proto::new());
    assert_eq!(receive_ids(&client, "g", "t"), ["A1"]);
    call_ok(&client.with_id("other"), "Heartbeat", &Proto::new().message(1, &resource("g")).int(2, 3));
}

#[test]
fn signatures_and_acls_are_checked() {
    let Fixture { client, server, .. } = &start(USERS);
    let code = |client: Client, topic| client.call("QueryRoute", &route(topic, &server.broker)).code();
    assert_eq!(code(client.clone().with_user(ADMIN[0], ADMIN[1]), "t"), OK);
    assert_eq!(code(client.clone().with_user(ADMIN[0], "wrong"), "t"), 40100);
    assert_eq!(code(client.clone(), "t"), 40100);

    // The signatures were computed with Python's hmac module.
    for (date, credential, signature) in [
        ("20260101T000000Z", "admin", "744D438196AF86606D44B8C9A7C8E0E0B2FFB22B"),
        ("20260101T000000Z", "admin//Rocketmq", "744d438196af86606d44b8c9a7c8e0e0b2ffb22b"),
        ("2026-01-01T08:00:00.5+08:00", "admin", "1d71451e8638a3fd6a983b77ae47e08d7e4f0519"),
    ] {
        let signed = |signature: &str| {
            let header =
                format!("MQv2-HMAC-SHA1 Credential={credential}, SignedHeaders=x-mq-date-time, Signature={signature}");
            client.clone().with_header("x-mq-date-time", date).with_header("authorization", &header)
        };
        assert_eq!(code(signed(signature), "t"), OK, "{date} {credential}");
        assert_eq!(code(signed(&format!("0{}", &signature[1..])), "t"), 40100, "{date} {credential}");
    }

    cli(&server.namesrv, "admin createUser -c DefaultCluster -u reader -p s3cret");
    cli(&server.namesrv, "admin createAcl -c DefaultCluster -s User:reader -r Topic:t* -a Sub");
    let reader = client.clone().with_user("reader", "s3cret");
    assert_eq!(code(reader.clone(), "t"), OK);
    assert_eq!(code(reader.clone(), "other"), 40100);
    assert_eq!(code(reader, "t2"), 40402, "only a user who may publish creates a topic");
}

#[test]
fn route_query_creates_a_topic_and_repeats_the_endpoint() {
    let Fixture { client, server, .. } = &start("");
    let topic = resource("new").string(1, "space");
    let queues = call_ok(client, "QueryRoute", &route("new", "192.0.2.1:18081").message(1, &topic)).all(2);
    assert_eq!(queues.iter().map(|queue| queue.number(2)).collect::<Vec<_>>(), [0, 1, 2, 3]);
    for queue in queues {
        assert_eq!((address_of(&queue).as_str(), queue.number(3)), ("192.0.2.1:18081", 4));
        assert_eq!((queue.get(1).text(1), queue.data(5)), ("space".into(), vec![1, 2, 3, 4]));
    }
    let mut namesrv = Connection::connect(&server.namesrv).expect("connect to the NameServer");
    wait_for("the topic's registration", TIMEOUT, || namesrv.has_route("new").then_some(()));
    assert_eq!(brokers_of(client, "not a name", &server.broker), Err(40002));
}

#[test]
fn missing_topic_is_reported_until_it_is_created() {
    let Fixture { client, server, .. } = &start("autoCreateTopicEnable=false");
    assert_eq!(brokers_of(client, "t", &server.broker), Err(40402));
    cli(&server.namesrv, "topic create t --type NORMAL");
    assert_eq!(call_ok(client, "QueryRoute", &route("t", &server.broker)).get(2).data(5), [1]);
    assert_eq!(send_with(client, "t", "A1", &Proto::new().int(6, 2).string(17, "key")).code(), 40014);
}

#[test]
fn telemetry_returns_settings_and_rejects_incomplete_ones() {
    let Fixture { client, .. } = &start("maxMessageSize=65536");
    let mut stream = client.open("Telemetry");
    stream.send(&producer_settings("t"));
    let command = stream.next().expect("the settings");
    let settings = command.get(2);
    assert_eq!((command.get(1).number(1), settings.get(5).number(2)), (OK, 65536));
    assert!(settings.get(3).number(1) > 0 && settings.get(3).has(2), "a backoff policy: {settings:?}");

    let mut stream = client.open("Telemetry");
    stream.send(&Proto::new().message(2, &Proto::new().int(1, 1)));
    assert_eq!(stream.finish().grpc_status, Some(INVALID_ARGUMENT));
}

#[test]
fn body_size_is_limited() {
    const LIMIT: usize = 4 << 20;
    let Fixture { client, .. } = &start("");
    for (len, code) in [(LIMIT, OK), (LIMIT + 1, 41301), (0, 41302)] {
        assert_eq!(client.call("SendMessage", &send("t", "A1", &vec![7; len])).code(), code, "{len} bytes");
    }
    // Some other clients cannot receive a message of this size.
    let java = client.clone().with_id("java").with_header("x-mq-language", "JAVA");
    let received = receive_some(&java, &receive("g", "t", 60_000, 1000));
    assert_eq!(received.iter().map(|message| message.data(4).len()).collect::<Vec<_>>(), [LIMIT]);
}

#[test]
fn delayed_message_is_delivered_when_due_unless_it_is_recalled() {
    let Fixture { client, .. } = &start("timerMaxDelaySec=60");
    assert_eq!(send_with(client, "t", "A0", &delayed(now_ms() + 120_000)).code(), 40012);
    let due = now_ms() + 3000;
    call_ok(client, "RecallMessage", &recall("t", &send_ok(client, "t", "A1", &delayed(due))));
    let sent = send_ok(client, "t", "A2", &delayed(due));
    assert_eq!(receive_ids(client, "g", "t"), ["A2"]);
    assert!(now_ms() >= due - 1000, "the timer has a precision of one second");
    assert_eq!(client.call("ReceiveMessage", &receive("g", "t", 60_000, 100)).code(), NO_MESSAGE);
    wait_for("the delivery time", TIMEOUT, || (now_ms() > due).then_some(()));
    assert_ne!(client.call("RecallMessage", &recall("t", &sent)).code(), OK);
}

#[test]
fn empty_poll_ends_with_a_timestamp_and_respects_the_deadline() {
    let Fixture { client, server, .. } = &start("");
    server.create_topic("t", 1);
    let hurried = client.clone().with_header("grpc-timeout", "1S");
    for (client, poll_ms) in [(client, 100), (&hurried, 3_600_000)] {
        let response = client.call("ReceiveMessage", &receive("g", "t", 60_000, poll_ms));
        assert_eq!((response.code(), response.messages.len()), (NO_MESSAGE, 2), "{}", response.remark());
        assert!(response.messages[1].has(3));
    }
}

#[test]
fn expired_and_malformed_handles_are_invalid() {
    let Fixture { client, .. } = &start("");
    send_ok(client, "t", "A1", &Proto::new());
    let first = receive_some(client, &receive("g", "t", 200, 1000)).remove(0);
    let second = receive_some(client, &receive("g", "t", 60_000, 1000)).remove(0);
    assert_eq!([first.get(3).number(16), second.get(3).number(16)], [1, 2]);
    let malformed = first.clone().message(3, &Proto::new().string(3, "A1").string(12, "nonsense"));
    for (message, code) in [(first, 40013), (malformed, 40013), (second, OK)] {
        assert_eq!(client.call("AckMessage", &ack("g", &message)).code(), code);
    }
}

#[test]
fn commit_succeeds_after_a_restart() {
    let dir = TempDir::new();
    let server = Server::start(&dir, &Options::default());
    let recovery = transactional().message(19, &duration(3_600_000));
    let sent = send_ok(&Client::connect(&server.broker), "t", "A1", &recovery);
    assert!(server.stop().success());
    let server = Server::start(&dir, &Options::default());
    let client = Client::connect(&server.broker);
    assert_eq!(client.call("ReceiveMessage", &receive("g", "t", 60_000, 100)).code(), NO_MESSAGE);
    call_ok(&client, "EndTransaction", &commit("t", &sent));
    assert_eq!(receive_ids(&client, "g", "t"), ["A1"]);
}

#[test]
fn tags_with_the_same_hash_are_distinguished() {
    let Fixture { client, server, .. } = &start("");
    server.create_topic("t", 1);
    for (id, tag) in [("A1", "BB"), ("A2", "Aa")] {
        send_ok(client, "t", id, &Proto::new().string(1, tag));
    }
    let request = receive("g", "t", 60_000, 1000).message(3, &Proto::new().int(1, 1).string(2, "Aa"));
    assert_eq!(ids(&receive_some(client, &request)), ["A2"]);
}

#[test]
fn higher_priorities_are_received_first() {
    let Fixture { client, server, .. } = &start("");
    cli(&server.namesrv, "topic create t --queues 8 --attribute message.type=PRIORITY");
    for priority in [3, 0, 7, 5, 1, 6, 2, 4] {
        send_ok(client, "t", &format!("A{priority}"), &Proto::new().int(6, 6).int(22, priority));
    }
    let request = receive("g", "t", 60_000, 1000).int(4, 1);
    for priority in (0..8).rev() {
        assert_eq!(ids(&receive_some(client, &request)), [format!("A{priority}")]);
    }
}

#[test]
fn refusal_of_a_compressed_message_names_the_accepted_encoding() {
    let cluster = skylark_tests::Cluster::builder().combined().start();
    let client = Client::connect(&cluster.namesrv.broker);
    let mut call = client.open("Heartbeat");
    call.send_bytes(&b"\x01\0\0\0\0"[..], false);
    let response = call.finish();
    assert_eq!((response.grpc_status, response.accept_encoding.as_deref()), (Some(12), Some("identity")));
}
