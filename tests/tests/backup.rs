//! Tests the backup guide, the backup of a running Raft group, and the bootstrap of a new group from a store with Raft entries.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use skylark_tests::{Cluster, Connection, Options, Server, TempDir, binary, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);

fn skylark(args: &[&str], paths: &[&Path]) -> String {
    let output = Command::new(binary()).args(args).args(paths).output().expect("run skylark");
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8 text")
}

/// Sends message number `n` to queue 0 of topic `T`, and checks that it gets offset `n`.
fn send(conn: &mut Connection, n: i64) {
    let sent = conn.send("T", 0, "", n.to_string().as_bytes()).expect("response").expect("send succeeds");
    assert_eq!(sent.1, n);
}

/// Waits until every running node has at least `count` messages, checks them, and returns their number.
fn wait_for_messages(group: &Cluster, count: i64) -> i64 {
    let counts = group.nodes.iter().flatten().map(|node| {
        let mut conn = node.connect();
        wait_for("the node to have all messages", TIMEOUT, || {
            conn.topics()["topicConfigTable"].get("T")?;
            (conn.max_offset("T", 0) >= count).then_some(())
        });
        let all = conn.pull_all("T", 0, 0);
        assert!(all.iter().enumerate().all(|(n, record)| *record.body == *n.to_string().as_bytes()), "{all:?}");
        all.len() as i64
    });
    counts.max().expect("a running node")
}

/// Waits until every running node has saved exactly `count` members as voters, and could become the leader.
fn wait_for_voters(group: &Cluster, count: usize) {
    for id in (0..group.nodes.len()).filter(|id| group.nodes[*id].is_some()) {
        wait_for("all nodes to be voters", TIMEOUT, || {
            let file = fs::read(group.dir.join(&format!("n{id}/config/replica.json"))).ok()?;
            let meta: Value = serde_json::from_slice(&file).ok()?;
            let members = meta["members"].as_array()?;
            let are_voters = members.len() == count && members.iter().all(|member| member["learns"] == false);
            (are_voters && meta["lacksTables"] == false).then_some(())
        });
    }
}

/// Kills all nodes, restarts two that do not include the old leader, and sends message `count`.
fn assert_survives_failure(group: &mut Cluster, count: i64) {
    wait_for_voters(group, 3);
    let leader = group.leader();
    group.nodes.iter_mut().filter_map(Option::take).for_each(Server::kill);
    (0..3).filter(|id| *id != leader).for_each(|id| group.start(id));
    send(&mut group.node(group.leader()).connect(), count);
    assert_eq!(wait_for_messages(group, count + 1), count + 1);
    wait_for_voters(group, 3);
}

