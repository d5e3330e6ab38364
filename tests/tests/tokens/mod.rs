//! Tests tokens (JWTs) against server processes: setup, refresh, expiry, limits, browsers and clusters.

mod verifier;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Output};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{KeyPair, PKCS_ED25519, SigningKey as _};
use serde_json::{Value, json};
use skylark_tests::{
    Connection, Frame, Options, Random, Server, TempDir, binary, code, metrics, parse_records, wait_for,
    write_certificates,
};

use crate::one_port::{frame, read_frame, upgrade};
use verifier::{TOKENS, base64_url, check_token};

const AUTHENTICATE: i32 = 190_005;
const NO_PERMISSION: i32 = 16;
const FLOW_CONTROL: i32 = 215;
const TIMEOUT: Duration = Duration::from_mins(1);
const ORIGIN: &str = "http://app.example";
const SECRET: &str = "a-secret-of-at-least-thirty-two-bytes";
const USERS: &str = r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"12345678"}
tokenRole=web
"#;

fn write_config(tmp: &TempDir, extra: &str) -> String {
    let path = tmp.join("broker.conf");
    std::fs::write(&path, format!("{USERS}tokenSecret={SECRET}\n{extra}")).expect("write the configuration file");
    path.display().to_string()
}

fn run(args: &[&str]) -> Output {
    Command::new(binary()).args(args).output().expect("run skylark")
}

fn stdout(args: &[&str]) -> String {
    let output = run(args);
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8").trim().to_owned()
}

fn admin(namesrv: &str, line: &str) -> String {
    let credentials = ["-n", namesrv, "--access-key", "admin", "--secret-key", "12345678"];
    stdout(&line.split(' ').chain(credentials).collect::<Vec<_>>())
}

/// Creates the topic `inbox`, and a role that may use the subject's own lite topic in it.
fn create_role(namesrv: &str) {
    admin(namesrv, "topic create inbox");
    admin(namesrv, "user create web --password unused-password");
    admin(namesrv, "user grant web --topic inbox/${sub} --actions pub,sub");
}

fn issue(config: &str, subject: &str, lifetime: &str) -> String {
    stdout(&["token", subject, "--config", config, "--ttl", lifetime])
}

fn authenticate(conn: &mut Connection, token: &str) -> Frame {
    conn.call(AUTHENTICATE, &[], token.as_bytes()).expect("a response")
}

#[track_caller]
fn connect(address: &str, token: &str) -> Connection {
    let mut conn = Connection::connect(address).expect("connect");
    let response = authenticate(&mut conn, token);
    assert_eq!(response.code, 0, "{response:?}");
    conn
}

/// Starts a long poll on a lite topic of `inbox`.
fn start_pull(conn: &mut Connection, lite: &str, offset: &str) -> i32 {
    let topic = format!("%LMQ%$inbox${lite}");
    let fields = [
        ("consumerGroup", "SKYLARK_READER"),
        ("topic", &topic),
        ("queueId", "0"),
        ("queueOffset", offset),
        ("maxMsgNums", "32"),
        ("sysFlag", "6"),
        ("commitOffset", "0"),
        ("suspendTimeoutMillis", "60000"),
        ("subscription", "*"),
        ("subVersion", "0"),
    ];
    conn.start_call(code::PULL_MESSAGE, &fields, &[]).expect("write the request")
}

fn send(conn: &mut Connection, lite: &str) -> Frame {
    conn.start_send_with("inbox", 0, &format!("__LITE_TOPIC\u{1}{lite}\u{2}"), b"hello").expect("write the request");
    conn.read_response().expect("a response")
}

#[track_caller]
fn assert_refused(response: &Frame, code: i32, reason: &str) {
    assert!(response.code == code && response.remark.contains(reason), "{response:?}");
}

