//! Replaces the corrupt parts of the kept records with a replica's copy, one part at a time (STO-3).
//!
//! A slave asks its master, and a Raft node asks each peer. A part has the same name on all of them. Once no replica is left
//! to ask, readers skip the corrupt records, and the next round asks again.

use core::mem;

use super::download::{Download, RETRY_MS};
use crate::state::log::Log;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_store::Store;
use skylark_store::kept::transfer::Transfer;
use skylark_store::kept::{PartId, part};

/// Interval between rounds, in ms. A round can fetch each corrupt part from each replica.
const ROUND_MS: u64 = 300_000;
/// The pause after a search that found nothing to fetch, in ms.
const IDLE_MS: u64 = 1000;

/// A broker that may have a copy of the parts.
#[derive(Clone, Copy, Debug)]
pub struct Replica {
    pub id: u64,
    pub is_connected: bool,
}

impl Replica {
    /// A slave's master. No Raft node has its ID.
    pub const MASTER: Self = Self { id: 0, is_connected: true };
}

/// The download of one part from one replica.
#[derive(Debug)]
struct Attempt {
    part: PartId,
    replica: u64,
    download: Download,
    requested_at: Option<Instant>,
}

#[derive(Debug, Default)]
pub struct PartRepair {
    attempt: Option<Attempt>,
    /// The replica whose request timed out last. The others go first.
    slow_replica: Option<u64>,
    idle_until: Instant,
    next_round: Instant,
}

impl PartRepair {
    /// Returns the next request and its receiver, if one is due.
    pub fn poll<S: Store, A>(
        &mut self,
        now: Instant,
        log: &mut Log<S, A>,
        replicas: &[Replica],
    ) -> Option<(u64, Transfer<'static>)> {
        self.attempt.take_if(|attempt| !log.kept().corrupt.contains_key(&attempt.part));
        let is_late = |attempt: &mut Attempt| attempt.requested_at.is_some_and(|at| now.ms_since(at) >= RETRY_MS);
        if let Some(attempt) = self.attempt.take_if(is_late) {
            self.slow_replica = Some(attempt.replica);
        }
        if log.kept().corrupt.is_empty() || log.is_writing_parts() || now < self.idle_until {
            return None;
        }
        if self.attempt.is_none() {
            self.attempt = self.next_attempt(now, log, replicas);
        }
        let attempt = self.attempt.as_mut().filter(|attempt| attempt.requested_at.is_none())?;
        if let Some(request) = attempt.download.request(attempt.part) {
            attempt.requested_at = Some(now);
            return Some((attempt.replica, request));
        }
        log.repair_part(attempt.part, mem::take(&mut attempt.download.received));
        self.attempt = None;
        None
    }

    /// Chooses a corrupt part and a replica that has not been asked for it. The parts that readers wait for go first.
    fn next_attempt<S: Store, A>(
        &mut self,
        now: Instant,
        log: &mut Log<S, A>,
        replicas: &[Replica],
    ) -> Option<Attempt> {
        if self.next_round <= now {
            self.next_round = now.plus_ms(ROUND_MS);
            log.corrupt_parts_mut().values_mut().for_each(|corruption| corruption.asked.clear());
        }
        for part in log.awaited_parts().chain(log.kept().corrupt.keys().copied()).collect::<Vec<_>>() {
            let Some(corruption) = log.kept().corrupt.get(&part) else { continue };
            let remaining = || replicas.iter().filter(|replica| !corruption.asked.contains(&replica.id));
            let connected = remaining().filter(|replica| replica.is_connected).map(|replica| replica.id);
            if let Some(replica) = connected.min_by_key(|id| Some(*id) == self.slow_replica) {
                return Some(Attempt { part, replica, download: Download::default(), requested_at: None });
            }
            if !corruption.is_skipped && remaining().next().is_none() {
                log.skip_corrupt_records(part);
            }
        }
        self.idle_until = now.plus_ms(IDLE_MS);
        None
    }

    pub fn on_response<S: Store, A>(&mut self, now: Instant, log: &mut Log<S, A>, from: u64, response: &Transfer<'_>) {
        let (Some(attempt), &Transfer::Chunk { part, offset, bytes }) = (&mut self.attempt, response) else { return };
        let is_expected = (attempt.replica, attempt.part, attempt.download.received.len()) == (from, part, offset);
        let Some(requested_at) = attempt.requested_at.take_if(|_| is_expected) else { return };
        attempt.download.on_chunk(bytes, now.ms_since(requested_at));
        if bytes.is_empty() || attempt.download.request(part).is_none() {
            // An intact copy counts too, so that a failed write is not repeated before the next round.
            if let Some(corruption) = log.corrupt_parts_mut().get_mut(&part) {
                corruption.asked.push(from);
            }
            self.attempt.take_if(|attempt| !part::is_intact(part, &attempt.download.received));
        }
    }
}
