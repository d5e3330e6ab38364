//! Tests sending with `POST /topics` and streaming with `GET /topics` (WEB-1).

mod access;
mod brokers;
pub mod client;
mod cluster;

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::json;
use skylark_tests::{Connection, Options, Server, TempDir, code, metrics, wait_for};

use self::client::{Http, get, post, stream};

const TIMEOUT: Duration = Duration::from_mins(1);
const MAX_MESSAGE_SIZE: usize = 4 << 20;
const DELETE_EXPIRED_COMMITLOG: i32 = 329;

/// Starts `skylark up` with the given lines in its configuration file.
fn start(tmp: &TempDir, settings: &str, arguments: &[&str]) -> Server {
    let file = tmp.join("broker.conf");
    std::fs::write(&file, settings).expect("write the configuration file");
    Server::start(tmp, &Options::default().with(&["-c", &file.display().to_string()]).with(arguments))
}

fn resume(id: &str) -> String {
    format!("Last-Event-ID: {id}")
}

#[test]
fn message_keeps_its_fields_and_any_body() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::sync());
    server.create_topic("news", 1);
    let mut events = stream(&server.namesrv, "/topics/news", &[]);
    let mut http = Http::connect(&server.namesrv);

    let text = "line\n\nevent: end\r\ndata: \"é\"\u{0}\u{2028}";
    let path = "/topics/news?tag=a%0Ab&key=k1&key=k2&orderKey=o&property.Town=K%C3%B6ln+Ost";
    let sent = http.post(path, &["Content-Type: text/plain"], text.as_bytes()).ok();
    assert_eq!((&sent["queue"], &sent["offset"]), (&json!(0), &json!(0)));
    let message = events.expect("message").data;
    let expected = json!({
        "topic": "news", "queue": 0, "offset": 0, "messageId": sent["messageId"], "storedAt": message["storedAt"],
        "tag": "a\nb", "keys": ["k1", "k2"], "orderKey": "o", "contentType": "text/plain",
        "properties": { "Town": "Köln Ost" }, "body": text,
    });
    assert_eq!(message, expected);
    assert_eq!(server.connect().query_by_key("news", "k2")[0].body, text.as_bytes());

    http.post("/topics/news", &[], &[0xfb, 0xff, 0xfe].repeat(10_000)).ok();
    assert_eq!(events.expect("message").data["bodyBase64"], "+//+".repeat(10_000));

    http.write_head("POST", "/topics/news?delayMs=1", &["Transfer-Encoding: chunked", "Expect: 100-continue"]);
    assert_eq!(http.read_response().status, 100);
    http.write(b"3\r\nin \r\n6\r\nchunks\r\n0\r\n\r\n");
    assert!(http.read_response().ok()["offset"].is_null(), "a delayed message has no offset yet");
    assert_eq!(events.body(), "in chunks");

    // Client libraries compress large bodies. The server decompresses them, or names the compression of a corrupt one.
    let hello = [0x78, 0x9c, 0xcb, 0x48, 0xcd, 0xc9, 0xc9, 0x07, 0x00, 0x06, 0x2c, 0x02, 0x15];
    for (sys_flag, body) in [("769", &hello[..]), ("513", b"\x28\xb5\x2f\xfd\x20\x04\x21\0\0zstd"), ("257", b"lz4")] {
        let mut fields = Connection::send_fields("news", "0", "");
        fields[5] = ("f", sys_flag);
        assert_eq!(server.connect().call(code::SEND_MESSAGE_V2, &fields, body).expect("a response").code, 0);
    }
    assert_eq!([events.body(), events.body()], ["hello", "zstd"]);
    let message = events.expect("message").data;
    assert_eq!((&message["compression"], &message["bodyBase64"]), (&json!("lz4"), &json!("bHo0")));

    assert!(!metrics(&server.broker).contains("consumer_lag_messages{"), "a stream must leave no offsets behind");
}

