//! Upgrades a NameServer, a Raft group and a second broker under load from the baseline release, one server at a time.
//! Raft nodes are rolled back halfway, and again after the cluster has a catalog.

mod security;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use serde_json::json;
use skylark_tests::{Cluster, binary, wait_for};

use super::{Load, QUEUES, TIMEOUT, TOPIC};
use crate::catalog::Operator;
use crate::catalog_adoption::await_setting;
use crate::cli_status::{topics_and_groups, wait_for_status};

/// The commit of the oldest release from which a cluster upgrades one node at a time.
pub const BASELINE: &str = "9bc36412";
const DELETE_TOPIC: i32 = 215;
/// The name of the broker outside the Raft group.
const SECOND: &str = "second";

#[test]
#[ignore = "builds an earlier release; run `cargo xtask soak upgrade`"]
fn rolling_upgrade_and_rollback_lose_nothing() {
    upgrade(&old_program(), &binary());
}

#[test]
#[ignore = "builds an earlier release; run `cargo xtask soak upgrade`"]
fn broker_that_is_upgraded_last_keeps_its_safer_settings() {
    let old = old_program();
    let mut cluster = Cluster::builder().namesrv_program(&old).start_namesrv();
    let settings = [("a", "fileReservedTime=1\nautoCreateTopicEnable=false"), ("b", "fileReservedTime=720")];
    let [a, b] = settings.map(|(name, settings)| cluster.start_broker_with(name, settings, &old));
    for broker in [&a, &b] {
        broker.connect().create_topic(TOPIC, 1);
    }
    let operator = Operator(cluster.namesrv.namesrv.clone(), "");
    cluster.upgrade_namesrv();
    assert!(a.stop().success());
    let _a = cluster.start_broker("a", settings[0].1);
    operator.settled(3);
    // The old broker follows this change, and any earlier one.
    operator.run("group create marker");
    let described = operator.run(&format!("config describe fileReservedTime --json --broker {}", b.broker)).json();
    assert_eq!(described["settings"][0]["value"], "720");

    assert!(b.stop().success());
    let _b = cluster.start_broker("b", settings[1].1);
    await_setting(&operator, "fileReservedTime", "720", 2);
    await_setting(&operator, "autoCreateTopicEnable", "true", 2);
}

/// Returns the binary of the baseline release.
pub fn old_program() -> PathBuf {
    std::env::var_os("SKYLARK_OLD_BIN").map_or_else(|| build_release(BASELINE), PathBuf::from)
}

fn upgrade(old: &Path, new: &Path) {
    let builder = Cluster::builder().raft(3).settings("mappedFileSizeCommitLog=1048576\n");
    let mut group = builder.namesrv_program(old).start_namesrv();
    (0..3).for_each(|id| group.start_with(id, old));
    let second = group.start_broker_with(SECOND, "", old);
    second.connect().create_topic(TOPIC, QUEUES as u32);
    let load = Load::start(&group);
    load.wait_for_more_on(SECOND);
    let operator = Operator(group.namesrv.namesrv.clone(), "--cluster DefaultCluster");
    let mut rollout = Rollout { group, load, programs: [old; 3], rounds: 0 };

    // Each version of the NameServer serves brokers of both versions.
    for (id, program) in [(0, new), (1, new), (1, old), (0, old), (0, new)] {
        rollout.restart(id, program);
    }
    rollout.group.upgrade_namesrv();
    rollout.restart(1, new);
    rollout.restart(2, new);
    assert!(second.stop().success());
    let mut second = rollout.group.start_broker(SECOND, "");
    rollout.load.wait_for_more_on(SECOND);

    operator.own(rollout.group.name);
    operator.run("group create before");
    operator.run("group create deleted");
    operator.settled(5);
    rollout.restart(0, old);
    rollout.elect(new);
    // The node that was rolled back keeps an outdated catalog, which must not undo these changes later.
    wait_for("the new leader to register", TIMEOUT, || {
        (operator.try_run("group create during").code == 0).then_some(())
    });
    operator.run("group delete deleted --yes");
    rollout.restart(0, new);
    operator.settled(5);
    operator.run("group create after");
    assert_eq!(operator.settled(5)["overrides"], json!([]));

    let Rollout { mut group, load, rounds, .. } = rollout;
    for broker in group.nodes.iter().flatten().chain([&second]) {
        let names = topics_and_groups(&broker.broker);
        let found = ["before", "during", "after", "deleted"].map(|group| names.iter().any(|name| name == group));
        assert_eq!(found, [true, true, true, false], "{}", broker.broker);
    }
    assert_state(&group, rounds);
    wait_for_status(&operator.0, "", 0, &[]);
    group.assert_healthy();
    second.assert_healthy();
    load.verify_with(&group, Some((SECOND, &second)));
}

