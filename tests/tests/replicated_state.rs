//! Tests with real processes that users, settings and delivery progress survive failovers and crashes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use skylark_tests::{Cluster, Connection, Options, Server, TempDir, binary, wait_for};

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

fn start_standalone(dir: &TempDir, settings: &str) -> Server {
    fs::write(dir.join("broker.conf"), settings).expect("write the file");
    let mut command = Server::command(&dir.join("store"), &Options::default());
    Server::run(dir, command.arg("--config").arg(dir.join("broker.conf")))
}

fn setting(server: &Server, key: &str) -> String {
    let all = call(&mut server.connect(), GET_BROKER_CONFIG, &[], "");
    all.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).expect("a known key").into()
}

fn copy_through_archive(from: &Path, to: &Path) {
    let archive = from.with_extension("skylark");
    for (action, dir) in [("export", from), ("import", to)] {
        let output = Command::new(binary()).args(["store", action, "--dir"]).args([dir, &archive]).output();
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
    }
}

#[test]
fn runtime_setting_lasts_until_the_configuration_is_edited() {
    let dir = TempDir::new();
    let server = start_standalone(&dir, "fileReservedTime=0");
    call(&mut server.connect(), UPDATE_BROKER_CONFIG, &[], "fileReservedTime=720\nmaxMessageSize=1M");
    server.kill();
    for (configured, expected) in [(0, "720"), (48, "48"), (0, "0")] {
        let server = start_standalone(&dir, &format!("fileReservedTime={configured}"));
        assert_eq!(setting(&server, "fileReservedTime"), expected);
        assert_eq!(setting(&server, "maxMessageSize"), "1048576");
        assert!(server.stop().success());
    }
    let server = start_standalone(&dir, "fileReservedTime=0");
    call(&mut server.connect(), UPDATE_BROKER_CONFIG, &[], "fileReservedTime=720");
    assert_eq!(setting(&server, "fileReservedTime"), "720");
}

#[test]
fn runtime_setting_survives_a_restore_a_conversion_to_raft_and_an_upgrade() {
    let dir = TempDir::new();
    let server = start_standalone(&dir, "maxGroups=50");
    server.create_topic("T", 1);
    server.connect().send("T", 0, "", b"x").expect("response").expect("send succeeds");
    call(&mut server.connect(), UPDATE_BROKER_CONFIG, &[], "fileReservedTime=720\nmaxGroups=60");
    let settings = format!("maxGroups=70\nmappedFileSizeCommitLog={}\n", setting(&server, "mappedFileSizeCommitLog"));
    assert!(server.stop().success());

    let mut group = Cluster::builder().raft(3).settings(&settings).start_namesrv();
    copy_through_archive(&dir.join("store"), &group.dir.join("n0"));
    group.start_all();
    let wait_for_all = |line| {
        wait_for("all nodes to have the setting", TIMEOUT, || {
            (0..3).all(|id| has_setting(&group, id, line)).then_some(())
        });
    };
    wait_for_all("fileReservedTime=720");
    call(&mut connect(&group, group.leader()), UPDATE_BROKER_CONFIG, &[], "fileReservedTime=721");
    wait_for_all("fileReservedTime=721");
    wait_for_all("maxGroups=70");

    (0..3).rev().for_each(|id| group.stop(id));
    let restored = TempDir::new();
    copy_through_archive(&group.dir.join("n0"), &restored.join("store"));
    assert_eq!(setting(&start_standalone(&restored, ""), "fileReservedTime"), "721");
    group.start(0);
    assert!(has_setting(&group, 0, "fileReservedTime=721"));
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
    let tmp = TempDir::new();
    let options = Options::default();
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
            "authenticationEnabled=true\nhaAllowUnauthenticated=true\nauthenticationWhitelist=11,17,28,30,310\n\
                      initAuthenticationUser={\"username\":\"admin\",\"password\":\"12345678\"}\n",
        )
        .start();
    let leader = group.leader();
    deliver_deferred(&mut connect(&group, leader));
    group.kill(leader);
    assert_no_repetition(&mut connect(&group, group.leader()));
}