#[test]
fn idempotency_key_survives_a_restart_and_a_kill() {
    // This test covers guarantee DEL-18. The log spans segments, and has records that exceed one read of recovery.
    let tmp = TempDir::new();
    let settings = "mappedFileSizeCommitLog=8388608\n";
    let send = |server: &Server, keys: std::ops::Range<usize>| -> Vec<_> {
        let send = |key| {
            let body = vec![b'x'; if key % 2 == 0 { 3 << 20 } else { 1 }];
            post(&server.broker, "/topics/t", &[&format!("Idempotency-Key: {key}")], &body).ok()
        };
        keys.map(send).collect()
    };
    let server = start(&tmp, settings, &[]);
    let mut first = send(&server, 0..6);
    server.stop();
    let server = start(&tmp, settings, &[]);
    first.extend(send(&server, 6..8));
    server.kill();
    let server = start(&tmp, settings, &[]);
    for result in &mut first {
        assert_eq!(std::mem::replace(&mut result["duplicate"], true.into()), false);
    }
    assert_eq!(send(&server, 0..8), first);
    assert_eq!(post(&server.broker, "/topics/t", &["Idempotency-Key: 1"], b"y").ok()["contentDiffers"], true);
    assert_eq!((0..4).map(|queue| server.connect().max_offset("t", queue)).sum::<i64>(), 8);
    let header = format!("Idempotency-Key: {}", "k".repeat(256));
    post(&server.broker, "/topics/t", &[&header], b"x").assert_error(400, "bad_request", "255 bytes");
}

#[test]
fn bad_requests_are_refused_with_their_cause() {
    let tmp = TempDir::new();
    let server = start(&tmp, "autoCreateTopicEnable=false\nclientMessagesPerSecond=1\nmaxLightQueues=1\n", &[]);
    server.create_topic("t", 1);
    let address = &server.broker;
    for (path, hint) in [
        ("/topics/", "invalid topic name"),
        ("/topics/t/", "invalid lite topic name"),
        ("/topics/t?tags=a", "\"tags\""),
        ("/topics/t?tag=a&tag=b", "only one tag"),
        ("/topics/t?key=a+b", "whitespace"),
        ("/topics/t?tag=", "empty"),
        ("/topics/t?tag=%FF", "UTF-8"),
        ("/topics/t?delayMs=-1", "milliseconds"),
        ("/topics/t?property.a=1&property.a=2", "twice"),
        ("/topics/t?property.WAIT=false", "reserved"),
        ("/topics/t/a?sub=b", "already names"),
    ] {
        post(address, path, &[], b"x").assert_error(400, "bad_request", hint);
    }
    post(address, "/topics/t", &[], b"").assert_error(400, "bad_request", "empty");
    post(address, "/topics/t", &["Content-Encoding: gzip"], b"x").assert_error(415, "bad_request", "Content-Encoding");
    post(address, "/topics/missing", &[], b"x").assert_error(404, "not_found", "skylark topic create");
    get(address, "/topics/missing", &[]).assert_error(404, "not_found", "skylark topic create");
    get(address, "/topics/t?from=today", &[]).assert_error(400, "bad_request", "Unix time");
    get(address, "/topics/t", &[&resume("7")]).assert_error(400, "bad_request", "malformed");
    assert_eq!(get(address, "/topics/t", &[&format!("X: {}", "x".repeat(32 << 10))]).status, 431);
    assert_eq!(server.connect().max_offset("t", 0), 0);

    assert_eq!(post(address, "/topics/t/a", &[], b"x").status, 200);
    post(address, "/topics/t/b", &[], b"x").assert_error(503, "lite_topic_limit", "maxLightQueues");
    assert_eq!(post(address, "/topics/t/a", &[], b"x").status, 200);

    // The quota of a connection spans its requests.
    let mut http = Http::connect(address);
    let refused = (0..100).map(|_| http.post("/topics/t", &[], b"x")).find(|response| response.status != 200);
    let refused = refused.expect("a request above the quota");
    refused.assert_error(429, "quota_exceeded", "clientMessagesPerSecond");
    assert!(refused.header("retry-after").is_some_and(|seconds| seconds != "0"));
}