/// A Raft group under load, whose nodes can run different binaries.
struct Rollout<'a> {
    group: Cluster,
    load: Load,
    programs: [&'a Path; 3],
    /// Number of calls of [`change_state`] so far.
    rounds: usize,
}

impl<'a> Rollout<'a> {
    fn restart(&mut self, id: usize, program: &'a Path) {
        println!("restarting n{id} with {}", program.display());
        self.programs[id] = program;
        self.group.stop(id);
        self.rejoin(id);
        // Each version in the group must lead once, so that the other one has to apply its changes.
        for version in BTreeSet::from(self.programs) {
            let leader = self.elect(version);
            change_state(&self.group, leader, self.rounds);
            self.rounds += 1;
            assert_state(&self.group, self.rounds);
        }
    }

    /// Forces elections until the leader runs `program`, and returns that node.
    fn elect(&mut self, program: &Path) -> usize {
        wait_for("a leader with the required version", 5 * TIMEOUT, || {
            let leader = self.group.leader();
            if self.programs[leader] == program {
                return Some(leader);
            }
            // A graceful shutdown can hand the leadership back and forth between the same two nodes.
            self.group.kill(leader);
            self.rejoin(leader);
            None
        })
    }

    /// Starts node `id` after it has missed some messages, and waits until it has caught up.
    fn rejoin(&mut self, id: usize) {
        self.load.wait_for_more_on(self.group.name);
        self.group.start_with(id, self.programs[id]);
        self.load.wait_for_more_on(self.group.name);
        self.group.wait_for_replication();
    }
}

/// Builds `release` from the git history, unless an earlier run did, and returns the binary's path.
pub fn build_release(release: &str) -> PathBuf {
    static BUILD: Mutex<()> = Mutex::new(());
    let _only_build = BUILD.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(release);
    let archive = dir.join("source.tar");
    let program = dir.join("target/debug/skylark");
    let run = |command: &mut Command| {
        assert!(
            command.status().is_ok_and(|status| status.success()),
            "cannot build {release}: {command:?} failed; use a clone with the full history, or set \
             SKYLARK_OLD_BIN to the absolute path of that release's binary"
        );
    };
    if !program.exists() {
        fs::create_dir_all(&dir).expect("create the build directory");
        run(Command::new("git").args(["-C", "..", "archive", release, "--output"]).arg(&archive));
        run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&dir));
        // An optimized build speaks the same protocol, and takes several times as long.
        let build = ["build", "--locked", "--package=skylark", "--target-dir=target"];
        run(Command::new("cargo").args(build).current_dir(&dir));
    }
    program
}

/// Creates a topic with a lite, a delayed and a timer message and a consumer offset. Creates and deletes another topic.
fn change_state(group: &Cluster, leader: usize, round: usize) {
    let topic = format!("kept-{round}");
    let deleted = format!("deleted-{round}");
    let mut conn = group.node(leader).connect();
    conn.create_topic(&deleted, 1);
    conn.call_ok(DELETE_TOPIC, &[("topic", &deleted)]);
    conn.create_topic(&topic, 1);
    for properties in ["__LITE_TOPIC\u{1}ann\u{2}", "DELAY\u{1}1\u{2}", "TIMER_DELAY_SEC\u{1}1\u{2}"] {
        conn.start_send_with(&topic, 0, properties, b"body").expect("send");
        let response = conn.read_response().expect("a response");
        assert_eq!(response.code, 0, "{}", response.remark);
    }
    conn.commit("billing", &topic, 0, 1);
}

/// Asserts that every node applies the first `rounds` calls of [`change_state`].
fn assert_state(group: &Cluster, rounds: usize) {
    for id in 0..3 {
        let mut conn = group.node(id).connect();
        for round in 0..rounds {
            let topic = format!("kept-{round}");
            wait_for(&format!("n{id} to have the messages and the offset of {topic}"), TIMEOUT, || {
                conn.topics()["topicConfigTable"].get(&topic)?;
                (conn.max_offset(&topic, 0) >= 3 && conn.group_offset("billing", &topic, 0) == Some(1)).then_some(())
            });
            assert_eq!(conn.pull_all(&topic, 0, 0).len(), 3, "{topic} on n{id}");
            let lite =
                wait_for("a lite topic", TIMEOUT, || conn.pull(&format!("%LMQ%${topic}$ann"), 0, 0, 32, "*").ok());
            assert_eq!(lite.records.len(), 1, "{topic} on n{id}");
            assert_eq!(conn.topics()["topicConfigTable"].get(format!("deleted-{round}")), None, "n{id}");
        }
    }
}
