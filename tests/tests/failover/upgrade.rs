//! Upgrades a Raft group under load from the previous release, one node at a time, with a rollback halfway.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use skylark_tests::{Cluster, binary, wait_for};

use super::{Load, TIMEOUT};

/// The commit of the release to upgrade from.
const PREVIOUS_RELEASE: &str = "1e6fb9d";
const DELETE_TOPIC: i32 = 215;

#[test]
#[ignore = "builds the previous release; run `cargo xtask soak upgrade`"]
fn rolling_upgrade_and_rollback_lose_nothing() {
    let old = std::env::var_os("SKYLARK_OLD_BIN").map_or_else(build_previous_release, PathBuf::from);
    let new = binary();
    let mut group = Cluster::builder().raft(3).settings("mappedFileSizeCommitLog=1048576\n").start_namesrv();
    (0..3).for_each(|id| group.start_with(id, &old));
    let load = Load::start(&group);
    let mut programs = [&old; 3];
    let mut rounds = 0;
    for (id, program) in [(0, &new), (1, &new), (1, &old), (0, &old), (0, &new), (1, &new), (2, &new)] {
        println!("restarting n{id} with {}", program.display());
        programs[id] = program;
        group.stop(id);
        rejoin(&mut group, &load, id, program);
        // Each version in the group must lead once, so that the other one has to apply its changes.
        for version in [&old, &new].into_iter().filter(|version| programs.contains(version)) {
            let leader = wait_for("a leader with the required version", 5 * TIMEOUT, || {
                let leader = group.leader();
                if programs[leader] == version {
                    return Some(leader);
                }
                // A graceful shutdown can hand the leadership back and forth between the same two nodes.
                group.kill(leader);
                rejoin(&mut group, &load, leader, programs[leader]);
                None
            });
            change_state(&group, leader, rounds);
            rounds += 1;
            assert_state(&group, rounds);
        }
    }
    group.assert_healthy();
    load.verify(&group);
}

/// Builds [`PREVIOUS_RELEASE`] from the git history, unless an earlier run did, and returns the binary's path.
fn build_previous_release() -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(PREVIOUS_RELEASE);
    let (archive, program) = (dir.join("source.tar"), dir.join("target/release/skylark"));
    let run = |command: &mut Command| {
        assert!(
            command.status().is_ok_and(|status| status.success()),
            "cannot build {PREVIOUS_RELEASE}: {command:?} failed; use a clone with the full history, or set \
             SKYLARK_OLD_BIN to the absolute path of that release's binary"
        );
    };
    if !program.exists() {
        fs::create_dir_all(&dir).expect("create the build directory");
        run(Command::new("git").args(["-C", "..", "archive", PREVIOUS_RELEASE, "--output"]).arg(&archive));
        run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&dir));
        let build = ["build", "--release", "--locked", "--package=skylark", "--target-dir=target"];
        run(Command::new("cargo").args(build).current_dir(&dir));
    }
    program
}

/// Starts node `id` after it has missed some messages, and waits until it has caught up.
fn rejoin(group: &mut Cluster, load: &Load, id: usize, program: &Path) {
    load.wait_for_more();
    group.start_with(id, program);
    load.wait_for_more();
    group.wait_for_replication();
}

/// Creates a topic with a lite, a delayed and a timer message and a consumer offset. Creates and deletes another topic.
fn change_state(group: &Cluster, leader: usize, round: usize) {
    let (topic, deleted) = (format!("kept-{round}"), format!("deleted-{round}"));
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
            assert_eq!(conn.pull_all(&format!("%LMQ%${topic}$ann"), 0, 0).len(), 1, "{topic} on n{id}");
            assert_eq!(conn.topics()["topicConfigTable"].get(format!("deleted-{round}")), None, "n{id}");
        }
    }
}
