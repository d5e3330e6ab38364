//! Tests the procedures in docs/operate/bridge.md#changing-the-center, and the start position of a mapping.
//!
//! Each test ends with a new message in every queue. A bridge copies in order, so a duplicate would precede that message.

use skylark_tests::{Cluster, Connection, Server, TempDir, reserve_address, wait_for};

use super::access::{TOKENS, USERS, admin, assert_received};
use super::{run, send, skylark, stdout, timeout, up, wait_for_bodies, write_file};

/// Starts `skylark up` on the store `store` in `dir`, with its NameServer at `address`.
fn start_center(dir: &TempDir, store: &str, address: &str, flags: &str) -> Server {
    let line = format!("up --json --namesrv {address} --broker 127.0.0.1:0 {flags} --dir");
    Server::run(dir, skylark(&line).arg(dir.join(store)))
}

fn start_edge(dir: &TempDir, name: &str, center: &str, flags: &str) -> Server {
    Server::run(dir, &mut up(dir, &format!("--bridge-name {name} --bridge-to tcp://{center} {flags}")))
}

fn create_topics(server: &Server) {
    server.create_topic("orders", 1);
    server.create_topic("prices", 1);
}

#[track_caller]
fn assert_bodies(server: &Server, topic: &str, expected: &[&str]) {
    let bodies = wait_for_bodies(&server.broker, topic, expected.len() as i64);
    assert_eq!(bodies.iter().map(|body| String::from_utf8_lossy(body)).collect::<Vec<_>>(), expected);
}

#[test]
fn restored_center_repeats_nothing_at_other_edges() {
    let [dir, one_dir, two_dir] = [(); 3].map(|()| TempDir::new());
    let address = reserve_address("127.0.0.1");
    let center = start_center(&dir, "store", &address, "");
    center.create_topic("chat", 1);
    let [one, two] = [(&one_dir, "one"), (&two_dir, "two")].map(|(dir, name)| {
        let edge = start_edge(dir, name, &address, "--bridge-out chat --bridge-in chat");
        edge.create_topic("chat", 1);
        edge
    });
    send(&one, "chat", b"1");
    assert_bodies(&two, "chat", &["1"]);
    let root = dir.path().display();
    stdout(&format!("store export --online --dir {root}/store {root}/backup"));
    send(&one, "chat", b"2");
    send(&one, "chat", b"3");
    assert_bodies(&two, "chat", &["1", "2", "3"]);

    stdout(&format!("store import --dir {root}/restored {root}/backup"));
    center.kill();
    let center = start_center(&dir, "restored", &address, "");
    send(&one, "chat", b"4");
    for server in [&center, &two, &one] {
        assert_bodies(server, "chat", &["1", "2", "3", "4"]);
    }
}

#[test]
fn renamed_center_resumes_both_directions() {
    let dir = TempDir::new();
    let edge_dir = TempDir::new();
    let address = reserve_address("127.0.0.1");
    let mut center = start_center(&dir, "store", &address, "--name before");
    create_topics(&center);
    let edge = start_edge(&edge_dir, "shop", &address, "--bridge-out orders --bridge-in prices");
    create_topics(&edge);
    let exchange = |center: &Server, body, all| {
        send(&edge, "orders", body);
        send(center, "prices", body);
        assert_bodies(&edge, "prices", all);
        assert_bodies(center, "orders", all);
    };
    exchange(&center, b"1", &["1"]);
    assert!(center.stop().success());
    center = start_center(&dir, "store", &address, "--name after");
    exchange(&center, b"2", &["1", "2"]);
}