/// Presents `token` over a WebSocket from a page on another origin. Returns the response code, or `None` if the server
/// refuses the WebSocket.
fn authenticate_in_browser(address: &str, path: &str, token: &str) -> Option<i64> {
    let (mut stream, status): (TcpStream, _) = upgrade(address, path, &[&format!("Origin: {ORIGIN}")]);
    // A relay first confirms the connection with an empty message, or closes it with a reason.
    if status != 101 || path.contains("?to=") && !read_frame(&mut stream).1.is_empty() {
        return None;
    }
    stream.write_all(&frame(2, true, &Connection::frame(AUTHENTICATE, 1, &[], token.as_bytes()))).expect("write");
    let bytes = std::iter::repeat_with(|| read_frame(&mut stream).1).find(|bytes| !bytes.is_empty())?;
    serde_json::from_slice::<Value>(&bytes[8..]).expect("a JSON header")["code"].as_i64()
}

#[test]
fn token_is_refreshed_on_its_connection_and_ends_parked_pulls_at_expiry() {
    let tmp = TempDir::new();
    let config = write_config(&tmp, "maxSubjectConnections=2\n");
    let options = Options::default().with(&["-c", &config, "--origin", ORIGIN]);
    let server = Server::run(&tmp, Server::command(&tmp.join("store"), &options).env("SKYLARK_LOG", "debug"));
    let [alice, bob] = ["alice", "bob@example.org"].map(|subject| issue(&config, subject, "1h"));
    assert_refused(&authenticate(&mut server.connect(), &alice), NO_PERMISSION, "User:web (tokenRole) does not exist");
    create_role(&server.namesrv);

    // Requests behind a token see its result, whether it is accepted or refused.
    let route = Connection::frame(code::GET_ROUTEINFO_BY_TOPIC, 2, &[("topic", "inbox")], &[]);
    for (token, expected) in [(&*alice, 0), (&alice[1..], NO_PERMISSION), (&"x".repeat(9000), NO_PERMISSION)] {
        let mut conn = Connection::connect(&server.namesrv).expect("connect");
        conn.write(&[Connection::frame(AUTHENTICATE, 1, &[], token.as_bytes()), route.clone()].concat())
            .expect("write");
        for response in [conn.read_response(), conn.read_response()].map(|response| response.expect("a response")) {
            assert_refused(&response, expected, if expected == 0 { "" } else { "token refused" });
        }
    }
    let mut guessing = server.connect();
    assert_eq!((0..20).take_while(|_| guessing.call(AUTHENTICATE, &[], b"guess").is_ok()).count(), 8);

    let mut phone = connect(&server.broker, &alice);
    let mut laptop = connect(&server.broker, &alice);
    assert_refused(&authenticate(&mut server.connect(), &alice), FLOW_CONTROL, "maxSubjectConnections");
    assert_refused(&authenticate(&mut laptop, &bob), NO_PERMISSION, "subject differs");
    assert_refused(&send(&mut laptop, "bob"), NO_PERMISSION, "Topic:inbox/bob");
    start_pull(&mut phone, "alice", "0");
    assert_eq!(send(&mut laptop, "alice").code, 0, "a refused refresh leaves the token in effect");
    let records = parse_records(&phone.read_response().expect("the message").body, false);
    assert_eq!(records[0].properties["__SUBJECT"], "alice");

    let pulls: Vec<_> = (0..65).map(|_| start_pull(&mut phone, "alice", "1")).collect();
    assert_refused(&phone.read_response().expect("a response"), FLOW_CONTROL, "64 reads in flight");
    let short = issue(&config, "alice", "3s");
    assert_eq!(authenticate(&mut laptop, &short).code, 0);
    let refreshed = authenticate(&mut laptop, &alice);
    assert!(refreshed.fields["subject"] == "alice" && refreshed.number("expiresInMs") > 3_000_000, "{refreshed:?}");
    assert_eq!(authenticate(&mut phone, &short).code, 0);
    for opaque in &pulls[..64] {
        let response = phone.read_response().expect("a response");
        assert_refused(&response, NO_PERMISSION, "the token has expired");
        assert!(response.opaque < pulls[64], "{opaque}: {response:?}");
    }
    assert!(phone.read_response().is_err(), "the connection is closed");
    assert_eq!(send(&mut laptop, "alice").code, 0, "the refreshed connection outlives the short token");
    assert_refused(&authenticate(&mut server.connect(), &short), NO_PERMISSION, "it expired");

    let relayed = format!("/ws?to={}", server.broker);
    for (address, path) in [(&server.namesrv, "/ws"), (&server.broker, "/ws"), (&server.namesrv, &relayed)] {
        assert_eq!(authenticate_in_browser(address, path, "guess"), Some(NO_PERMISSION.into()), "{path}");
        assert_eq!(authenticate_in_browser(address, path, &issue(&config, path, "1h")), Some(0), "{path}");
    }
    let (mut anonymous, _) = upgrade(&server.namesrv, &relayed, &[&format!("Origin: {ORIGIN}")]);
    anonymous.write_all(&frame(2, true, &Connection::frame(code::GET_ALL_TOPIC_CONFIG, 1, &[], &[]))).expect("write");
    let response = [read_frame(&mut anonymous).1, read_frame(&mut anonymous).1].concat();
    assert!(String::from_utf8_lossy(&response).contains("\"code\":16"), "the relay must not grant operator rights");

    let text = metrics(&server.broker);
    for result in ["accepted", "refused"] {
        let name = format!("skylark_tokens_total{{result=\"{result}\"}} ");
        assert!(text.lines().any(|line| line.strip_prefix(&name).is_some_and(|count| count != "0")), "{text}");
    }
    let settings = admin(&server.namesrv, &format!("admin getBrokerConfig -b {}", server.broker));
    assert!(settings.contains("tokenSecret"), "{settings}");
    let shown = [settings, stdout(&["config", "show", "-c", &config]), server.stderr()].concat();
    let signatures = [&alice, &bob, &short].map(|token| token.rsplit('.').next().expect("a signature"));
    for secret in signatures.into_iter().chain([SECRET]) {
        assert!(!shown.contains(secret), "{shown}");
    }
}

