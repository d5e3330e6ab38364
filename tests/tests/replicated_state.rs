//! Tests with real processes that users, settings and delivery progress survive failovers and crashes.

use std::fs;
use std::time::Duration;

use skylark_tests::{Cluster, Connection, Options, Server, TempDir, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);
const UPDATE_BROKER_CONFIG: i32 = 25;
const GET_BROKER_CONFIG: i32 = 26;
const CREATE_USER: i32 = 3001;
const DELETE_USER: i32 = 3003;
const LIST_USERS: i32 = 3005;

fn connect(group: &Cluster, id: usize) -> Connection {
    group.node(id).connect()
}

/// Sends a request that must succeed, and returns the response body.
fn call(conn: &mut Connection, code: i32, fields: &[(&str, &str)], body: &str) -> String {
    let response = conn.call(code, fields, body.as_bytes()).expect("response");
    assert_eq!(response.code, 0, "{}", response.remark);
    String::from_utf8(response.body).expect("text")
}

fn has_setting(group: &Cluster, id: usize, line: &str) -> bool {
    call(&mut connect(group, id), GET_BROKER_CONFIG, &[], "").lines().any(|setting| setting == line)
}

/// Waits until node `id` has the user `bob` but not `eve`, and the changed setting.
fn wait_for_changes(group: &Cluster, id: usize) {
    wait_for("the node to have the changes", TIMEOUT, || {
        let users = call(&mut connect(group, id), LIST_USERS, &[], "");
        (users.contains("bob") && !users.contains("eve") && has_setting(group, id, "maxTopics=77")).then_some(())
    });
}

#[test]
fn users_and_settings_survive_a_crash_of_all_nodes_and_reach_a_replaced_disk() {
    // This test covers guarantees DEL-6 and SEC-13.
    let mut group = Cluster::builder().raft(3).settings("mappedFileSizeCommitLog=262144\n").start();
    let mut conn = connect(&group, group.leader());
    for name in ["bob", "eve"] {
        call(&mut conn, CREATE_USER, &[("username", name)], r#"{"password":"correct horse"}"#);
    }
    call(&mut conn, DELETE_USER, &[("username", "eve")], "");
    call(&mut conn, UPDATE_BROKER_CONFIG, &[], "maxTopics=77");
    (0..3).for_each(|id| group.kill(id));
    group.start_all();
    (0..3).for_each(|id| wait_for_changes(&group, id));
    let log = fs::read(group.dir.join("n0/commitlog/00000000000000000000")).expect("the first segment");
    assert!(log.windows(3).any(|bytes| bytes == b"bob") && !log.windows(13).any(|bytes| bytes == b"correct horse"));

    (0..3).for_each(|id| group.stop(id));
    fs::remove_dir_all(group.dir.join("n2")).expect("replace the disk");
    group.start_all();
    (0..3).for_each(|id| wait_for_changes(&group, id));

    group.stop(1);
    for name in ["users.json", "users.json.bak"] {
        fs::write(group.dir.join("n1/config").join(name), "corrupt").expect("overwrite the table");
    }
    group.start(1);
    wait_for_changes(&group, 1);

    group.stop(0);
    group.settings = "mappedFileSizeCommitLog=262144\nmaxTopics=88\n".into();
    group.start(0);
    assert!(has_setting(&group, 0, "maxTopics=88"), "an edit of the configuration file ends the override");
}

/// Sends 20 delayed and 20 timer messages to a new topic, and waits until they are delivered.
fn deliver_deferred(conn: &mut Connection) {
    conn.create_topic("T", 1);
    for properties in ["DELAY\u{1}1\u{2}", "TIMER_DELAY_MS\u{1}700\u{2}"].repeat(20) {
        conn.start_send_with("T", 0, properties, b"early").expect("write to the server");
        assert_eq!(conn.read_response().expect("response").code, 0);
    }
    wait_for("the deliveries", TIMEOUT, || (conn.max_offset("T", 0) == 40).then_some(()));
}

/// Checks that the messages of [`deliver_deferred`] are not repeated. A repetition would precede two new deliveries.
fn assert_no_repetition(conn: &mut Connection) {
    for properties in ["DELAY\u{1}1\u{2}", "TIMER_DELAY_MS\u{1}700\u{2}"] {
        conn.start_send_with("T", 0, properties, b"late").expect("write to the server");
        assert_eq!(conn.read_response().expect("response").code, 0);
    }
    let count = wait_for("the new deliveries", TIMEOUT, || {
        let records = conn.pull_all("T", 0, 0);
        let new = records.iter().filter(|record| record.body == b"late").count();
        (new >= 2).then_some(records.len())
    });
    assert_eq!(count, 42);
}

#[test]
fn killed_broker_repeats_no_delivery() {
    // This test covers guarantee DEL-2.
    let (tmp, options) = (TempDir::new(), Options::default());
    let server = Server::start(&tmp, &options);
    deliver_deferred(&mut server.connect());
    server.kill();
    Server::start(&tmp, &options).kill();
    let server = Server::start(&tmp, &options);
    assert_no_repetition(&mut server.connect());
}

#[test]
fn failover_without_inner_credentials_repeats_no_delivery() {
    // The whitelist admits this test's unsigned requests, but no request for a table.
    let mut group = Cluster::builder()
        .raft(3)
        .settings(
            "authenticationEnabled=true\nauthenticationWhitelist=11,17,28,30,310\n\
                      initAuthenticationUser={\"username\":\"admin\",\"password\":\"12345678\"}\n",
        )
        .start();
    let leader = group.leader();
    deliver_deferred(&mut connect(&group, leader));
    group.kill(leader);
    assert_no_repetition(&mut connect(&group, group.leader()));
}
