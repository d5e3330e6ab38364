//! Compares sends through another broker's front door with direct sends, in interleaved rounds.

use std::time::Duration;

use skylark_tests::{Cluster, Connection, reserve_address, wait_for};

use crate::load;
use crate::table::{host_description, print_table, spread};
use crate::work::{BODY, QUEUES, SendSpec, TOPIC, Workload};

/// The name of this benchmark on the command line.
pub(crate) const NAME: &str = "front-door";

pub(crate) fn measure(rounds: u32, seconds: f64) {
    let rows = [(false, 1), (false, 16), (false, 64), (true, 1), (true, 64)].map(|(is_raft, window)| {
        let name = format!("{}, {window} in flight", if is_raft { "Raft group" } else { "single broker" });
        let round = |round: u32| {
            eprint!("\rround {round} of {rounds}: {name:<50}");
            let mut rates = [0.0; 2];
            for path in [round as usize % 2, (round as usize + 1) % 2] {
                rates[path] = rate(is_raft, path == 1, window, seconds);
            }
            let [direct, forwarded] = rates;
            [direct / 1e3, forwarded / direct, f64::from(window) * (1e6 / forwarded - 1e6 / direct)]
        };
        let results: Vec<_> = (1..=rounds).map(round).collect();
        (name, (0..3).map(|column| spread(results.iter().map(|round| round[column]), 2)).collect())
    });
    println!("\n{}. Medians of the rounds, with the minimum and maximum in parentheses.", host_description());
    print_table(
        "1 KiB, JSON header",
        &["direct, thousand messages/s", "forwarded / direct", "added mean latency, µs"],
        rows,
    );
}

fn rate(is_raft: bool, is_forwarded: bool, window: u32, seconds: f64) -> f64 {
    let cluster = if is_raft { Cluster::raft(3) } else { Cluster::builder().async_flush().masters(1).start() };
    let node = cluster.node(if is_raft { cluster.leader() } else { 0 });
    let door = reserve_address("127.0.0.1");
    let _forwarder = cluster.start_broker("door", &format!("frontDoor={door}"));
    node.connect().create_topic(TOPIC, QUEUES as u32);
    wait_for("the route", Duration::from_mins(1), || Connection::connect(&door).ok()?.has_route(TOPIC).then_some(()));
    // A front door matches responses by id, so the requests in flight need distinct ids.
    let mut workload = Workload::numbered_sends(SendSpec { body: BODY, json: true, batch: 1 }, 256);
    nix::unistd::sync();
    load::run(if is_forwarded { &door } else { &node.broker }, node.pid(), &mut workload, (1, window as usize), seconds)
        .rate()
}