#[test]
fn tokens_work_in_a_raft_cluster_and_through_the_gateway() {
    let tmp = TempDir::new();
    let config = write_config(&tmp, "raftElectionTimeoutMs=1000\n");
    let dir = tmp.join("cluster").display().to_string();
    let args = ["cluster", &config, "--preset", "raft", "--dir", &dir, "--namesrv", "127.0.0.1:0", "--origin", ORIGIN];
    let cluster = Server::start_node(&tmp, &args);
    create_role(&cluster.namesrv);
    let token = stdout(&["token", "alice", "--config", &format!("{dir}/broker-a-n0.conf")]);
    let mut namesrv = connect(&cluster.namesrv, &token);
    wait_for("the route", TIMEOUT, || namesrv.has_route("inbox").then_some(()));
    let brokers = namesrv.route("inbox", "broker-a");
    assert_eq!(send(&mut connect(&brokers["0"], &token), "alice").code, 0);
    for address in brokers.values() {
        wait_for("the role to be replicated", TIMEOUT, || {
            let mut conn = Connection::connect(address).expect("connect");
            authenticate(&mut conn, &token);
            let mut max_offset = |lite| {
                let topic = format!("%LMQ%$inbox${lite}");
                conn.call(code::GET_MAX_OFFSET, &[("topic", &topic), ("queueId", "0")], &[]).expect("a response").code
            };
            (max_offset("alice") == 0 && max_offset("bob") == NO_PERMISSION).then_some(())
        });
    }

    let relayed = format!("/ws?to={}", brokers["0"]);
    assert_eq!(authenticate_in_browser(&brokers["0"], "/ws", &token), Some(0));
    assert_eq!(authenticate_in_browser(&cluster.namesrv, &relayed, &token), None, "the relay needs the operator token");
    let args = "gateway --listen 127.0.0.1:0 --allow 127.0.0.1 --users --access-key web --secret-key unused-password";
    let args: Vec<_> = args.split(' ').chain(["--origin", ORIGIN, "--namesrv", &cluster.namesrv]).collect();
    let gateway = Server::start_node(&tmp, &args);
    let address = gateway.playground.split('/').nth(2).expect("an address");
    for path in ["/ws", &relayed] {
        assert_eq!(authenticate_in_browser(address, path, &token), Some(0), "{path}");
    }

    let mut reader = connect(&brokers["0"], &token);
    start_pull(&mut reader, "alice", "1");
    admin(&cluster.namesrv, "user update web --status disable");
    assert!(reader.read_response().map_or(true, |response| response.code == NO_PERMISSION));
    assert!(!namesrv.call(code::GET_ROUTEINFO_BY_TOPIC, &[("topic", "inbox")], &[]).is_ok_and(|route| route.code == 0));
    cluster.stop();
}

