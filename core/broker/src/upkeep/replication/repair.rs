//! Repairs corrupt records by fetching them from another replica (STO-3).
//!
//! The broker finds corruption during recovery or when it reads a record. A read of a corrupt record waits until the
//! record is repaired, or until it is clear that no replica can supply it. A slave requests the record from its
//! master. A Raft node tries its peers one after another.

use skylark_core::ids::LogPos;
#[cfg(feature = "raft")]
use skylark_core::machine::LinkState;
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::time::Now;
use skylark_store::Store;
#[cfg(feature = "raft")]
use skylark_store::corruption::CorruptRange;

use crate::state::parked::loads::{LoadWaiter, RecordRange};
#[cfg(feature = "raft")]
use crate::state::raft_frame::RaftPayload;
#[cfg(feature = "raft")]
use crate::state::replication::raft::node::RepairRequest;
use crate::{Broker, HandlerResult};

/// Timeout for a repair request to a Raft peer, in ms.
#[cfg(feature = "raft")]
const PEER_TIMEOUT_MS: u64 = 10_000;
/// Delay before a failed repair is retried, in ms. It applies when no connected peer has the record, but a disconnected
/// peer might.
#[cfg(feature = "raft")]
const RETRY_MS: u64 = 1000;

impl<S: Store> Broker<S> {
    /// Asks a replica for intact copies of corrupt records, if any suspended reads are waiting for them.
    pub(crate) fn request_repairs(&mut self) {
        if self.parked.loads.first_awaited_repair().is_some() {
            self.drive_slave(self.now);
            #[cfg(feature = "raft")]
            self.request_peer_repair();
        }
    }

    /// Returns the position of the next corrupt record to request from a replica.
    pub(crate) fn next_repair_target(&mut self, now: Now) -> Option<LogPos> {
        if self.log.is_repairing() {
            return None;
        }
        self.parked.loads.first_awaited_repair().or_else(|| self.log.next_corrupt(now.mono))
    }

    /// Starts repairing the record at `at` with bytes from a replica. Returns `false` if the bytes are not an intact
    /// copy or cannot be applied now.
    pub(crate) fn repair_record(&mut self, at: LogPos, bytes: &[u8]) -> bool {
        let Some(record) = intact_record(at, bytes) else { return false };
        match self.log.repair(at, record, &self.config.delay_levels) {
            Ok(accepted) => accepted,
            Err(missing) => {
                // The repair needs a ConsumeQueue page that is not in memory, so load it. The broker later requests the
                // record from a replica again.
                self.load(missing);
                true
            }
        }
    }

    /// Records that no replica has an intact copy of the record at `at`, and resumes the reads that wait for it.
    pub(crate) fn abandon_repair(&mut self, at: LogPos) {
        self.log.mark_lost(at);
        self.resume_repair_waiters(self.now);
    }

    /// Resumes the reads that were waiting for the repair of a corrupt record, if that repair has succeeded, failed or
    /// timed out.
    pub(crate) fn resume_repair_waiters(&mut self, now: Now) {
        let mut resumed = false;
        loop {
            let log = &self.log;
            let is_done = |(at, len): RecordRange, deadline| deadline <= now.mono || !log.is_repairable(at, len);
            let Some(((at, len), parked)) = self.parked.loads.finish_repair(is_done) else { break };
            if self.log.is_repairable(at, len) {
                // The repair timed out. Mark all corrupt records as unrepairable, so that later reads skip them instead
                // of waiting for another timeout.
                let corrupt: Vec<LogPos> = self.log.corrupt_ranges().iter().map(|range| range.at).collect();
                corrupt.into_iter().chain([at]).for_each(|at| self.log.mark_lost(at));
                // A later repair clears the corrupt range, but does not deliver the skipped message.
                self.skip_undeliverable(at);
            }
            for LoadWaiter { call, resume, .. } in parked {
                let result: HandlerResult<S::LogSlice> = resume(self, now, &[]);
                self.finish(call, result);
            }
            resumed = true;
        }
        if resumed {
            self.deferred.request_rescan();
            self.deliver_due(now);
        }
    }

