//! Tests each way to reach a center: TCP, TLS and WebSocket, directly, through a gateway and through an HTTP proxy.

use std::net::TcpListener;
use std::process::Command;

use skylark_tests::{Random, Server, TempDir, wait_for, write_certificates};

use super::link::{CENTER, Link};
use super::{run, send, skylark, timeout, up, wait_for_bodies, wait_for_log};

/// The header for the user `shop` with the password `p@ss-secret`.
const AUTHORIZATION: &str = "Basic c2hvcDpwQHNzLXNlY3JldA==";

/// A center that accepts every transport.
struct Center {
    server: Server,
    gateway: Server,
    /// The path of the CA's certificate.
    ca: String,
    dir: TempDir,
}

impl Center {
    fn start() -> Self {
        Self::start_with(|_| String::new())
    }

    /// Starts the server with further flags, which `flags` derives from the path of the CA's certificate.
    fn start_with(flags: impl FnOnce(&str) -> String) -> Self {
        let dir = TempDir::new();
        write_certificates(&dir, vec!["127.0.0.1".into(), "center.invalid".into()]);
        let path = |name| dir.join(name).display().to_string();
        let cert = path("server.pem");
        let key = path("server.key");
        let flags = flags(&path("ca.pem"));
        let server = Server::run(&dir, &mut up(&dir, &format!("--tls-cert {cert} --tls-key {key} {flags}")));
        let line = format!("gateway --json --listen 127.0.0.1:0 --allow 127.0.0.1 --namesrv {}", server.namesrv);
        Self { gateway: Server::run(&dir, &mut skylark(&line)), ca: path("ca.pem"), server, dir }
    }