#[test]
fn largest_message_reaches_slow_readers_without_a_copy_each() {
    const READERS: u64 = 5;
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default());
    let address = &server.namesrv;
    let too_large = vec![b'x'; MAX_MESSAGE_SIZE + 1];
    post(address, "/topics/big", &[], &too_large).assert_error(413, "too_large", "maxMessageSize");
    let mut http = Http::connect(address);
    http.write_head("POST", "/topics/big", &["Content-Length: 99999999999", "Expect: 100-continue"]);
    assert_eq!(http.read_response().status, 413, "the server must not ask for the body");
    let mut http = Http::connect(address);
    http.write_head("POST", "/topics/big", &["Transfer-Encoding: chunked"]);
    http.write(&[format!("{:x}\r\n", too_large.len()).as_bytes(), &too_large, b"\r\n0\r\n\r\n"].concat());
    assert_eq!(http.read_response().status, 413);

    // Chunk boundaries fall inside the two-byte characters, and each quote doubles in JSON.
    let body = "é\"é".repeat(MAX_MESSAGE_SIZE / 5) + "done";
    assert_eq!(body.len(), MAX_MESSAGE_SIZE);
    for _ in 0..2 {
        post(address, "/topics/big?orderKey=k", &[], body.as_bytes()).ok();
    }
    let before = cfg!(target_os = "linux").then(|| server.memory("RssAnon"));
    let mut readers: Vec<_> = (0..READERS).map(|_| stream(address, "/topics/big?from=first", &[])).collect();
    assert!(readers[0].body() == body && readers[0].body() == body);
    if let Some(before) = before {
        let growth = server.memory("RssAnon").saturating_sub(before);
        assert!(growth < READERS * MAX_MESSAGE_SIZE as u64 / 2, "{READERS} stalled readers use {growth} bytes");
    }
    drop(readers);
    wait_for("the server to notice the departed readers", TIMEOUT, || {
        metrics(address).contains("\nskylark_connections 2\n").then_some(())
    });
    server.assert_healthy();
}

#[test]
fn stream_reads_a_new_queue_without_waiting_for_its_keep_alive() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    server.create_topic("orders", 1);
    let mut events = stream(&server.namesrv, "/topics/orders", &[]);
    server.create_topic("orders", 2);
    server.connect().send("orders", 1, "", b"new queue").expect("a response").expect("an acknowledgment");
    assert_eq!(events.expect("message").data["body"], "new queue");
    assert_eq!(events.keep_alives, 0);
}

#[test]
fn stream_resumes_in_all_queues_across_a_restart() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    server.create_topic("orders", 4);
    let send = |server: &Server, query: &str, body: &str| {
        post(&server.namesrv, &format!("/topics/orders?{query}"), &[], body.as_bytes()).ok();
    };
    send(&server, "tag=Aa", "before the start");
    // This client disconnects before its first message.
    let start_id = stream(&server.namesrv, "/topics/orders", &[]).start_id;
    let mut missing: BTreeSet<String> = (0..10).map(|n| n.to_string()).collect();
    for body in &missing {
        send(&server, "tag=Aa", body);
        // The two tags have the same hash.
        send(&server, "tag=BB", "filtered");
        send(&server, &format!("tag=Aa&orderKey={body}"), &format!("keyed {body}"));
    }
    missing.extend((0..10).map(|n| format!("keyed {n}")));
    let mut events = stream(&server.namesrv, &format!("/topics/orders?tag=Aa&tag=c&lastEventId={start_id}"), &[]);
    let mut last_id = String::new();
    for _ in 0..7 {
        let event = events.expect("message");
        assert!(missing.remove(event.data["body"].as_str().expect("a body")), "{event:?}");
        last_id = event.id;
    }
    drop(events);
    let waiting = stream(&server.broker, "/topics/orders", &[]);
    assert!(server.stop().success());
    let end_id = waiting.assert_ends("shutting_down");

    let server = Server::start(&tmp, &Options::default());
    // The header takes precedence over both parameters.
    let path = format!("/topics/orders?tag=Aa&from=first&lastEventId={start_id}");
    let mut events = stream(&server.namesrv, &path, &[&resume(&last_id)]);
    while !missing.is_empty() {
        let body = events.body();
        assert!(missing.remove(&body), "{body} was repeated or not filtered");
    }

    // A resumed stream also covers a queue that was added in between.
    server.create_topic("orders", 5);
    server.connect().send("orders", 4, "Aa", b"new queue").expect("a response").expect("stored");
    let message = stream(&server.namesrv, "/topics/orders", &[&resume(&end_id)]).expect("message").data;
    assert_eq!(message["body"], "new queue");
    let mut events = stream(&server.namesrv, &format!("/topics/orders?from={}", message["storedAt"]), &[]);
    assert_eq!(events.body(), "new queue");
}

