//! Measures the cost of idempotent sends on a single broker and on a Raft group, in interleaved rounds.

use skylark_core::wire::request::Attempt;
use skylark_tests::Cluster;

use crate::load;
use crate::table::{host_description, print_table, spread};
use crate::work::{BODY, QUEUES, SendSpec, TOPIC, Workload};

/// The name of this benchmark on the command line.
pub(crate) const NAME: &str = "dedup";

/// The topic's attributes and the header field of plain sends, and of both kinds of idempotent send.
const KINDS: [(&str, Option<Attempt>); 3] = [("", None), ("+message.dedup=true", None), ("", Some(Attempt::First))];

pub(crate) fn measure(rounds: u32, seconds: f64) {
    let rows = [("single broker", false), ("Raft group", true)].map(|(name, is_raft)| {
        let round = |round: u32| {
            eprint!("\rround {round} of {rounds}: {name:<50}");
            let mut rates = [0.0; 3];
            for kind in (round..round + 3).map(|n| n as usize % 3) {
                rates[kind] = rate(is_raft, KINDS[kind], seconds);
            }
            [rates[0] / 1e3, rates[1] / rates[0], rates[2] / rates[0]]
        };
        let results: Vec<_> = (1..=rounds).map(round).collect();
        (name.to_owned(), (0..3).map(|column| spread(results.iter().map(|round| round[column]), 2)).collect())
    });
    println!("\n{}. Medians of the rounds, with the minimum and maximum in parentheses.", host_description());
    let columns = ["plain, thousand messages/s", "message.dedup / plain", "Skylark's clients / plain"];
    print_table("1 KiB, JSON header, 64 in flight", &columns, rows);
}

fn rate(is_raft: bool, (attributes, attempt): (&str, Option<Attempt>), seconds: f64) -> f64 {
    let cluster = if is_raft { Cluster::raft(3) } else { Cluster::builder().async_flush().masters(1).start() };
    let node = cluster.node(if is_raft { cluster.leader() } else { 0 });
    node.connect().create_topic_with(TOPIC, QUEUES as u32, attributes);
    let mut workload = Workload::attempts(SendSpec { body: BODY, json: true, batch: 1 }, QUEUES as usize, attempt);
    nix::unistd::sync();
    load::run(&node.broker, node.pid(), &mut workload, (1, 64), seconds).rate()
}