    /// Returns the name and the `--bridge-to` value of each transport.
    fn transports(&self) -> [(&'static str, String); 6] {
        let namesrv = &self.server.namesrv;
        [
            ("tcp", format!("tcp://{namesrv}")),
            ("tls", format!("tls://{namesrv}")),
            ("ws", format!("ws://{namesrv}/ws")),
            ("wss", format!("wss://{namesrv}")),
            ("gateway", self.gateway.playground.clone()),
            ("relay", self.server.playground.replace("http:", "https:").replace("/#", "/?gateway#")),
        ]
    }

    /// Starts an edge whose bridge copies the topics `NAME-out` and `NAME-in`.
    fn start_edge(&self, name: &str, to: &str, configure: impl FnOnce(&mut Command)) -> Edge {
        let dir = TempDir::new();
        let topics = [format!("{name}-out"), format!("{name}-in")];
        let [outbound, inbound] = &topics;
        for topic in &topics {
            self.server.create_topic(topic, 1);
        }
        let mut command =
            up(&dir, &format!("--bridge-name {name} --bridge-to {to} --bridge-out {outbound} --bridge-in {inbound}"));
        configure(&mut command);
        let server = Server::run(&dir, &mut command);
        for topic in &topics {
            server.create_topic(topic, 1);
        }
        Edge { server, topics, _dir: dir }
    }

    /// Sends a message of `len` bytes each way, and checks that both arrive.
    fn exchange(&self, edge: Edge, len: usize) -> String {
        let body = Random::new(len as u64).bytes(len);
        let [outbound, inbound] = &edge.topics;
        send(&edge.server, outbound, &body);
        send(&self.server, inbound, &body);
        for (server, topic) in [(&self.server, outbound), (&edge.server, inbound)] {
            assert!(wait_for_bodies(&server.broker, topic, 1) == [&body[..]], "{topic} has other messages");
        }
        let log = edge.server.stderr();
        assert!(edge.server.stop().success());
        log
    }
}

struct Edge {
    server: Server,
    topics: [String; 2],
    _dir: TempDir,
}

/// Sends a message of `len` bytes each way over every transport. With a `rate` in bytes per second, each transport gets
/// its own slow link.
pub fn check_every_transport(len: usize, rate: Option<usize>) {
    let center = &Center::start();
    std::thread::scope(|scope| {
        for (name, to) in center.transports() {
            scope.spawn(move || {
                let link = Link::start();
                link.set_rate(rate);
                let edge = center.start_edge(name, &to, |command| {
                    command.args(rate.iter().flat_map(|_| ["--bridge-proxy", &link.address]));
                    if matches!(name, "tls" | "relay") {
                        command.args(["--bridge-tls-ca", &center.ca]);
                    } else {
                        command.env("SSL_CERT_FILE", &center.ca);
                    }
                });
                let describe = format!("edge describe {name} -n {}", center.server.namesrv);
                wait_for("the edge's report", timeout(), || run(&describe).status.success().then_some(()));
                let log = center.exchange(edge, len);
                assert!(!log.contains("token="), "{log}");
                println!("{name}: {len} bytes arrived each way; {} connections through the link", link.targets().len());
            });
        }
    });
}

#[test]
fn every_transport_carries_the_largest_message_both_ways() {
    check_every_transport(4 << 20, None);
}

#[test]
fn proxy_carries_only_the_remote_connections() {
    let center = Center::start();
    let link = Link::start();
    link.require_authorization(AUTHORIZATION);
    link.set_center(&center.server.namesrv);
    let proxy = format!("http://shop:p%40ss-secret@{}", link.address);
    let to = format!("tls://{CENTER}");

    let edge = center.start_edge("setting", &to, |command| {
        command.env("SKYLARK_BRIDGE_PROXY", &proxy).env("SKYLARK_LOG", "debug").args(["--bridge-tls-ca", &center.ca]);
    });
    assert!(!center.exchange(edge, 10).contains("secret"));
    let mut targets = link.targets();
    targets.sort();
    targets.dedup();
    assert_eq!(targets, [&center.server.broker, CENTER]);

    link.set_center(center.gateway.playground.split('/').nth(2).expect("the gateway's address"));
    let edge = center.start_edge("variable", &format!("ws://{CENTER}/ws?gateway"), |command| {
        command.env("HTTP_PROXY", &proxy);
    });
    center.exchange(edge, 10);

    let edge = center.start_edge("refused", &to, |command| {
        command.env("HTTPS_PROXY", proxy.replace("shop", "other")).args(["--bridge-tls-ca", &center.ca]);
    });
    wait_for_log(&edge.server, "requires valid credentials (status 407)");
    assert!(!edge.server.stderr().contains("secret"));
}

#[test]
fn bridge_presents_its_client_certificate() {
    let center = Center::start_with(|ca| format!("--tls-server-need-client-auth require --tls-client-ca {ca}"));
    let edge = center.start_edge("mutual", &format!("tls://{}", center.server.namesrv), |command| {
        command.args(["--bridge-tls-ca", &center.ca, "--bridge-tls-cert"]).arg(center.dir.join("server.pem"));
        command.arg("--bridge-tls-key").arg(center.dir.join("server.key"));
    });
    center.exchange(edge, 10);
}

#[test]
fn edge_starts_without_its_certificate_and_connects_once_the_file_exists() {
    let center = Center::start_with(|ca| format!("--tls-server-need-client-auth require --tls-client-ca {ca}"));
    let certificate = center.dir.join("late.pem");
    let edge = center.start_edge("late", &format!("tls://{}", center.server.namesrv), |command| {
        command.args(["--bridge-tls-ca", &center.ca, "--bridge-tls-cert"]).arg(&certificate);
        command.arg("--bridge-tls-key").arg(center.dir.join("server.key"));
    });
    wait_for_log(&edge.server, "cannot set up TLS for the bridge: cannot read");
    std::fs::copy(center.dir.join("server.pem"), certificate).expect("copy the certificate");
    center.exchange(edge, 10);
}

#[test]
fn edge_starts_with_an_unusable_proxy_variable() {
    let dir = TempDir::new();
    let mut command = up(&dir, "--bridge-name shop --bridge-to tcp://center.invalid --bridge-out orders");
    let edge = Server::run(&dir, command.env("HTTP_PROXY", "socks5://shop:secret@127.0.0.1:1"));
    edge.create_topic("orders", 1);
    send(&edge, "orders", b"accepted");
    wait_for_log(&edge, "cannot use the proxy in HTTP_PROXY");
    assert!(!edge.stderr().contains("secret"));
}

#[test]
fn unusable_servers_are_reported_or_passed_over() {
    let center = Center::start();
    let namesrv = &center.server.namesrv;

    let broken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = broken.local_addr().expect("an address");
    std::thread::spawn(move || broken.incoming().for_each(drop));
    center.exchange(center.start_edge("list", &format!("tcp://{address};{namesrv}"), |_| ()), 10);

    let other = TempDir::new();
    write_certificates(&other, vec!["127.0.0.1".into()]);
    let edge = center.start_edge("untrusted", &format!("tls://{namesrv}"), |command| {
        command.arg("--bridge-tls-ca").arg(other.join("ca.pem"));
    });
    wait_for_log(&edge.server, "TLS handshake failed: invalid peer certificate");

    let edge = center.start_edge("token", &format!("ws://{namesrv}/ws?token=wrong-secret"), |_| ());
    wait_for_log(&edge.server, "status 403: Invalid token");
    assert!(!edge.server.stderr().contains("wrong-secret"));

    let gateway =
        Server::run(&other, &mut skylark(&format!("gateway --json --listen 127.0.0.1:0 --namesrv {namesrv}")));
    let edge = center.start_edge("blocked", &gateway.playground, |_| ());
    wait_for_log(&edge.server, "start `skylark gateway` with --allow 127.0.0.1");
}
