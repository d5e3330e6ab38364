//! Runs random commands and mistakes of an operator against real servers, while Java, npm and HTTP clients use them.
//!
//! The test checks seven rules against a model that it builds from the commands' results:
//!
//! 1. Every acknowledged message arrives, not early and in its key's order, and stays readable for its retention, unless a
//!    step destroyed its last copy. `status` reports such a loss, and no other.
//! 2. If `status` says healthy, every user can do exactly what was granted, and every setting is in effect.
//! 3. Otherwise, each printed command runs as printed, and the remedies lead back to healthy.
//! 4. A dry run predicts the real run.
//! 5. A planned operation fails no send of the npm client that has time left.
//! 6. A replay gives each key's messages in order, and a reader gets nothing from before its start.
//! 7. If `status` says healthy, each Raft group tolerates a failure, and no message is overdue.
//!
//! A seed determines the topology, the features and the steps, but not their timing.

mod commands;
mod coverage;
mod facts;
mod health;
mod ledger;
mod load;
mod servers;
mod steps;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use skylark_tests::{Java, Random, soak};

use crate::failover::upgrade::build_release;
use crate::raft::{DEFAULT_SOAK_MINUTES, TIMEOUT, new_seed, number_from_env};
use facts::Model;
use load::Load;
use servers::Servers;

const STEPS_PER_SEED: usize = 10;
const CI_SEED: u64 = 26;
const PREVIOUS_RELEASE: &str = "9bc36412";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[test]
fn cluster_survives_its_operator() {
    let previous = std::env::var_os("SKYLARK_OLD_BIN").map(PathBuf::from);
    if !soak() {
        return run_seed(CI_SEED, previous);
    }
    let previous = previous.unwrap_or_else(|| build_release(PREVIOUS_RELEASE));
    let first = number_from_env("SKYLARK_SOAK_SEED");
    let minutes = number_from_env("SKYLARK_SOAK_MINUTES").unwrap_or(first.map_or(DEFAULT_SOAK_MINUTES, |_| 0));
    let started = Instant::now();
    for seed in first.unwrap_or_else(new_seed).. {
        run_seed(seed, Some(previous.clone()));
        if started.elapsed() >= Duration::from_mins(minutes) {
            break;
        }
    }
}

fn run_seed(seed: u64, previous_release: Option<PathBuf>) {
    let java = Java::Soak.prepare();
    let mut seeds = Random::new(seed);
    let features = Features::draw(&mut seeds, seed);
    println!("\ncargo xtask soak random_operations --seed {seed}\n{features:?}");
    let mut trial = Trial {
        load: Load::default(),
        servers: Servers::new(&features, previous_release),
        model: Model::default(),
        random: Random::new(seeds.bits()),
        features,
    };
    trial.set_up();
    trial.load.start(&java, &trial.servers, &trial.features);
    trial.load.check_delivery();
    if trial.features.tail {
        trial.load.open_tail();
    }
    for number in 1..=STEPS_PER_SEED {
        // Each step has its own generator, so that a retry in one step does not change the later steps.
        trial.random = Random::new(seeds.bits());
        trial.servers.log(&format!("# step {number}"));
        trial.load.ledger().begin_step(number);
        trial.run_step();
        trial.recover();
        trial.load.wait_for_sends();
    }
    trial.check_messages();
    trial.replay();
    trial.recover();
    trial.servers.log(&format!("# seed {seed} passed: {}", trial.load.ledger().summary()));
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the features are independent")]
struct Features {
    namesrvs: usize,
    users: bool,
    /// Whether the topics have a retention of their own, and the logs a size limit.
    retention: bool,
    /// Whether the keyed topic has the type FIFO.
    fifo: bool,
    /// Whether the clients use TLS.
    tls: bool,
    /// Whether the npm worker has a second member in its group, which has a filter, changes its mode and crashes.
    mixed: bool,
    /// Whether the clocks of the servers and the commands can be set ahead.
    days: bool,
    /// Whether the brokers' files set `fileReservedTime`.
    file_setting: bool,
    /// Whether a reader opens at the end of a topic before the first step.
    tail: bool,
}

impl Features {
    fn draw(random: &mut Random, seed: u64) -> Self {
        Self {
            namesrvs: 1 + random.below(2),
            users: !random.one_in(8),
            retention: random.one_in(2),
            fifo: random.one_in(4),
            tls: random.one_in(8),
            mixed: seed.is_multiple_of(2),
            days: random.one_in(2),
            file_setting: random.one_in(2),
            tail: seed % 4 >= 2,
        }
    }
}

/// The run of one seed.
struct Trial {
    load: Load,
    servers: Servers,
    model: Model,
    features: Features,
    random: Random,
}

/// Repeats `check` until it succeeds. Panics with its last error after [`TIMEOUT`].
fn eventually<T>(mut check: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match check() {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