#[test]
fn keys_are_fetched_over_https_only_from_a_trusted_server() {
    let tmp = TempDir::new();
    write_certificates(&tmp, vec!["127.0.0.1".into()]);
    let path = |name| tmp.join(name).display().to_string();
    let key = KeyPair::generate_for(&PKCS_ED25519).expect("a key");
    let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "kid": "k", "x": base64_url(key.public_key_raw()) });
    std::fs::create_dir(tmp.join("www")).expect("create the directory");
    std::fs::write(tmp.join("www/jwks.json"), json!({ "keys": [jwk] }).to_string()).expect("write the key set");
    let www = path("www");
    let cert = path("server.pem");
    let cert_key = path("server.key");
    let args = ["namesrv", "--listen", "127.0.0.1:0", "--www", &www, "--tls-cert", &cert, "--tls-key", &cert_key];
    let issuer = Server::start_node(&tmp, &args);

    let expiry = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time").as_secs() + 600;
    let parts = [json!({ "alg": "EdDSA", "kid": "k" }), json!({ "iss": "i", "sub": "alice", "exp": expiry })];
    let message = parts.map(|part| base64_url(part.to_string().as_bytes())).join(".");
    let token = format!("{message}.{}", base64_url(&key.sign(message.as_bytes()).expect("a signature")));
    let config = write_config(&tmp, &format!("tokenIssuer=i\ntokenJwks=https://{}/jwks.json\n", issuer.namesrv));
    let other = TempDir::new();
    write_certificates(&other, vec!["127.0.0.1".into()]);
    for (roots, reason) in [(&tmp, "(tokenRole) does not exist"), (&other, "has not loaded its signing keys")] {
        let mut command = Command::new(binary());
        command.args(["namesrv", "--json", "--listen", "127.0.0.1:0", "-c", &config]);
        let server = Server::run(roots, command.env("SSL_CERT_FILE", roots.join("ca.pem")).env_remove("SSL_CERT_DIR"));
        // The role is checked last, so that refusal means that the signature was verified.
        let response = authenticate(&mut Connection::connect(&server.namesrv).expect("connect"), &token);
        assert_refused(&response, NO_PERMISSION, reason);
    }
}

#[test]
fn incomplete_token_settings_fail_at_startup_with_the_remedy() {
    let tmp = TempDir::new();
    let path = tmp.join("bad.conf").display().to_string();
    let store = tmp.join("store").display().to_string();
    for (settings, remedy) in [
        (
            format!("tokenSecret={SECRET}\ntokenRole=web"),
            "set authenticationEnabled=true, and remove authorizationEnabled=false",
        ),
        (format!("{USERS}tokenSecret={SECRET}\ntokenRole="), "set tokenRole"),
        (format!("{USERS}tokenSecret={SECRET}\ntokenRole=admin"), "choose another user"),
        (format!("{USERS}tokenSecret={}", &SECRET[..31]), "at least 32 bytes"),
        (format!("{USERS}tokenSecret=\"{SECRET}\""), "remove the quotes"),
        (format!("{USERS}tokenJwks={store}/missing.json"), "set tokenIssuer"),
        (format!("{USERS}tokenIssuer=i\ntokenJwks={store}/missing.json"), "cannot load the tokenJwks file"),
        (USERS.to_owned(), "set tokenSecret or tokenJwks"),
    ] {
        std::fs::write(&path, &settings).expect("write the configuration file");
        let up = ["up", "-c", &path, "--dir", &store, "--namesrv", "127.0.0.1:0", "--broker", "127.0.0.1:0"];
        for output in [run(&["config", "check", &path]), run(&up)] {
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && error.contains(remedy), "{settings}: {error}");
            assert!(!error.contains(&SECRET[..31]), "{error}");
        }
    }
}

