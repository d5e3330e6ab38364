//! Tests who may use the `/topics` paths (WEB-2).

use std::io::Write as _;
use std::process::Command;

use skylark_tests::{Connection, Server, TempDir, binary, code, wait_for};

use super::client::{Http, get, post, stream};
use super::{TIMEOUT, resume, start};
use crate::one_port::{frame, read_frame, upgrade};

const SETTINGS: &str = r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"admin-secret"}
tokenSecret=0123456789abcdef0123456789abcdef
tokenRole=web
maxSubjectConnections=20
"#;
/// `admin:admin-secret`
const ADMIN: &str = "Authorization: Basic YWRtaW46YWRtaW4tc2VjcmV0";
const APP: &str = "Origin: https://app.example";
const BINARY: u8 = 2;
const CLOSE: u8 = 8;

fn skylark(arguments: &[&str]) -> String {
    let output = Command::new(binary()).args(arguments).output().expect("run skylark");
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().into()
}

fn administer(server: &Server, line: &str) {
    let connection = ["-n", &server.namesrv, "--access-key", "admin", "--secret-key", "admin-secret"];
    skylark(&[&line.split(' ').collect::<Vec<_>>(), &connection[..]].concat());
}

/// Starts a server on which each token holder may send to and read their own lite topic of `inbox`.
fn start_with_inboxes(tmp: &TempDir) -> Server {
    let server = start(tmp, SETTINGS, &["--origin", "https://app.example"]);
    administer(&server, "topic create inbox --queues 1");
    administer(&server, "user create web --password unused-secret");
    administer(&server, "user grant web --topic inbox/${sub} --actions pub,sub");
    server
}

/// Returns the Authorization header for a new token.
fn bearer(tmp: &TempDir, subject: &str, ttl: &str) -> String {
    let file = tmp.join("broker.conf").display().to_string();
    format!("Authorization: Bearer {}", skylark(&["token", subject, "-c", &file, "--ttl", ttl]))
}

fn operator(server: &Server) -> String {
    format!("Authorization: Bearer {}", server.token)
}

#[test]
fn token_reaches_no_other_users_messages() {
    let tmp = TempDir::new();
    let server = start_with_inboxes(&tmp);
    let alice = bearer(&tmp, "alice", "10m");
    let bob = bearer(&tmp, "bob", "10m");
    let mut bobs_inbox = stream(&server.broker, "/topics/inbox/bob", &[&bob]);
    post(&server.namesrv, "/topics/inbox/bob", &[ADMIN], b"for bob").ok();
    assert_eq!(bobs_inbox.body(), "for bob");

    for address in [&server.namesrv, &server.broker] {
        for (path, status) in [
            ("/topics/inbox/bob", 403),
            ("/topics/inbox/%62ob", 403),
            ("/topics/inbox/Alice", 403),
            ("/topics/inbox/alice2", 403),
            ("/topics/inbox?sub=bob", 403),
            ("/topics/inbox", 403),
            ("/topics/%25RETRY%25SKYLARK_READER", 403),
            ("/topics/rmq_sys_wheel_timer", 403),
            ("/topics/inbox/alice?sub=bob", 400),
            ("/topics/inbox?sub=alice&sub=bob", 400),
            ("/topics/inbox/alice/../bob", 400),
            ("/topics/inbox/alice%2F..%2Fbob", 400),
            ("/topics/inbox/%2e%2e", 400),
            ("/topics/inbox%2Falice", 400),
            ("/topics/inbox//bob", 400),
            ("/topics/inbox/alice,bob", 400),
            ("/topics/inbox/alice%02__LITE_TOPIC%01bob", 400),
            ("/topics/inbox/*", 400),
            ("/topics/inbox/$%7Bsub%7D", 400),
            ("/topics/%LMQ%$inbox$bob", 400),
            ("/topics/%25LMQ%25%24inbox%24bob", 400),
            ("/topics/%25LMQ%25bob/alice", 400),
            ("/topics/inbox$bob/alice", 400),
        ] {
            assert_eq!(get(address, path, &[&alice]).status, status, "GET {path}");
            assert_eq!(post(address, path, &[&alice], b"from alice").status, status, "POST {path}");
        }
    }
    let address = &server.namesrv;
    for query in [
        "property.__LITE_TOPIC=bob",
        "property.__SUBJECT=bob",
        "property.INNER_MULTI_DISPATCH=%25LMQ%25$inbox$bob",
        "property.REAL_TOPIC=other&delayMs=1",
        "property.TIMER_DEL_UNIQKEY=x",
        "tag=a%02__LITE_TOPIC%01bob",
        "property.a%02__LITE_TOPIC=bob",
    ] {
        assert_eq!(post(address, &format!("/topics/inbox/alice?{query}"), &[&alice], b"x").status, 400, "{query}");
    }
    let headers = [&*alice, "__LITE_TOPIC: bob", "__SUBJECT: bob", "INNER_MULTI_DISPATCH: %LMQ%$inbox$bob"];
    post(address, "/topics/inbox/alice", &headers, b"note to self").ok();

    // An event id selects no queue, not even with another stream's scope or with extra offsets.
    let forged = resume(&bobs_inbox.start_id);
    get(address, "/topics/inbox/alice", &[&alice, &forged]).assert_error(400, "bad_request", "another topic");
    get(address, "/topics/inbox/bob", &[&alice, &forged]).assert_error(403, "forbidden", "alice");
    let own_id = stream(address, "/topics/inbox/alice?from=first", &[&alice]).start_id;
    let message =
        stream(address, "/topics/inbox/alice", &[&alice, &resume(&format!("{own_id}.0.0"))]).expect("message").data;
    assert_eq!([&message["body"], &message["subject"], &message["lite"]], ["note to self", "alice", "alice"]);
    assert_eq!(message["offset"], 0, "the offset is the one in the lite topic");

    // A connection that a proxy shares keeps no identity between requests.
    let mut shared = Http::connect(address);
    shared.post("/topics/inbox/bob", &[&bob], b"from bob").ok();
    shared.post("/topics/inbox/bob", &[&operator(&server)], b"from the operator").ok();
    assert_eq!(shared.post("/topics/inbox/bob", &[&alice], b"from alice").status, 403);
    assert_eq!(bobs_inbox.expect("message").data["subject"], "bob");
    let message = bobs_inbox.expect("message").data;
    assert!(message["body"] == "from the operator" && message["subject"].is_null(), "{message}");

    // A `sub` that is not a valid name is addressed as it is.
    let carol = bearer(&tmp, "auth0|carol+1@example.org", "10m");
    let path = "/topics/inbox?sub=auth0%7Ccarol%2B1%40example.org";
    let mut carols_inbox = stream(address, path, &[&carol, APP]);
    let sent = post(address, path, &[ADMIN], b"for carol").ok();
    assert!(sent["lite"].as_str().is_some_and(|name| name.starts_with('_') && name.len() == 41), "{sent}");
    assert_eq!(carols_inbox.body(), "for carol");
}

