//! Deterministic simulator: runs a whole cluster on one thread, in virtual time, on disks that can lose power.
//!
//! The simulator runs unmodified production code: the state machines of `skylark-core`, and the native store on top of
//! [`disk::SimFs`]. A [`plan::Plan`], generated from a seed or read from a file, describes a run. A `World` executes
//! the plan while an `Oracle` checks the guarantees. [`run`] runs one seed, and [`lab::Lab`] provides interactive runs.
//!
//! The same seed at the same commit produces the same trace hash in every process, native or wasm (SIM-1).

mod catalog;
pub mod coverage;
pub mod disk;
mod edge;
pub mod lab;
mod light;
mod net;
mod node;
mod oracle;
pub mod plan;
mod pop_consumer;
pub mod random;
mod requests;
pub mod shrink;
mod trace;
mod transactions;
mod workload;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use plan::Plan;
use world::World;
pub use world::{Outcome, Stats, Violation};

/// Simulates the cluster, workload and faults that `seed` generates, for `seconds` of simulated time. Then heals all
/// faults and waits for the cluster to recover.
pub fn run(seed: u64, seconds: u64) -> Outcome {
    run_plan(Plan::new(seed, seconds), false)
}

/// Runs the simulation scenario that `plan` describes. If `trace` is set, prints the injected faults and the events
/// that nodes report. A panic counts as a violation of SEC-16 (no input causes a panic).
pub fn run_plan(plan: Plan, trace: bool) -> Outcome {
    catch_unwind(AssertUnwindSafe(|| World::run(plan, trace))).unwrap_or_else(|panic| {
        let text =
            panic.downcast_ref::<&str>().map(ToString::to_string).or_else(|| panic.downcast_ref::<String>().cloned());
        let description = format!("panic: {}", text.unwrap_or_default());
        let violation = Some(Violation { id: "SEC-16", description, at: 0 });
        Outcome { hash: 0, violation, coverage: coverage::Coverage::default(), stats: Stats::default(), seconds: 0 }
    })
}

/// Runs the simulation for `seed` and returns a hash of its events. A wasm host can compare it with the hash of a
/// native run to check determinism (SIM-1). The host does not have to provide any imports.
#[cfg(target_arch = "wasm32")]
#[unsafe(no_mangle)]
pub extern "C" fn hash_of(seed: u64, seconds: u64) -> u64 {
    run(seed, seconds).hash
}