#[test]
fn retired_broker_stops_neither_an_online_nor_an_offline_edge() {
    let mut center = Cluster::builder().masters(2).start();
    let namesrv = center.namesrv.namesrv.clone();
    let command = |line: &str| format!("{line} -n {namesrv}");
    let is_healthy = |names| run(&command(&format!("status --expect {names}"))).status.success();
    wait_for("both brokers", timeout(), || is_healthy("broker-0,broker-1").then_some(()));
    stdout(&command("topic create orders --queues 1"));
    stdout(&command("topic create inbox --type LITE --broker broker-1"));
    let [kept, retired] = [0, 1].map(|id| center.nodes[id].take().expect("a running broker"));
    let [online_dir, offline_dir] = [(); 2].map(|()| TempDir::new());
    let start = |dir, name: &str| {
        let edge = start_edge(dir, name, &namesrv, &format!("--bridge-out orders --bridge-in inbox/{name}:prices"));
        edge.create_topic("orders", 4);
        edge.create_topic("prices", 1);
        edge
    };
    let online = start(&online_dir, "online");
    let offline = start(&offline_dir, "offline");
    stdout(&command("produce inbox 1 --lite online"));
    assert_bodies(&online, "prices", &["1"]);

    let orders = |broker: &Server| wait_for_bodies(&broker.broker, "orders", 0);
    let mut sent = Vec::new();
    let mut send_round = |edge: &Server, on_retired: &dyn Fn() -> Vec<Vec<u8>>| {
        for queue in 0..4 {
            let body = format!("{:02}", sent.len()).into_bytes();
            edge.connect().send("orders", queue, "", &body).expect("a response").expect("the edge accepts it");
            sent.push(body);
        }
        let mut stored = wait_for("all orders", timeout(), || {
            Some([orders(&kept), on_retired()].concat()).filter(|stored| sent.iter().all(|body| stored.contains(body)))
        });
        stored.sort();
        assert_eq!(stored, sent);
    };
    send_round(&online, &|| orders(&retired));
    send_round(&offline, &|| orders(&retired));
    assert!(offline.stop().success());
    let consumed = orders(&retired);
    assert_eq!(consumed.len(), 4, "each edge has half of its lanes on the broker");

    stdout(&command("topic update orders --perm r --broker broker-1"));
    send_round(&online, &|| consumed.clone());
    let error = |line| String::from_utf8(run(&command(line)).stderr).expect("UTF-8");
    let refusal = error("retire broker-1 --yes");
    assert!(refusal.contains("is registered") && refusal.contains("these topics: inbox"), "{refusal}");
    assert!(retired.stop().success());
    let mut routes = Connection::connect(&namesrv).expect("connect");
    wait_for("the broker to leave", timeout(), || (!routes.has_route("inbox")).then_some(()));
    assert!(error("retire broker-1").contains("pass --yes"));
    assert!(stdout(&command("retire broker-1 --dry-run")).contains("lite topics of inbox"));
    assert!(!is_healthy("broker-0"));
    stdout(&command("retire broker-1 --yes"));
    stdout(&command("topic create inbox --type LITE"));
    stdout(&command("retire broker-1 --yes"));
    assert!(!String::from_utf8_lossy(&run(&command("status")).stdout).contains("no broker named"));
    // An ordinary update keeps the attribute.
    stdout(&command("topic update orders --retention 2d"));

    send_round(&start(&offline_dir, "offline"), &|| consumed.clone());
    send_round(&online, &|| consumed.clone());
    stdout(&command("produce inbox 2 --lite online"));
    assert_bodies(&online, "prices", &["1", "2"]);
}

#[test]
fn drain_repeats_no_lite_message_at_an_edge_and_keeps_them_for_a_new_one() {
    let center = Cluster::builder().masters(2).start();
    let namesrv = &center.namesrv.namesrv;
    let command = |line: &str| format!("{line} -n {namesrv}");
    wait_for("both brokers", timeout(), || {
        run(&command("status --expect broker-0,broker-1")).status.success().then_some(())
    });
    stdout(&command("topic create inbox --type LITE --broker broker-1"));
    let [old_dir, new_dir] = [(); 2].map(|()| TempDir::new());
    let start = |dir, name: &str| {
        let edge = start_edge(dir, name, namesrv, "--bridge-in inbox/all:prices");
        edge.create_topic("prices", 1);
        edge
    };
    let old = start(&old_dir, "old");
    stdout(&command("produce inbox 1 --lite all"));
    assert_bodies(&old, "prices", &["1"]);
    stdout(&command("drain broker-1 --yes --timeout 1m"));
    stdout(&command("produce inbox 2 --lite all"));
    assert_bodies(&old, "prices", &["1", "2"]);
    assert_bodies(&start(&new_dir, "new"), "prices", &["1", "2"]);
}