#[test]
fn bad_credentials_are_refused_and_streams_end_with_their_access() {
    let tmp = TempDir::new();
    let server = start_with_inboxes(&tmp);
    let address = &server.namesrv;
    let path = "/topics/inbox/alice";
    let alice = bearer(&tmp, "alice", "10m");
    let (unsigned, _) = alice.rsplit_once('.').expect("a JWT");
    let (_, claims) = unsigned.rsplit_once('.').expect("a JWT");
    let short_lived = bearer(&tmp, "alice", "3s");
    let expiring = stream(address, path, &[&short_lived]);
    for (header, hint) in [
        ("X: no credentials", "Authorization"),
        (&format!("Cookie: token={}", &alice["Authorization: Bearer ".len()..]), "Authorization"),
        ("Authorization: Digest x", "Authorization"),
        ("Authorization: Bearer garbage", "not a JWT"),
        (&format!("{unsigned}.{}", "A".repeat(43)), "signature"),
        (&format!("{alice}{}", "A".repeat(17_000)), "limit"),
        // `admin:wrong`
        ("Authorization: Basic YWRtaW46d3Jvbmc=", "wrong"),
    ] {
        for response in [get(address, path, &[header]), post(address, path, &[header], b"x")] {
            response.assert_error(401, "unauthorized", hint);
            assert_eq!(response.header("www-authenticate"), Some("Bearer"));
            assert!(!response.json.to_string().contains(claims));
        }
    }
    let in_url = get(address, &format!("{path}?access_token={claims}"), &[]);
    in_url.assert_error(400, "bad_request", "Authorization header");
    assert!(!in_url.json.to_string().contains(claims));

    // The relay admits a token holder to the broker in this process, and to no other address.
    let relay = |to: &str| {
        let (mut socket, status) = upgrade(address, &format!("/ws?to={to}"), &[APP]);
        assert_eq!(status, 101);
        (read_frame(&mut socket).0, socket)
    };
    assert_eq!(relay(&server.namesrv).0, CLOSE);
    let (_, mut socket) = relay(&server.broker);
    let request = Connection::frame(code::GET_ALL_TOPIC_CONFIG, 1, &[], b"");
    socket.write_all(&frame(BINARY, true, &request)).expect("write to the server");
    let response = String::from_utf8_lossy(&read_frame(&mut socket).1).into_owned();
    assert!(response.contains("\"code\":16"), "the relay must grant no privileges: {response}");

    administer(&server, "topic create wide --queues 65");
    administer(&server, "user grant web --topic wide --actions sub");
    get(address, "/topics/wide", &[&alice]).assert_error(409, "conflict", "at most 64");

    let dave = bearer(&tmp, "dave", "10m");
    let open: Vec<_> = (0..20).map(|_| stream(address, "/topics/inbox/dave", &[&dave])).collect();
    get(address, "/topics/inbox/dave", &[&dave]).assert_error(429, "quota_exceeded", "maxSubjectConnections");
    drop(open);
    wait_for("the closed streams to be released", TIMEOUT, || {
        (get(address, "/topics/inbox/dave", &[&dave]).status == 200).then_some(())
    });

    let id = expiring.assert_ends("token_expired");
    wait_for("the token to be refused", TIMEOUT, || (get(address, path, &[&short_lived]).status == 401).then_some(()));
    get(address, path, &[&short_lived]).assert_error(401, "unauthorized", "expired");
    post(address, path, &[ADMIN], b"during the refresh").ok();
    let mut events = stream(address, path, &[&alice, &resume(&id)]);
    assert_eq!(events.body(), "during the refresh");
    administer(&server, "user revoke web --topic inbox/${sub} --actions sub");
    events.assert_ends("revoked");
    assert_eq!(get(address, path, &[&alice]).status, 403);
    assert!(!server.stderr().contains(claims));
}

