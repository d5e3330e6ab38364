//! Tests a bridge with users, tokens and TLS on either side, and on an edge that starts offline.

use std::net::TcpListener;

use skylark_tests::{Options, Server, TempDir, wait_for, write_certificates};

use super::fleet::wait_for_edges;
use super::link::Link;
use super::{send, skylark, stdout, timeout, up, wait_for_bodies, wait_for_log, write_file};

pub(super) const USERS: &str = r#"authenticationEnabled=true
authorizationEnabled=true
initAuthenticationUser={"username":"admin","password":"12345678"}
"#;
pub(super) const TOKENS: &str = "tokenRole=shops\ntokenSecret=a-secret-of-at-least-thirty-two-bytes\n";

/// Runs a client command as the super user.
#[track_caller]
pub(super) fn admin(server: &Server, line: &str) -> String {
    stdout(&format!("{line} -n {} --access-key admin --secret-key 12345678", server.namesrv))
}

/// Starts a server with users, tokens and the topics `orders` and `prices`. Also returns its configuration file.
fn start_with_users(dir: &TempDir) -> (Server, String) {
    let config = write_file(dir, "broker.conf", &format!("{USERS}{TOKENS}"));
    let server = Server::start(dir, &Options::default().with(&["--config", &config]));
    admin(&server, "topic create orders --queues 1");
    admin(&server, "topic create prices --queues 1");
    (server, config)
}

#[track_caller]
pub(super) fn assert_received(server: &Server, source: &str, bodies: &[&str]) {
    let output = admin(server, &format!("consume {source} --from first --idle 2m --count {}", bodies.len()));
    assert_eq!(output.lines().filter_map(|line| line.split(' ').next_back()).collect::<Vec<_>>(), bodies);
}

#[test]
fn missing_permission_pauses_a_topic_until_it_is_granted() {
    let center_dir = TempDir::new();
    let dir = TempDir::new();
    let (center, _) = start_with_users(&center_dir);
    admin(&center, "user create shop --password shop-secret");
    admin(&center, "user grant shop --topic prices --actions sub");

    // The edge has users of its own and enforces TLS, which its bridge needs no settings for.
    write_certificates(&dir, vec!["127.0.0.1".into()]);
    let root = dir.path().display();
    let namesrv = &center.namesrv;
    let settings = format!(
        "{USERS}tls.server.mode=enforcing\ntls.server.certPath={root}/server.pem\ntls.server.keyPath={root}/server.key\n\
         bridge.name=shop\nbridge.to=tcp://{namesrv}\nbridge.out=orders\nbridge.in=prices\n\
         bridge.accessKey=shop\nbridge.secretKey=shop-secret\n"
    );
    let config = write_file(&dir, "edge.conf", &settings);
    let start_edge = || Server::run(&dir, up(&dir, &format!("--config {config}")).env("SKYLARK_LOG", "debug"));
    let edge = start_edge();
    let tls = format!("--tls --tls-ca {root}/ca.pem");
    admin(&edge, &format!("topic create prices --queues 1 {tls}"));
    admin(&edge, &format!("topic create orders --queues 1 {tls}"));
    admin(&edge, &format!("produce orders first {tls}"));
    admin(&center, "produce prices apple");
    assert_received(&edge, &format!("prices {tls}"), &["apple"]);
    wait_for_log(&edge, "permission");
    let listed = wait_for_edges(&format!("-n {namesrv} --access-key admin --secret-key 12345678"), &["shop failing"]);
    assert!(listed[0]["user"] == "shop" && listed[0]["error"].to_string().contains("permission"), "{listed:?}");
    let denied = super::run(&format!("edge list -n {namesrv} --access-key shop --secret-key shop-secret"));
    assert!(!denied.status.success() && denied.stdout.is_empty(), "{denied:?}");

    admin(&center, "user grant shop --topic orders --actions pub");
    assert_received(&center, "orders", &["first"]);

    // The edge signs with new internal credentials after a restart, and still finds its lanes.
    assert!(edge.stop().success());
    let edge = start_edge();
    admin(&center, "produce prices pear");
    assert_received(&edge, &format!("prices {tls}"), &["apple", "pear"]);
    assert!(!edge.stderr().contains("shop-secret"));
}

#[test]
fn token_file_is_read_again_after_the_token_expires() {
    let center_dir = TempDir::new();
    let dir = TempDir::new();
    let (center, config) = start_with_users(&center_dir);
    admin(&center, "user create shops --password unused-password");
    admin(&center, "user grant shops --topic orders --actions pub");
    admin(&center, "user grant shops --topic prices/${sub} --actions sub");
    let issue = |ttl: &str| stdout(&format!("token shop-17 --config {config} --ttl {ttl}"));

    let flags = format!(
        "--bridge-name shop-17 --bridge-to ws://{}/ws?gateway --bridge-out orders --bridge-in prices/shop-17 \
         --bridge-token-file {}",
        center.namesrv,
        dir.join("token").display()
    );
    let edge = Server::run(&dir, up(&dir, &flags).env("SKYLARK_LOG", "debug"));
    edge.create_topic("orders", 1);
    edge.create_topic("prices", 1);
    send(&edge, "orders", b"first");
    wait_for_log(&edge, "cannot read bridge.tokenFile");

    let short = issue("2s");
    write_file(&dir, "token", &short);
    wait_for_log(&edge, "expire");
    send(&edge, "orders", b"second");
    let long = issue("1h");
    write_file(&dir, "token", &long);
    assert_received(&center, "orders", &["first", "second"]);
    admin(&center, "produce prices apple --lite shop-17");
    assert_eq!(wait_for_bodies(&edge.broker, "prices", 1), [b"apple"]);
    assert!([short, long].iter().all(|token| !edge.stderr().contains(token.trim())));
    let flags =
        format!("-n {} --access-key admin --secret-key 12345678 --user shops --subject shop-17", center.namesrv);
    wait_for_edges(&flags, &["shop-17 healthy"]);
}