#[test]
fn center_moves_to_a_new_cluster_at_the_same_address() {
    move_center("broker-a", true);
}

#[test]
fn center_moves_to_a_new_cluster_with_another_address_and_broker_name() {
    move_center("new", false);
}

fn move_center(new_name: &str, keeps_address: bool) {
    let dir = TempDir::new();
    let edge_dir = TempDir::new();
    let address = reserve_address("127.0.0.1");
    let config = write_file(&dir, "center.conf", &format!("{USERS}{TOKENS}"));
    let start = |store, address, name| start_center(&dir, store, address, &format!("--config {config} --name {name}"));
    let old = start("old", &address, "broker-a");
    let mut new = start("new", "127.0.0.1:0", new_name);
    for center in [&old, &new] {
        admin(center, "topic create orders --queues 1");
        admin(center, "topic create prices --queues 1");
        admin(center, "user create shops --password unused-password");
        admin(center, "user grant shops --topic orders --actions pub");
        admin(center, "user grant shops --topic prices/${sub} --actions sub");
    }
    let token = write_file(&dir, "token", &stdout(&format!("token shop --config {config}")));
    let flags = format!("--bridge-out orders --bridge-in prices/shop --bridge-token-file {token}");
    let mut edge = start_edge(&edge_dir, "shop", &address, &flags);
    create_topics(&edge);
    for body in ["1", "2"] {
        send(&edge, "orders", body.as_bytes());
        admin(&old, &format!("produce prices {body} --lite shop"));
    }
    assert_received(&old, "orders", &["1", "2"]);
    assert_bodies(&edge, "prices", &["1", "2"]);

    admin(&old, "topic update orders --perm r");
    send(&edge, "orders", b"3");
    let secrets = write_file(&dir, "move.conf", "bridge.accessKey=admin\nbridge.secretKey=12345678\n");
    let drain = format!("--bridge-to tcp://{address} --bridge-in orders,prices --drain --config {secrets}");
    admin(&new, &format!("bridge --bridge-name move {drain}"));
    admin(&new, "bridge --bridge-name move --remove --yes");
    if keeps_address {
        assert!(new.stop().success() && old.stop().success());
        new = start("new", &address, new_name);
    } else {
        assert!(edge.stop().success() && old.stop().success());
        edge = start_edge(&edge_dir, "shop", &new.namesrv, &flags);
    }
    admin(&new, "produce prices 3 --lite shop");
    assert_bodies(&edge, "prices", &["1", "2", "3"]);
    assert_received(&new, "orders", &["1", "2", "3"]);
}

#[test]
fn start_position_applies_only_to_a_new_mapping() {
    let dir = TempDir::new();
    let edge_dir = TempDir::new();
    let center = start_center(&dir, "store", "127.0.0.1:0", "");
    create_topics(&center);
    send(&center, "orders", b"old");
    send(&center, "prices", b"old");
    let edge = Server::run(&edge_dir, &mut up(&edge_dir, ""));
    create_topics(&edge);
    let flags = format!("--bridge-name shop --bridge-to tcp://{} --bridge-in orders@latest,prices@24h", center.namesrv);
    stdout(&format!("bridge {flags} --drain -n {}", edge.namesrv));
    assert_bodies(&edge, "prices", &["old"]);

    // The second run must not skip this message, although the first run has copied nothing from the topic.
    send(&center, "orders", b"new");
    stdout(&format!("bridge {flags} --drain -n {}", edge.namesrv));
    assert_bodies(&edge, "orders", &["new"]);
}