#[test]
fn other_websites_cannot_use_a_server_without_users() {
    let tmp = TempDir::new();
    let server = start(&tmp, "", &["--origin", "https://app.example"]);
    server.create_topic("t", 1);
    let address = &server.namesrv;
    let operator = operator(&server);
    let own_origin = format!("Origin: http://{address}");
    let cases: [(&[&str], u16); 11] = [
        (&["Origin: https://evil.example", "Content-Type: text/plain"], 403),
        (&["Origin: https://evil.example", &operator], 403),
        (&["Origin: null"], 403),
        (&["Sec-Fetch-Site: cross-site"], 403),
        (&["Host: evil.example"], 403),
        (&["Host: evil.example", "Origin: http://evil.example"], 403),
        (&[APP], 401),
        (&[&own_origin], 401),
        (&["X-Forwarded-For: 192.0.2.1"], 401),
        (&["Host: app.example"], 401),
        (&["Authorization: Bearer wrong"], 401),
    ];
    for (headers, status) in cases {
        for response in [post(address, "/topics/t", headers, b"x"), get(address, "/topics/t", headers)] {
            assert_eq!(response.status, status, "{headers:?}");
            let is_readable = response.header("access-control-allow-origin").is_some();
            assert_eq!(is_readable, status == 401 && headers[0].starts_with("Origin"), "{headers:?}");
        }
    }
    assert_eq!(server.connect().max_offset("t", 0), 0);

    let mut http = Http::connect(address);
    http.write_head(
        "OPTIONS",
        "/topics/t",
        &[APP, "Sec-Fetch-Site: cross-site", "Access-Control-Request-Method: POST"],
    );
    let preflight = http.read_response();
    assert_eq!((preflight.status, preflight.header("access-control-allow-origin")), (204, Some("https://app.example")));
    assert!(preflight.header("access-control-allow-headers").is_some_and(|names| names.contains("Last-Event-ID")));
    assert_eq!(preflight.header("access-control-allow-credentials"), None);
    http.post("/topics/t", &[APP, "Sec-Fetch-Site: cross-site", &operator], b"x").ok();
}

#[test]
fn only_programs_are_offered_basic_and_pages_may_add_headers() {
    let tmp = TempDir::new();
    let server = start(&tmp, SETTINGS, &["--origin", "https://app.example"]);
    let offers_basic = |headers: &[&str]| get(&server.broker, "/topics/inbox", headers).head.contains("Basic realm=");
    assert_eq!([offers_basic(&[]), offers_basic(&[APP])], [true, false]);
    let mut http = Http::connect(&server.broker);
    http.write_head("OPTIONS", "/topics/inbox", &[APP, "Access-Control-Request-Headers: traceparent"]);
    assert!(http.read_response().header("access-control-allow-headers").is_some_and(|it| it.contains("traceparent")));
}