#[test]
fn token_allows_more_inbound_queues_than_one_connection_can_read() {
    let center_dir = TempDir::new();
    let dir = TempDir::new();
    let (center, config) = start_with_users(&center_dir);
    admin(&center, "topic create wide --queues 150");
    admin(&center, "user create shops --password unused-password");
    admin(&center, "user grant shops --topic wide --actions sub");
    let token = write_file(&dir, "token", &stdout(&format!("token shop --config {config}")));
    let flags =
        format!("--bridge-name shop --bridge-to tcp://{} --bridge-in wide --bridge-token-file {token}", center.namesrv);
    Server::start(&dir, &Options::default()).create_topic("wide", 1);
    let edge = Server::run(&dir, &mut up(&dir, &flags));
    let status = format!("status -n {} --json", edge.namesrv);
    wait_for("all queues", timeout(), || {
        String::from_utf8_lossy(&super::run(&status).stdout).contains("synced").then_some(())
    });
    admin(&center, &format!("produce wide{}", " apple".repeat(150)));
    assert_eq!(wait_for_bodies(&edge.broker, "wide", 150), [b"apple"; 150]);
}

#[test]
fn standalone_bridge_works_with_the_documented_local_permissions() {
    let center_dir = TempDir::new();
    let dir = TempDir::new();
    let (edge, _) = start_with_users(&dir);
    admin(&edge, "user create bridge --password bridge-secret");
    admin(&edge, "user grant bridge --group SKYLARK_BRIDGE_shop --actions sub,create,update");
    admin(&edge, "user grant bridge --topic orders --actions sub,update");
    admin(&edge, "user grant bridge --topic prices --actions pub");
    let center = Server::start(&center_dir, &Options::default().with(&["--max-message-size", "1024"]));
    center.create_topic("prices", 1);
    send(&center, "prices", b"apple");
    admin(&edge, &format!("produce orders {}", "x".repeat(2000)));
    admin(&edge, "produce orders small");

    let line = format!(
        "bridge -n {} --access-key bridge --secret-key bridge-secret --bridge-name shop --bridge-to tcp://{} \
         --bridge-out orders --bridge-in prices --drain",
        edge.namesrv, center.namesrv
    );
    let output = skylark(&line).output().expect("run skylark");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && log.contains("1 message went to the dead letters"), "{output:?}");
    assert_eq!(wait_for_bodies(&center.broker, "orders", 1), [b"small"]);
    assert_received(&edge, "prices", &["apple"]);
    assert!(admin(&edge, "dlq list SKYLARK_BRIDGE_shop").contains("xxx"));
    assert!(admin(&edge, "admin getConsumerConfig -g SKYLARK_BRIDGE_shop").contains("retention.hold"));
    admin(&edge, "bridge --bridge-name shop --remove --yes");
    assert!(!admin(&edge, "group list").contains("SKYLARK_BRIDGE_shop"));
}

#[test]
fn edge_with_a_mapped_address_starts_offline_fills_its_log_and_sends_it_later() {
    let center_dir = TempDir::new();
    let dir = TempDir::new();
    let link = Link::start();
    let center = Server::start(&center_dir, &Options::default());
    center.create_topic("orders", 1);
    link.set_down(true);
    // Like a container's published port, the advertised address does not lead to the broker from inside.
    let outside = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let flags = format!(
        "--max-log-bytes 9M --advertise {} --bridge-name shop --bridge-to tcp://{} --bridge-out orders {}",
        outside.local_addr().expect("an address"),
        center.namesrv,
        link.flag()
    );
    let edge = Server::run(&dir, &mut up(&dir, &flags));
    edge.create_topic("orders", 1);
    let mut conn = edge.connect();
    let body = |number: u8| vec![number; 1 << 20];
    let is_accepted = |body: &Vec<u8>| conn.send("orders", 0, "", body).expect("a response").is_ok();
    let backlog: Vec<_> = (0..12).map(body).take_while(is_accepted).collect();
    assert!((4..9).contains(&backlog.len()), "the broker accepted {} MiB", backlog.len());
    wait_for_log(&edge, "status 503");
    assert!(edge.stop().success());

    let edge = Server::run(&dir, &mut up(&dir, &flags));
    link.set_down(false);
    assert!(wait_for_bodies(&center.broker, "orders", backlog.len() as i64) == backlog, "the copies differ");
    wait_for("free space in the log", timeout(), || edge.connect().send("orders", 0, "", &body(0)).ok()?.ok());
    assert!(edge.stop().success());
}
