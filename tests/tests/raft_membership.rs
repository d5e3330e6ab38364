//! Tests Raft membership with real processes: a standalone store becomes the first node, then nodes are added and
//! removed.

use std::process::Command;
use std::time::Duration;

use skylark_tests::{Cluster, Connection, Server, binary, wait_for};

const TIMEOUT: Duration = Duration::from_mins(1);

/// Sends to the current leader, and returns the leader's index and the message's offset.
fn send(group: &Cluster, body: &[u8]) -> (usize, i64) {
    wait_for("a leader", TIMEOUT, || {
        let leader = group.leader();
        let mut conn = Connection::connect(&group.node(leader).broker).ok()?;
        let (_, offset) = conn.send("orders", 0, "", body).ok()?.ok()?;
        Some((leader, offset))
    })
}

#[test]
fn standalone_store_seeds_raft_group_and_membership_changes() {
    let mut group = Cluster::builder().raft(3).start_namesrv();
    group.add_peer();
    let dir = group.dir.join("n0").display().to_string();
    let arguments = ["broker", "--listen", "127.0.0.1:0", "--dir", &dir, "--namesrv", &group.namesrv.namesrv];
    let standalone = Server::start_node(&group.dir, &arguments);
    standalone.connect().create_topic("orders", 1);
    for number in 0..50 {
        standalone
            .connect()
            .send("orders", 0, "", format!("{number}").as_bytes())
            .expect("response")
            .expect("send succeeds");
    }
    assert!(standalone.stop().success());

    group.start_all();
    assert_eq!(send(&group, b"first").1, 50, "the Raft group has all messages of the standalone broker");
    let admin = |command: &str, leader: &str, node: &str| {
        let output = Command::new(binary()).args(["admin", command, "-b", leader, "-m", node]).output();
        let output = output.expect("run skylark");
        (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    // Add a fourth node to the running group.
    let leader = group.node(group.leader()).broker.clone();
    let (succeeded, output) = admin("addMember", &leader, "n3");
    assert!(!succeeded && output.contains("ID-HOST:PORT"), "{output}");
    wait_for("the fourth node to be added", TIMEOUT, || {
        let (succeeded, output) = admin("addMember", &leader, &group.peers[3]);
        assert!(succeeded || output.contains("another membership change is in progress"), "{output}");
        succeeded.then_some(())
    });
    let (succeeded, output) = admin("addMember", &leader, &group.peers[3]);
    assert!(!succeeded && output.contains("already has member n3"), "{output}");
    group.start(3);
    let (_, last) = send(&group, b"to four");
    let mut fourth = group.node(3).connect();
    wait_for("the fourth node to have the topic", TIMEOUT, || {
        fourth.topics()["topicConfigTable"].get("orders").map(drop)
    });
    wait_for("the fourth node to catch up", TIMEOUT, || (fourth.max_offset("orders", 0) > last).then_some(()));
    let all = fourth.pull_all("orders", 0, 0);
    assert!((0..50).all(|number| *all[number].body == *format!("{number}").as_bytes()), "{all:?}");

    // A new node joins as a learner and becomes a voter shortly afterward.
    wait_for("all four nodes to be voters", TIMEOUT, || {
        let file = std::fs::read(group.dir.join(&format!("n{}/config/replica.json", group.leader()))).ok()?;
        let table: serde_json::Value = serde_json::from_slice(&file).ok()?;
        let members = table["members"].as_array()?;
        (members.len() == 4 && members.iter().all(|node| node["learns"] == false)).then_some(())
    });
    // With four voters, the quorum is three. Remove the first killed node from the group before killing a second node,
    // so that the remaining two are a quorum.
    group.kill(0);
    let (leader, _) = send(&group, b"three of four");
    let leader = group.node(leader).broker.clone();
    let (succeeded, output) = admin("removeMember", &leader, "n0");
    assert!(succeeded, "{output}");
    let (succeeded, output) = admin("removeMember", &leader, "n0");
    assert!(!succeeded && output.contains("its members are n1, n2, n3"), "{output}");
    let other = group.nodes.iter().position(|node| node.as_ref().is_some_and(|node| node.broker != leader));
    group.kill(other.expect("two other nodes are running"));
    let (leader, offset) = send(&group, b"two of three");
    assert!(offset > last);
    // Three voters remain, and one is down. The leader must refuse to remove a running one, because the other two would
    // have no quorum.
    let third = (1..4).find(|at| *at != leader && group.nodes[*at].is_some()).expect("node is running");
    let leader = group.node(leader).broker.clone();
    let (succeeded, output) = admin("removeMember", &leader, &format!("n{third}"));
    assert!(
        !succeeded
            && output.contains("would leave the Raft group without a quorum")
            && output.contains(&format!("wait until n{} is running", other.expect("index of the killed node"))),
        "{output}"
    );
}
