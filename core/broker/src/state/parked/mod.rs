//! Suspended requests: pulls and pops that wait for a message, and requests that wait for a load from storage.

pub mod fences;
mod load_requests;
pub mod loads;
pub mod pops;
pub mod pulls;
pub mod reads;

use fences::Fences;
use loads::Loads;
use pops::HeldPop;
use pulls::HeldPull;
use reads::ParkedReads;

use skylark_core::ids::{Call, ConnId};
use skylark_core::time::Instant;
use skylark_core::wire::reply::{Refusal, Reply, SendResponse};

use crate::state::source::Source;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_store::CacheMiss;

/// All suspended requests. `F` is the callback that resumes a request once its data has been read from storage.
#[derive(Debug)]
pub struct ParkedRequests<F> {
    /// Pulls that wait at the end of their queue.
    pub pulls: ParkedReads<HeldPull>,
    /// Pop and notification requests that wait for a message.
    pub pops: ParkedReads<HeldPop>,
    /// The fences at which pulls and pops wait.
    pub fences: Fences,
    /// Storage reads in progress, with the requests that wait for their data.
    pub loads: Loads<F>,
    /// The loads that repeated sends have started since the last periodic scan.
    pub dedup_loads: OrdSet<CacheMiss>,
    /// The group and the queue of each commit that waits for a load. Entries outlive their loads.
    pub commits: Vec<(String, Source, CacheMiss)>,
    /// The combined request that blocks each connection, if some of its sends have results.
    pub combined: OrdMap<ConnId, CombinedProgress>,
}

impl<F> Default for ParkedRequests<F> {
    fn default() -> Self {
        Self {
            pulls: ParkedReads::default(),
            pops: ParkedReads::default(),
            fences: Fences::default(),
            loads: Loads::default(),
            dedup_loads: OrdSet::new(),
            commits: Vec::new(),
            combined: OrdMap::new(),
        }
    }
}

/// The response to a write. The broker holds it until the data is durable enough, for example flushed or replicated.
#[derive(Debug)]
pub struct PendingAck<L> {
    pub call: Call,
    pub reply: Reply<L>,
    pub started_at: Instant,
}

/// The results of the first sends of a combined request.
#[derive(Debug)]
pub struct CombinedProgress {
    /// The ID of the request.
    pub opaque: i32,
    /// The log's number of truncations before the first send.
    pub truncations: u64,
    pub results: Vec<Result<SendResponse, Refusal>>,
    /// Whether a stored message waits for the configured durability.
    pub wait: bool,
}
