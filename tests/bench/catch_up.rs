//! Measures how fast a follower in an otherwise idle Raft group of three replicates the log that it missed.
//!
//! Each round measures both paths: Raft entries that the leader still retains in memory, and a full catch-up, in which
//! a node with an empty data directory copies the leader's log bytes.

use std::time::{Duration, Instant};

use skylark_tests::{Cluster, Connection, Server, code, wait_for};

use crate::load;
use crate::table::{host_description, print_table, spread};
use crate::work::{QUEUES, SendSpec, TOPIC, Workload};

/// The name of this benchmark on the command line.
pub(crate) const NAME: &str = "catch-up";

/// Each message size, as a row name and the body size in bytes.
const SIZES: [Size; 4] = [("1 KiB", 1 << 10), ("100 KiB", 100 << 10), ("1 MB", 1_000_000), ("4 MB", 4_000_000)];
/// Maximum number of send requests in a backlog. A request adds at most one entry, so the backlog stays within the
/// 16,384 entries that the leader retains.
const MAX_REQUESTS: usize = 15_000;
/// A follower's transfer counts as started once its log has grown by this many bytes.
const FIRST_BYTES: u64 = 1000;
const TIMEOUT: Duration = Duration::from_mins(10);

pub(crate) type Size = (&'static str, usize);

/// Returns the message sizes whose name contains `only`.
pub(crate) fn sizes(only: &str) -> Vec<Size> {
    SIZES.into_iter().filter(|(name, _)| name.contains(only)).collect()
}

/// One follower's recovery. Times are in seconds since its process was started.
struct Recovery {
    megabytes: f64,
    first_data: f64,
    /// The time at which the follower had flushed all that it missed.
    finished: f64,
}

/// Measures each of `sizes` with a backlog of `megabytes`, and prints the results.
pub(crate) fn measure(sizes: &[Size], megabytes: u32, rounds: u32) {
    let mut results: Vec<Vec<[Recovery; 2]>> = sizes.iter().map(|_| Vec::new()).collect();
    for round in 1..=rounds {
        for ((name, body), results) in sizes.iter().zip(&mut results) {
            eprint!("\rround {round} of {rounds}: catch-up, {name:<40}");
            results.push(measure_size(*body, megabytes as usize * 1_000_000));
        }
    }
    eprintln!();
    let mut rows = Vec::new();
    for (path, path_name) in ["retained entries", "empty disk"].into_iter().enumerate() {
        for ((name, _), rounds) in sizes.iter().zip(&results) {
            let cell = |value: fn(&Recovery) -> f64, decimals| {
                spread(rounds.iter().map(|recoveries| value(&recoveries[path])), decimals)
            };
            let cells = vec![
                cell(|recovery| recovery.megabytes / recovery.finished, 0),
                cell(|recovery| recovery.megabytes, 0),
                cell(|recovery| recovery.first_data, 2),
                cell(|recovery| recovery.finished, 2),
            ];
            rows.push((format!("{path_name}, {name}"), cells));
        }
    }
    println!("{}. Medians of the rounds, with the minimum and maximum in parentheses.", host_description());
    print_table("follower catch-up", &["MB/s", "backlog, MB", "first data after, s", "finished after, s"], rows);
    println!();
}

/// Measures a follower that recovers from retained entries, and then from an empty data directory.
fn measure_size(body: usize, backlog: usize) -> [Recovery; 2] {
    let mut group = Cluster::raft(3);
    let leader = group.leader();
    let follower = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    group.node(leader).connect().create_topic(TOPIC, QUEUES as u32);
    group.wait_for_replication();
    let start = log_offset(&mut group.node(follower).connect(), "commitLogMaxOffset");
    group.stop(follower);
    fill(group.node(leader), body, backlog);
    let retained = recover(&mut group, follower, start);
    assert_eq!(group.leader(), leader, "the leader changed during the measurement; run on a less busy host");

    // A leader that still retained all entries would send them to the empty node too. A restarted node retains none of
    // the entries that were committed before its restart, which forces a full catch-up.
    for id in [follower, other, leader] {
        group.stop(id);
    }
    std::fs::remove_dir_all(group.store(follower)).expect("delete the follower's store");
    for id in [leader, other] {
        group.start(id);
    }
    [retained, recover(&mut group, follower, 0)]
}

/// Sends messages of `body` bytes that add up to `backlog` bytes, in batches if there are more than [`MAX_REQUESTS`].
fn fill(leader: &Server, body: usize, backlog: usize) {
    let messages = backlog.div_ceil(body);
    let batch = messages.div_ceil(MAX_REQUESTS);
    // Keep up to 64 messages or 8 MB in flight.
    let window = (8_000_000 / body).min(64).div_ceil(batch);
    let mut workload = Workload::sends(SendSpec { body, json: false, batch });
    load::send_count(&leader.broker, &mut workload, window, messages.div_ceil(batch));
}

/// Starts `follower`, whose log ends at position `start`, and waits until it has flushed the leader's log.
fn recover(group: &mut Cluster, follower: usize, start: u64) -> Recovery {
    let end = log_offset(&mut group.node(group.leader()).connect(), "commitLogMaxOffset");
    let started = Instant::now();
    group.start(follower);
    let address = &group.node(follower).broker;
    let wait_until = |name: &str, position: u64| {
        wait_for("the follower to catch up", TIMEOUT, || {
            // A node may close its connections when it reopens its store.
            let offset = try_log_offset(&mut Connection::connect(address).ok()?, name)?;
            (offset >= position).then(|| started.elapsed().as_secs_f64())
        })
    };
    let first_data = wait_until("commitLogMaxOffset", start + FIRST_BYTES);
    Recovery { megabytes: (end - start) as f64 / 1e6, first_data, finished: wait_until("commitLogFlushedOffset", end) }
}

/// Returns the log position that a broker reports as `name` in its runtime info.
fn log_offset(connection: &mut Connection, name: &str) -> u64 {
    try_log_offset(connection, name).unwrap_or_else(|| panic!("the broker does not report {name}"))
}

fn try_log_offset(connection: &mut Connection, name: &str) -> Option<u64> {
    let response = connection.call(code::GET_BROKER_RUNTIME_INFO, &[], &[]).ok()?;
    serde_json::from_slice::<serde_json::Value>(&response.body).ok()?["table"][name].as_str()?.parse().ok()
}