    /// Asks a Raft peer for an intact copy of the next corrupt record. If the request times out, asks the next peer.
    #[cfg(feature = "raft")]
    pub(crate) fn request_peer_repair(&mut self) {
        let now = self.now;
        // A new leader requests repairs even before it serves clients. It serves them only after its first entry
        // commits, and the peers may need the repaired record before they can accept that entry.
        let Some(node) = self.replication.raft.as_ref().filter(|node| node.leader().is_some()) else { return };
        if self.log.is_repairing() || node.repair_request.is_some_and(|request| request.deadline > now.mono) {
            return;
        }
        let pending = node.repair_request;
        let corrupt = node.corrupt_record;
        let is_wanted =
            |at: LogPos| corrupt == Some(at) || self.log.is_known_corrupt(at) || self.log.is_repairable(at, 1);
        let retry = pending.map(|request| (request.at, request.peer_id)).filter(|(at, _)| is_wanted(*at));
        let unanswered = retry.and(pending).map_or(0, |request| request.unanswered);
        let next = || corrupt.or_else(|| self.next_repair_target(now)).map(|at| (at, 0));
        let Some((at, last_peer_id)) = retry.or_else(next) else { return };
        let Some(node) = &mut self.replication.raft else { return };
        let next = node.peers.0.iter().find(|(id, peer)| **id > last_peer_id && matches!(peer.state, LinkState::Up(_)));
        if let Some((id, is_current)) = next.map(|(id, peer)| (*id, peer.is_current)) {
            let frame = node.encode_frame(RaftPayload::FetchLog(at));
            node.peers.enqueue_control(id, frame);
            node.repair_request = Some(RepairRequest {
                unanswered: unanswered + 1,
                at,
                peer_id: id,
                // A peer that is catching up may never respond, and a late response still counts.
                deadline: now.mono.plus_ms(if is_current { PEER_TIMEOUT_MS } else { RETRY_MS }),
            });
            return self.send_to_peers();
        }
        let is_peer_down = unanswered > 0 || node.peers.0.values().any(|peer| !matches!(peer.state, LinkState::Up(_)));
        if is_peer_down && self.parked.loads.first_awaited_repair() == Some(at) {
            // A disconnected peer may have an intact copy of the record. Retry later, and let the reads of that record
            // keep waiting.
            node.repair_request =
                Some(RepairRequest { unanswered: 0, at, peer_id: 0, deadline: now.mono.plus_ms(RETRY_MS) });
            return;
        }
        // Give up for now. If a peer still needs this record, its next request starts another repair.
        let blocks_peer = node.corrupt_record == Some(at);
        node.repair_request = None;
        node.corrupt_record = node.corrupt_record.filter(|corrupt| *corrupt != at);
        if let Some(mut raft) = self.raft().filter(|_| blocks_peer) {
            raft.report_error(
                "a Raft peer cannot catch up: the log data that it needs is corrupt on this broker, and no reachable peer has an intact copy",
            );
        }
        // While a disconnected peer may have the record, a later read must wait for a repair instead of skipping it.
        if is_peer_down { self.log.postpone_repair(at) } else { self.abandon_repair(at) }
    }

    /// Handles a peer's response to a repair request, which contains the peer's log from `start` on.
    #[cfg(feature = "raft")]
    pub(crate) fn on_repair_data(&mut self, from: u64, start: LogPos, log: &[u8]) {
        let Some(RepairRequest { at, peer_id, .. }) =
            self.replication.raft.as_ref().and_then(|node| node.repair_request)
        else {
            return;
        };
        // A response that does not start at the requested position `at` answers an earlier request, so ignore it. There
        // is one exception: if it comes from the queried peer and starts after `at`, that peer has deleted the record.
        if start != at && (from != peer_id || start < at) {
            return;
        }
        if let Some(record) = intact_record(at, log) {
            // Take the length of the corrupt record from the peer's intact copy. This is safe because committed data is
            // identical on all nodes.
            self.log.record_corruption([CorruptRange { at, len: record.len() as u64 }].into());
        }
        let accepted = self.repair_record(at, log);
        let Some(node) = &mut self.replication.raft else { return };
        if accepted {
            node.repair_request = None;
            node.corrupt_record = node.corrupt_record.filter(|corrupt| *corrupt != at);
        } else if let Some(request) = &mut node.repair_request {
            request.deadline = self.now.mono;
            request.unanswered = request.unanswered.saturating_sub(1);
        }
        self.request_peer_repair();
    }
}

/// Returns the record at the start of `bytes` if it is intact and belongs at position `at`.
fn intact_record(at: LogPos, bytes: &[u8]) -> Option<&[u8]> {
    let (record, _) = Record::parse(bytes).ok()?;
    bytes.get(..record.size()).filter(|_| record.position == at && record.verify().is_ok())
}
