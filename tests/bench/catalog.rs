//! Measures how fast a change of a large catalog reaches all servers, and how fast a new server is ready.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skylark_core::wire::codes::request::{AUTH_CREATE_USER, GET_CATALOG_STATUS, UPDATE_AND_CREATE_TOPIC_LIST};
use skylark_tests::{Cluster, Connection, Server, binary, wait_for};

use crate::table::{Figures, compare, contender};

/// The name of this benchmark on the command line.
pub(crate) const NAME: &str = "catalog";

const TOPICS: usize = 10_000;
const USERS: usize = 1000;
const TIMEOUT: Duration = Duration::from_mins(1);
/// With these credentials, the catalog has the users and is encrypted.
const INNER: &str = "innerClientAuthenticationCredentials={\"accessKey\":\"inner\",\"secretKey\":\"inner-secret\"}\n";

pub(crate) fn measure(rounds: u32) {
    compare("10,000 topics and 1,000 users, ms", vec![contender("Raft group and a second broker", round)], "", rounds);
}

fn round() -> Figures {
    let mut cluster = Cluster::builder().raft(3).shared_settings(INNER).settings("maxTopics=20000\n").start();
    let mut leader = cluster.node(cluster.leader()).connect();
    let topics: Value = (0..TOPICS).map(|n| json!({ "topicName": format!("topic-{n}") })).collect();
    let mut call = |code, fields: &[(&str, &str)], body: Value| {
        let response = leader.call(code, fields, body.to_string().as_bytes()).expect("a response");
        assert_eq!(response.code, 0, "{response:?}");
    };
    call(UPDATE_AND_CREATE_TOPIC_LIST, &[], json!({ "topicConfigList": topics }));
    for n in 0..USERS {
        call(AUTH_CREATE_USER, &[("username", &format!("user-{n}"))], json!({ "password": "secret" }));
    }
    wait_for("the catalog", TIMEOUT, || run(&cluster, "catalog show").then_some(()));
    wait_for_version(&cluster, None, (TOPICS + USERS + 1) as i64);

    let elapsed = |name: &str, started: Instant| (name.to_owned(), started.elapsed().as_secs_f64() * 1e3);
    let started = Instant::now();
    let second = cluster.start_broker("second", "");
    wait_until_ready(&second.broker);
    let broker = elapsed("new broker ready", started);
    let version = (TOPICS + USERS + 2) as i64;
    wait_for_version(&cluster, Some(&second), version);

    let started = Instant::now();
    assert!(run(&cluster, "user update user-1 --password other"));
    wait_for_version(&cluster, Some(&second), version + 1);
    let change = elapsed("password change on all servers", started);

    let started = Instant::now();
    cluster.kill_and_restart_namesrv();
    wait_until_ready(&cluster.namesrv.namesrv);
    wait_for_version(&cluster, None, version + 1);
    vec![change, broker, elapsed("new NameServer ready", started)]
}

fn run(cluster: &Cluster, line: &str) -> bool {
    let output = Command::new(binary()).args(line.split(' ')).args(["-n", &cluster.namesrv.namesrv]).output();
    output.expect("run skylark").status.success()
}

fn wait_for_version(cluster: &Cluster, second: Option<&Server>, version: i64) {
    let brokers = cluster.nodes.iter().flatten().chain(second).map(|node| &node.broker);
    for address in brokers.chain([&cluster.namesrv.namesrv]) {
        let mut conn = Connection::connect(address).expect("connect to the server");
        wait_for("the catalog's version", TIMEOUT, || {
            let fields = [("clusterName", "DefaultCluster"), ("minVersion", &version.to_string())];
            let status: Value = serde_json::from_slice(&conn.call_ok(GET_CATALOG_STATUS, &fields).body).ok()?;
            (status["stamp"]["version"].as_i64()? >= version).then_some(())
        });
    }
}

fn wait_until_ready(address: &str) {
    wait_for("readiness", TIMEOUT, || {
        let mut stream = TcpStream::connect(address).ok()?;
        let mut status = [0; 12];
        stream.write_all(format!("GET /readyz HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes()).ok()?;
        stream.read_exact(&mut status).ok().filter(|()| status.ends_with(b"200"))
    });
}
