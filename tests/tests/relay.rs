//! Tests the relay on a NameServer's port, `/ws?to=HOST:PORT`, and its access rules (SEC-12).

use std::io::{ErrorKind, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use skylark_tests::{Connection, Network, Options, Server, TempDir, binary, wait_for, write_certificates};

use crate::one_port::{frame, read_frame, request, upgrade};

const TIMEOUT: Duration = Duration::from_mins(1);
const GET_ALL_TOPIC_CONFIG: i32 = 21;
const NO_PERMISSION: i64 = 16;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const USERS: &str = r#"authenticationEnabled=true
initAuthenticationUser={"username":"admin","password":"12345678"}
innerClientAuthenticationCredentials={"accessKey":"admin","secretKey":"12345678"}
"#;

/// Writes a configuration file that enables authentication, and returns its path.
fn write_users(tmp: &TempDir) -> String {
    let path = tmp.join("users.conf");
    std::fs::write(&path, USERS).expect("write the configuration file");
    path.display().to_string()
}

fn start_namesrv(tmp: &TempDir, extra: &[&str]) -> Server {
    Server::start_node(tmp, &[&["namesrv", "--listen", "127.0.0.1:0"], extra].concat())
}

/// Starts a broker with `command`, and waits until it has registered with the NameServer at `namesrv`.
fn start_broker(mut command: Command, namesrv: &str, name: &str, extra: &[&str]) -> (Server, TempDir) {
    let tmp = TempDir::new();
    command.args(["broker", "--json", "--namesrv", namesrv, "--name", name, "--dir"]).arg(tmp.join("store"));
    let listen: &[&str] = if extra.contains(&"--listen") { &[] } else { &["--listen", "127.0.0.1:0"] };
    let broker = Server::run(&tmp, command.args(listen).args(extra).env("SKYLARK_LOG", "info"));
    wait_for("the broker to register", TIMEOUT, || {
        broker.stderr().contains("registered with the NameServer").then_some(())
    });
    (broker, tmp)
}

pub fn token(server: &Server) -> &str {
    &server.token
}

/// Connects to `broker` through the relay at `namesrv`, as the playground does. Returns the close reason on a refusal.
fn open(namesrv: &str, token: &str, broker: &str) -> Result<TcpStream, String> {
    let path = format!("/ws?token={token}&to={}", broker.replace(':', "%3A"));
    let (mut stream, status) = upgrade(namesrv, &path, &[&format!("Origin: http://{namesrv}")]);
    assert_eq!(status, 101);
    assert_eq!(read_message(&mut stream)?, b"", "an empty message confirms the connection");
    Ok(stream)
}

fn read_message(stream: &mut TcpStream) -> Result<Vec<u8>, String> {
    match read_frame(stream) {
        (CLOSE, payload) => Err(String::from_utf8_lossy(&payload[2..]).into_owned()),
        (_, payload) => Ok(payload),
    }
}

/// Sends an unsigned request that only a broker supports through the relay, and returns the response code.
pub fn call(namesrv: &str, token: &str, broker: &str) -> Result<i64, String> {
    let mut stream = open(namesrv, token, broker)?;
    let request = Connection::frame(GET_ALL_TOPIC_CONFIG, 1, &[], &[]);
    stream.write_all(&frame(BINARY, true, &request)).expect("write to the relay");
    let bytes = read_message(&mut stream)?;
    let header = u32::from_be_bytes([0, bytes[5], bytes[6], bytes[7]]) as usize;
    let header: serde_json::Value = serde_json::from_slice(&bytes[8..8 + header]).expect("a JSON header");
    Ok(header["code"].as_i64().expect("a response code"))
}

#[test]
fn cluster_started_by_hand_on_loopback_needs_no_flag() {
    let tmp = TempDir::new();
    let namesrv = start_namesrv(&tmp, &[]);
    let (broker, _dir) = start_broker(Command::new(binary()), &namesrv.namesrv, "a", &[]);
    assert_eq!(call(&namesrv.namesrv, token(&namesrv), &broker.broker), Ok(0));
}

#[test]
fn relay_reaches_only_registered_brokers_and_needs_the_token() {
    let tmp = TempDir::new();
    let namesrv = start_namesrv(&tmp, &[]);
    let address = &namesrv.namesrv;
    let token = token(&namesrv);
    let (broker, _dir) = start_broker(Command::new(binary()), address, "a", &[]);
    let to = broker.broker.clone();

    let own_origin = format!("Origin: http://{address}");
    for (query, headers) in [
        (format!("to={to}"), &[][..]),
        (format!("to={to}"), &[own_origin.as_str()]),
        (format!("token=wrong&to={to}"), &[own_origin.as_str()]),
        (format!("token={token}&to={to}"), &["Origin: http://other.example"]),
    ] {
        assert_eq!(upgrade(address, &format!("/ws?{query}"), headers).1, 403, "{query} {headers:?}");
    }

    let bystander = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let reason = open(address, token, &bystander.local_addr().expect("an address").to_string()).expect_err("a refusal");
    assert!(reason.contains("no broker with that address is registered"), "{reason}");
    bystander.set_nonblocking(true).expect("set nonblocking mode");
    assert_eq!(bystander.accept().expect_err("no connection").kind(), ErrorKind::WouldBlock);

    broker.stop();
    let reason = open(address, token, &to).expect_err("a refusal");
    assert!(reason.contains("no broker with that address is registered"), "{reason}");
}

#[test]
fn token_grants_privileges_only_on_the_broker_in_the_same_process() {
    let tmp = TempDir::new();
    let users = ["--config", &write_users(&tmp)];
    let up = Server::start(&tmp, &Options::default().with(&users));
    let (joined, _dir) = start_broker(Command::new(binary()), &up.namesrv, "b", &users);
    assert_eq!(call(&up.namesrv, token(&up), &up.broker), Ok(0));
    assert_eq!(call(&up.namesrv, token(&up), &joined.broker), Ok(NO_PERMISSION));

    let origin = format!("Origin: http://{}", up.namesrv);
    assert_eq!(upgrade(&up.namesrv, "/ws", &[&origin]).1, 101, "a client that signs its requests needs no token");
    for to in [&up.broker, &joined.broker] {
        assert_eq!(upgrade(&up.namesrv, &format!("/ws?to={to}"), &[&origin]).1, 403, "but the relay needs one");
    }
}

#[test]
fn exposed_namesrv_relays_only_to_allowed_networks() {
    let Some(network) = Network::new(2) else { return };
    let remote_ip = network.address(1);
    let start = |extra: &[&str]| {
        let tmp = TempDir::new();
        let mut command = network.command(0, &binary());
        command.args(["up", "--json", "--insecure", "--namesrv", "0.0.0.0:0", "--broker", "0.0.0.0:0", "--dir"]);
        let up = Server::run(&tmp, command.arg(tmp.join("store")).args(extra));
        let address = up.namesrv.replace("127.0.0.1", &network.address(0));
        let on_loopback = start_broker(network.command(0, &binary()), &up.namesrv, "b", &[]);
        let listen = ["--insecure", "--listen", &format!("{remote_ip}:0")];
        let remote = start_broker(network.command(1, &binary()), &address, "c", &listen);
        let own = up.broker.replace("127.0.0.1", &network.address(0));
        [&own, &on_loopback.0.broker, &remote.0.broker].map(|broker| call(&address, token(&up), broker))
    };
    let names_flag = |result: &Result<i64, String>, ip: &str| {
        result.as_ref().is_err_and(|reason| reason.contains(&format!("start `skylark up` with --allow {ip} ")))
    };

    let [own, on_loopback, remote] = start(&[]);
    assert_eq!(own, Ok(0));
    assert!(names_flag(&on_loopback, "127.0.0.1") && names_flag(&remote, &remote_ip), "{on_loopback:?} {remote:?}");

    let [_, on_loopback, remote] = start(&["--allow", &remote_ip]);
    assert!(names_flag(&on_loopback, "127.0.0.1"), "{on_loopback:?}");
    assert_eq!(remote, Ok(0));
}

#[test]
fn broker_that_enforces_tls_is_reached_with_relay_tls() {
    let tmp = TempDir::new();
    let other_ca = TempDir::new();
    write_certificates(&tmp, vec!["127.0.0.1".into()]);
    write_certificates(&other_ca, vec!["127.0.0.1".into()]);
    let [ca, cert, key] = ["ca.pem", "server.pem", "server.key"].map(|name| tmp.join(name).display().to_string());
    let call_with = |flags: &[&str]| {
        let namesrv = start_namesrv(&tmp, flags);
        let tls = ["--tls", "enforcing", "--tls-cert", &cert, "--tls-key", &key];
        let (broker, _dir) = start_broker(Command::new(binary()), &namesrv.namesrv, "a", &tls);
        call(&namesrv.namesrv, token(&namesrv), &broker.broker)
    };
    let reason = call_with(&[]).expect_err("no response in plaintext");
    assert!(reason.ends_with("start `skylark namesrv` with --relay-tls"), "{reason}");
    assert_eq!(call_with(&["--relay-tls", "--relay-tls-ca", &ca]), Ok(0));
    let other_ca = other_ca.join("ca.pem").display().to_string();
    let reason = call_with(&["--relay-tls", "--relay-tls-ca", &other_ca]).expect_err("an untrusted certificate");
    assert!(reason.contains("certificate"), "{reason}");
}

#[test]
fn playground_response_identifies_the_server() {
    let tmp = TempDir::new();
    std::fs::write(tmp.join("index.html"), "<!doctype html>").expect("write the page");
    let www = tmp.join("").display().to_string();
    let head = |server: &Server| request(&server.namesrv, "/", &[]).2;
    assert!(head(&start_namesrv(&tmp, &["--www", &www])).contains("Skylark-Server: namesrv\r\n"));
    let with_users = start_namesrv(&tmp, &["--www", &www, "--config", &write_users(&tmp)]);
    assert!(head(&with_users).contains("Skylark-Server: namesrv; users\r\n"));
}

#[test]
fn allow_keeps_the_playground_from_sending_its_token_to_other_brokers() {
    let tmp = TempDir::new();
    std::fs::write(tmp.join("index.html"), "<!doctype html>").expect("write the page");
    let www = tmp.join("").display().to_string();
    for (flags, expected) in [(&[][..], true), (&["--allow", "127.0.0.1"], true), (&["--allow", "127.0.0.2"], false)] {
        let namesrv = start_namesrv(&tmp, &[&["--www", &www], flags].concat());
        let (broker, _dir) = start_broker(Command::new(binary()), &namesrv.namesrv, "a", &[]);
        let head = request(&namesrv.namesrv, "/", &[]).2;
        assert_eq!(head.contains(&format!(" ws://{}", broker.broker)), expected, "{flags:?}: {head}");
    }
}