#[test]
fn mutated_tokens_and_claims_are_refused_or_valid() {
    const CLAIMS: &str = r#"{"sub":"a_b","iss":"https://id.example","aud":["mq"],"exp":1700000600,"nbf":1.7e9}"#;
    const SEED: u64 = 1;
    println!("seed {SEED}");
    let mut random = Random::new(SEED);
    let mut accepted = 0;
    for original in TOKENS.lines().chain([CLAIMS, r#"{"read":["rooms/a","b/c"],"write":["rooms/a"]}"#]) {
        assert!(check_token(original.as_bytes()), "{original}");
        for _ in 0..400 {
            let mut data = original.as_bytes().to_vec();
            for _ in 0..=random.below(2) {
                let at = random.below(data.len());
                match random.below(4) {
                    0 => data[at] ^= 1 << random.below(8),
                    1 => drop(data.remove(at)),
                    2 => data.insert(at, random.pick(b"._-=\"\\9e{[A")),
                    _ => data.truncate(at + 2),
                }
            }
            accepted += usize::from(check_token(&data));
        }
    }
    assert!(accepted > 10, "too few mutations reached the checks of the claims: {accepted}");
}

#[test]
fn room_is_lost_at_a_refresh_and_a_disconnect_outlasts_a_restart() {
    let tmp = TempDir::new();
    let config = write_config(&tmp, "");
    let start =
        || Server::run(&tmp, &mut Server::command(&tmp.join("store"), &Options::default().with(&["-c", &config])));
    let server = start();
    create_role(&server.namesrv);
    admin(&server.namesrv, "user grant web --topic inbox/${grant} --actions sub");
    admin(&server.namesrv, "user create backend --password 12345678");
    admin(&server.namesrv, "user grant backend --resource Namespace:web --actions delete");
    let claims = json!({ "skylark": { "read": ["inbox/room"] }, "padding": "a".repeat(12_000) }).to_string();
    let member = stdout(&["token", "alice", "--config", &config, "--claims", &claims]);
    let [mut phone, mut laptop] = [(); 2].map(|()| connect(&server.broker, &member));
    let pull = start_pull(&mut phone, "room", "0");
    assert_eq!(send(&mut phone, "alice").code, 0, "the pull is permitted, and waits");
    phone.start_call(AUTHENTICATE, &[], issue(&config, "alice", "1h").as_bytes()).expect("write the request");
    for _ in 0..2 {
        let response = phone.read_response().expect("a response");
        assert_eq!(response.code, if response.opaque == pull { NO_PERMISSION } else { 0 }, "{response:?}");
    }

    let backend = ["-n", &server.namesrv, "--access-key", "backend", "--secret-key", "12345678"];
    stdout(&[&["user", "disconnect", "web", "alice"], &backend[..]].concat());
    assert!(laptop.call(AUTHENTICATE, &[], member.as_bytes()).is_err(), "the connection is closed");
    drop(server);
    let server = start();
    assert_refused(&authenticate(&mut server.connect(), &member), NO_PERMISSION, "was disconnected");
    connect(&server.broker, &issue(&config, "alice", "1h"));
}

#[test]
fn absence_of_the_key_set_is_temporary() {
    let tmp = TempDir::new();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let config = write_config(
        &tmp,
        &format!("tokenIssuer=https://id.example\ntokenJwks=http://{}/\n", silent.local_addr().expect("an address")),
    );
    let server = Server::start(&tmp, &Options::default().with(&["-c", &config]));
    drop(silent);
    let mut stream = TcpStream::connect(&server.broker).expect("connect");
    let mut status = [0; 12];
    let token = TOKENS.lines().nth(1).expect("an RS256 token");
    let request = format!("GET /topics/a HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: Bearer {token}\r\n\r\n");
    stream.write_all(request.as_bytes()).and_then(|()| stream.read_exact(&mut status)).expect("a response");
    assert_eq!(&status, b"HTTP/1.1 503");
}