#[test]
fn commands_of_the_guide_restore_messages_and_users() {
    let dir = TempDir::new();
    let start = |store: &str, settings: &str| {
        fs::write(dir.join("broker.conf"), format!("authenticationEnabled=true\n{settings}")).expect("write the file");
        let mut command = Server::command(&dir.join(store), &Options::default());
        Server::run(&dir, command.arg("--config").arg(dir.join("broker.conf")))
    };
    let run = |server: &Server, line: &str| {
        let line = format!("{line} -n {} --access-key admin --secret-key 12345678", server.namesrv);
        skylark(&line.split(' ').collect::<Vec<_>>(), &[])
    };
    let original = start("store", r#"initAuthenticationUser={"username":"admin","password":"12345678"}"#);
    run(&original, "produce orders apple");
    run(&original, "user create app --password app-secret");

    let blocks = include_str!("../../docs/operate/backup.md").split("```sh\n").skip(1);
    let script = blocks.filter_map(|block| block.split("```").next()).find(|block| block.contains("store export"));
    let script = script.expect("the commands for one store");
    let script = format!("skylark() {{ \"$0\" \"$@\"; }}\n{}", script.replace("/var/lib/skylark", "store"));
    let output = Command::new("sh").args(["-ec", &script]).arg(binary()).current_dir(dir.join(".")).output();
    assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");

    let restored = start("restored", "");
    assert!(run(&restored, "consume orders --from earliest --count 1").contains("apple"));
    assert!(run(&restored, "user list").contains("app"));
}

#[test]
fn interrupted_import_can_be_repeated() {
    let dir = TempDir::new();
    let archive = dir.join("backup");
    let copy = dir.join("copy");
    let server = Server::start(&dir, &Options::default());
    server.create_topic("T", 1);
    send(&mut server.connect(), 0);
    assert!(server.stop().success());
    skylark(&["store", "export", "--dir"], &[&dir.join("store"), &archive]);

    let mut command = Command::new(binary());
    command.args(["store", "import", "/dev/stdin", "--dir"]).arg(&copy);
    let mut import = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("run skylark");
    let mut input = import.stdin.take().expect("stdin");
    let bytes = fs::read(&archive).expect("read the archive");
    let (head, tail) = bytes.split_at(bytes.len() - 1);
    input.write_all(head).expect("write the archive");
    wait_for("the import to write files", TIMEOUT, || dir.join("copy.import/commitlog").exists().then_some(()));
    kill(Pid::from_raw(import.id() as i32), Signal::SIGINT).expect("interrupt the import");
    let mut errors = BufReader::new(import.stderr.take().expect("stderr")).lines().map_while(Result::ok);
    assert!(errors.any(|line| line.contains("the import")));
    // The import may have stopped reading already.
    drop(input.write_all(tail));
    assert!(!import.wait().expect("wait for the import").success());
    assert!(skylark(&["store", "import", "--dir"], &[&copy, &archive]).contains("imported 1 message"));
}

#[test]
fn backup_of_running_group_restores_a_group_at_other_addresses() {
    // The log of the old group adds a fourth member, which the new group must ignore.
    let mut old = Cluster::raft(3);
    old.add_peer();
    let leader = old.leader();
    let address = old.node(leader).broker.clone();
    // A new leader refuses a membership change until it has applied the entries of earlier terms.
    wait_for("the leader to accept the member", TIMEOUT, || {
        let output = Command::new(binary()).args(["admin", "addMember", "-b", &address, "-m", &old.peers[3]]).output();
        output.expect("run skylark").status.success().then_some(())
    });
    old.start(3);
    wait_for_voters(&old, 4);
    let mut conn = old.node(leader).connect();
    conn.create_topic("T", 1);
    conn.create_topic("unused", 3);
    skylark(&["admin", "updateSubGroup", "-b", &address, "-g", "G", "-r", "3"], &[]);
    (0..50).for_each(|n| send(&mut conn, n));
    // The second commit is in the log at once, but in the offset file only after the save interval.
    conn.commit("G", "T", 0, 7);
    conn.commit("G", "T", 0, 42);
    let store = old.dir.join(&format!("n{leader}"));
    let file = old.dir.join("backup.skylark");
    std::thread::scope(|scope| {
        let export = scope.spawn(|| skylark(&["store", "export", "--online", "--dir"], &[&store, &file]));
        (50..10_000).take_while(|_| !export.is_finished()).for_each(|n| send(&mut conn, n));
    });

    let mut new = Cluster::builder().raft(3).start_namesrv();
    skylark(&["store", "import", "--dir"], &[&new.dir.join("n1"), &file]);
    drop(old);
    skylark(&["store", "verify", "--dir"], &[&new.dir.join("n1")]);
    // A restart while the node waits for its peers must not matter.
    new.start(1);
    new.stop(1);
    new.start_all();
    let restored = new.node(new.leader()).connect().max_offset("T", 0);
    assert!(restored >= 50, "{restored}");
    assert_survives_failure(&mut new, restored);
    let mut conn = new.node(new.leader()).connect();
    assert_eq!(conn.group_offset("G", "T", 0), Some(42));
    assert_eq!(conn.topics()["topicConfigTable"]["unused"]["writeQueueNums"], 3);
    // The request code of `GET_ALL_SUBSCRIPTIONGROUP_CONFIG`.
    let groups: Value = serde_json::from_slice(&conn.call_ok(201, &[]).body).expect("JSON");
    assert_eq!(groups["subscriptionGroupTable"]["G"]["retryMaxTimes"], 3);
}

#[test]
fn export_of_stopped_node_restores_a_group_at_the_same_addresses() {
    let mut group = Cluster::raft(3);
    let mut conn = group.node(group.leader()).connect();
    conn.create_topic("T", 1);
    (0..20).for_each(|n| send(&mut conn, n));
    wait_for_messages(&group, 20);
    (0..3).for_each(|id| group.stop(id));
    let store = group.dir.join("n0");
    let file = group.dir.join("backup.skylark");
    skylark(&["store", "export", "--dir"], &[&store, &file]);
    (0..3).for_each(|id| fs::remove_dir_all(group.store(id)).expect("delete the store"));
    skylark(&["store", "import", "--dir"], &[&store, &file]);
    group.start_all();
    assert_survives_failure(&mut group, 20);
}

#[test]
fn former_member_bootstraps_a_group_after_running_standalone() {
    let mut group = Cluster::raft(3);
    let mut conn = group.node(group.leader()).connect();
    conn.create_topic("T", 1);
    (0..10).for_each(|n| send(&mut conn, n));
    wait_for_messages(&group, 10);
    (0..3).for_each(|id| group.stop(id));
    (1..3).for_each(|id| fs::remove_dir_all(group.store(id)).expect("delete the store"));
    fs::remove_file(group.dir.join("n0/config/replica.json")).expect("delete the Raft state");
    let dir = group.dir.join("n0").display().to_string();
    let arguments = ["broker", "--listen", "127.0.0.1:0", "--dir", &dir, "--namesrv", &group.namesrv.namesrv];
    let standalone = Server::start_node(&group.dir, &arguments);
    let mut conn = standalone.connect();
    (10..20).for_each(|n| send(&mut conn, n));
    standalone.kill();
    group.start_all();
    assert_survives_failure(&mut group, 20);
}

#[test]
fn member_that_lost_its_raft_state_does_not_vote() {
    let mut group = Cluster::raft(3);
    let mut conn = group.node(group.leader()).connect();
    conn.create_topic("T", 1);
    send(&mut conn, 0);
    wait_for_messages(&group, 1);
    (0..3).for_each(|id| group.stop(id));
    for name in ["replica.json", "replica.json.bak"] {
        fs::remove_file(group.dir.join(&format!("n0/config/{name}"))).expect("delete the Raft state");
    }
    (0..2).for_each(|id| group.start(id));
    wait_for("the node to report its missing state", TIMEOUT, || {
        group.node(0).stderr().contains("config/replica.json is missing").then_some(())
    });
    assert!(!group.dir.join("n0/config/replica.json").exists());
    group.start(2);
    assert_ne!(group.leader(), 0);
}
