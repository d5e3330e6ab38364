//! Tests a Raft group that is deployed as in production, under faults and with every kind of message from Apache's Java
//! client (DEL-1, DEL-3, DEL-5, DEL-6, ORD-4).
//!
//! The short form does a rolling restart and kills the leader. The soak repeats all faults in random order for
//! `SKYLARK_SOAK_MINUTES`. `SKYLARK_SOAK_SEED` determines the faults and the messages, but not their timing.

pub mod checks;
pub mod cluster;
mod faults;
pub mod load;

use std::time::{Duration, Instant, SystemTime};

use skylark_tests::{Java, Network, Random, soak};

use checks::Violations;
use cluster::{Deployment, NODES};
use faults::Fault;
use load::Load;

const SEED: u64 = 0x5eed_0031;
pub const DEFAULT_SOAK_MINUTES: u64 = 5;
/// Long enough for a pull to time out and for the grace period of queue locks to end, on a busy host.
pub const TIMEOUT: Duration = Duration::from_mins(2);

#[test]
fn every_kind_of_message_survives_faults() {
    // Build the client first, because Maven cannot download anything from inside the test network.
    let java = Java::Soak.prepare();
    let Some(network) = Network::new(NODES) else { return };
    let seed = if soak() { number_from_env("SKYLARK_SOAK_SEED").unwrap_or_else(new_seed) } else { SEED };
    println!("seed {seed}");
    let mut random = Random::new(seed);
    let mut cluster = Deployment::new(network);
    cluster.create_resources();
    let mut load = Load::start_at(java, &cluster.namesrv.namesrv, &cluster.certificates, seed);

    let mut violations = Violations::default();
    let started = Instant::now();
    let mut inject = |fault: Fault, random: &mut Random| {
        let description = fault.inject(&mut cluster, &load, random);
        println!("{:>4} s  {description}; {}", started.elapsed().as_secs(), load.history().progress());
        let leader = cluster.wait_for_replication();
        checks::check_users(&cluster, leader, &mut violations);
        checks::check_group_setting(&cluster, &mut violations);
    };
    if soak() {
        let length = Duration::from_mins(number_from_env("SKYLARK_SOAK_MINUTES").unwrap_or(DEFAULT_SOAK_MINUTES));
        let mut round = Vec::new();
        while started.elapsed() < length {
            if round.is_empty() {
                round = Fault::ALL.to_vec();
            }
            inject(round.swap_remove(random.below(round.len())), &mut random);
        }
    } else {
        inject(Fault::RollingRestart, &mut random);
        inject(Fault::KillLeader, &mut random);
    }

    load.drain();
    cluster.wait_for_replication();
    let topics: Vec<_> = (0..NODES).map(|node| load.read_topics(&cluster.address(node))).collect();
    (0..NODES).for_each(|node| checks::check_users(&cluster, node, &mut violations));
    let history = load.finish();
    (0..NODES).for_each(|node| cluster.stop(node));
    checks::check_consumers(&history, &mut violations);
    for (node, stored) in topics.iter().enumerate() {
        checks::check_topics(&history, stored, &mut violations);
        checks::check_deliveries(&cluster.store(node), &mut violations);
    }
    checks::print_summary(&history, &topics[0]);
    assert!(violations.is_empty(), "seed {seed} violated these guarantees:\n{violations}");
}

pub fn number_from_env(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().unwrap_or_else(|error| panic!("{name} is not a number: {error}")))
}

pub fn new_seed() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("the clock is after 1970").as_secs()
}
