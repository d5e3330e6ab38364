//! A replica's progress in copying the [kept records](skylark_store::kept) of its master or leader, the *source*.
//!
//! Invariant: a replica moves the start of its log only up to a position for which it has the source's parts. A part that
//! arrives corrupt counts too, because no intact copy may exist. The replica reports it, and then tries to repair it.

use core::mem;

use super::download::{Download, RETRY_MS};
use crate::state::log::Log;
use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_store::Store;
use skylark_store::kept::transfer::Transfer;
use skylark_store::kept::{MAX_NESTED, PartId};

/// The differences from one list of the source's parts.
#[derive(Debug)]
struct Round {
    start: LogPos,
    /// The parts to fetch, last one first, so that the parts of a topic always reach the log.
    missing: Vec<PartId>,
    /// The local parts that the missing ones replace.
    replaced: Vec<PartId>,
}

#[derive(Debug, Default)]
pub struct Mirror {
    /// The start of the source's log, as of the last complete round.
    pub start: LogPos,
    /// Whether the source has parts, or may write some.
    pub is_source_keeping: bool,
    /// Whether a new round must start.
    pub is_stale: bool,
    round: Option<Round>,
    download: Download,
    /// The part that was stored last, until it is known to be intact or the source has been told that it is not.
    stored: Option<PartId>,
    /// The time until which the round's end waits for a repair. The end can reopen the store, which forgets corruption.
    repair_deadline: Instant,
    /// The time of the request that has no usable response yet.
    requested_at: Option<Instant>,
}

impl Mirror {
    /// Forgets the source, because this broker changes its parts by itself.
    pub fn reset(&mut self) {
        *self = Self { is_source_keeping: self.is_source_keeping, ..Self::default() };
    }

    /// Returns whether the replica is changing its parts.
    pub fn is_copying(&self) -> bool {
        self.round.is_some()
    }

    /// Returns the bytes that the current round has yet to fetch.
    pub fn missing_bytes(&self) -> u64 {
        let missing: u64 = self.round.iter().flat_map(|round| &round.missing).map(|part| u64::from(part.len)).sum();
        missing.saturating_sub(self.download.received.len() as u64)
    }

    /// Returns the next request for the source, if one is due.
    pub fn poll<S: Store, A>(&mut self, now: Instant, log: &mut Log<S, A>) -> Option<Transfer<'static>> {
        if !self.is_stale && self.round.is_none() || self.requested_at.is_some_and(|at| now.ms_since(at) < RETRY_MS) {
            return None;
        }
        if self.requested_at.take().is_some() {
            self.download.on_timeout();
        }
        let request = loop {
            match log.sync_parts() {
                Ok(true) => {}
                Ok(false) => return None,
                Err(_) => {
                    self.round = None;
                    self.is_stale = true;
                    self.requested_at = Some(now);
                    return None;
                }
            }
            if let Some(part) = self.stored.take().filter(|part| log.kept().corrupt.contains_key(part)) {
                self.repair_deadline = now.plus_ms(RETRY_MS);
                return Some(Transfer::Verify { part });
            }
            let Some(round) = &mut self.round else { break Transfer::List { digest: log.kept().digest() } };
            match round.missing.last().copied() {
                Some(part) => {
                    if let Some(request) = self.download.request(part) {
                        break request;
                    }
                    self.stored = round.missing.pop();
                    log.put_parts([(part, mem::take(&mut self.download.received))].into());
                }
                None if now < self.repair_deadline && log.kept().corrupt.values().any(|it| !it.is_skipped) => {
                    return None;
                }
                None if round.replaced.is_empty() => {
                    self.start = round.start;
                    self.round = None;
                    return None;
                }
                None => round.replaced.drain(..).for_each(|id| log.remove_part(id)),
            }
        };
        self.requested_at = Some(now);
        Some(request)
    }

    pub fn on_response<S: Store, A>(&mut self, now: Instant, log: &mut Log<S, A>, response: &Transfer<'_>) {
        let Some(requested_at) = self.requested_at else { return };
        match (response, &self.round) {
            (Transfer::Parts { start, is_keeping, digest, parts }, None) => {
                self.is_source_keeping = *is_keeping;
                self.is_stale = false;
                self.requested_at = None;
                // A source that has deleted less has some of this replica's kept records only in its log.
                if *digest == log.kept().digest() {
                    self.round = Some(Round { start: *start, missing: Vec::new(), replaced: Vec::new() });
                } else if *start >= log.released() && (*digest == 0 || !parts.is_empty()) {
                    self.start_round(log, *start, parts);
                }
            }
            (Transfer::Chunk { part, offset, bytes }, Some(round))
                if round.missing.last() == Some(part) && *offset == self.download.received.len() =>
            {
                self.requested_at = None;
                self.download.on_chunk(bytes, now.ms_since(requested_at));
                if bytes.is_empty() {
                    self.round = None;
                    self.is_stale = true;
                }
            }
            _ => {}
        }
    }

    fn start_round<S: Store, A>(&mut self, log: &mut Log<S, A>, start: LogPos, parts: &[PartId]) {
        let missing: Vec<PartId> = parts.iter().copied().filter(|id| !log.kept().contains(*id)).collect();
        let extra = log.kept().parts().map(|part| part.id).filter(|id| parts.binary_search(id).is_err());
        // The parts before the source's first one go at once, because the new ones may need their space.
        let (mut replaced, deleted): (Vec<PartId>, Vec<PartId>) = extra.partition(|id| {
            let same_topic = parts[parts.partition_point(|part| part.topic_hash < id.topic_hash)..].iter();
            same_topic
                .take_while(|part| part.topic_hash == id.topic_hash)
                .take(MAX_NESTED)
                .any(|part| part.from < id.to)
        });
        // Retention leaves no gap, so a source with one has lost a file, and this replica may have the only copy.
        replaced.retain(|id| {
            let later =
                parts[parts.partition_point(|part| (part.topic_hash, part.to) <= (id.topic_hash, id.from))..].iter();
            id.from >= start || later.take(MAX_NESTED).any(|part| part.topic_hash == id.topic_hash && part.from < id.to)
        });
        for id in deleted {
            log.remove_part(id);
        }
        self.download.received.clear();
        self.start = self.start.min(start);
        self.round = Some(Round { start, missing, replaced });
    }
}