#[test]
fn expired_position_is_reported_as_a_gap() {
    let tmp = TempDir::new();
    let server = start(&tmp, "mappedFileSizeCommitLog=1048576\nmaxMessageSize=400000\nfileReservedTime=0\n", &[]);
    server.create_topic("t", 1);
    let paths = ["/topics/t", "/topics/t/a"];
    let ids = paths.map(|path| stream(&server.broker, path, &[]).start_id);
    for _ in 0..4 {
        post(&server.broker, "/topics/t/a", &[], &vec![b'x'; 400_000]).ok();
    }
    let mut connection = server.connect();
    let first = wait_for("retention to delete a segment", TIMEOUT, || {
        connection.call_ok(DELETE_EXPIRED_COMMITLOG, &[]);
        Some(connection.min_offset("t", 0)).filter(|first| *first > 0)
    });
    for (path, id) in paths.iter().zip(ids) {
        let mut events = stream(&server.broker, path, &[&resume(&id)]);
        assert_eq!(events.expect("gap").data, json!({ "queue": 0, "from": 0, "to": first }), "{path}");
        assert_eq!(events.expect("message").data["offset"], first);
        let mut events = stream(&server.broker, &format!("{path}?from=first"), &[]);
        assert_eq!(events.expect("message").data["offset"], first, "a start at the first message is no gap");
    }
}

#[test]
fn position_from_before_a_restore_moves_back_to_the_new_messages() {
    let tmp = TempDir::new();
    let restored = TempDir::new();
    let start_with = |dir: &TempDir, bodies: &[&str]| {
        let server = Server::start(dir, &Options::default());
        server.create_topic("t", 1);
        for body in bodies {
            post(&server.broker, "/topics/t/a", &[], body.as_bytes()).ok();
        }
        server
    };
    assert!(start_with(&restored, &["saved"]).stop().success());
    let server = start_with(&tmp, &["saved", "lost", "lost"]);
    let paths = ["/topics/t", "/topics/t/a"];
    let ids = paths.map(|path| stream(&server.broker, path, &[]).start_id);
    assert!(server.stop().success());
    let server = start_with(&restored, &["new1", "new2", "new3"]);
    for (path, id) in paths.iter().zip(ids) {
        let mut events = stream(&server.broker, path, &[&resume(&id)]);
        assert_eq!(events.expect("gap").data, json!({ "queue": 0, "from": 3, "to": 1 }), "{path}");
        assert_eq!([events.body(), events.body(), events.body()], ["new1", "new2", "new3"]);
    }
}

#[test]
fn curl_sends_and_streams() {
    let tmp = TempDir::new();
    let server = Server::start(&tmp, &Options::default());
    let url = format!("http://{}/topics/hello", server.namesrv);
    let curl = |arguments: &[&str]| {
        let mut command = Command::new("curl");
        command.args(["--silent", "--fail", "--noproxy", "*", "--max-time", "60"]).args(arguments);
        command.stdout(Stdio::piped()).spawn()
    };
    let Ok(sender) = curl(&["-d", "one apple", &url]) else { return skylark_tests::skip("curl is not installed") };
    assert!(sender.wait_with_output().expect("wait for curl").status.success());
    // nginx uses HTTP/1.0 for its upstreams by default.
    for version in ["--http1.1", "--http1.0"] {
        let mut reader = curl(&["-N", version, &format!("{url}?from=first")]).expect("run curl");
        let mut lines = BufReader::new(reader.stdout.take().expect("stdout is piped")).lines().map_while(Result::ok);
        let has_message = lines.any(|line| line.ends_with(r#""body":"one apple"}"#));
        reader.kill().expect("stop curl");
        reader.wait().expect("wait for curl");
        assert!(has_message, "{version}");
    }
}

#[test]
fn idle_connection_of_a_trusted_proxy_outlives_that_of_a_client() {
    let first = TempDir::new();
    let second = TempDir::new();
    let servers = [start(&first, "trustedProxies=127.0.0.1", &[]), start(&second, "", &[])];
    let mut proxy = Http::connect(&servers[0].namesrv);
    proxy.post("/topics/t", &[], b"x").ok();
    let mut client = TcpStream::connect(&servers[1].namesrv).expect("connect");
    client.write_all(b"POST /topics/t HTTP/1.1\r\nContent-Length: 1\r\n\r\nx").expect("write");
    client.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    assert!(std::io::read_to_string(client).expect("the server closes").starts_with("HTTP/1.1 200"));
    proxy.post("/topics/t", &[], b"x").ok();
}
