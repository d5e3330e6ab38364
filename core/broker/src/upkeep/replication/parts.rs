//! Verifies the parts of kept records and transfers them between replicas, over a slave's request connection or between Raft peers.

use skylark_core::ids::{Call, LogPos};
use skylark_core::prelude::*;
use skylark_core::retention::Reason;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::response::Response;
use skylark_store::kept::transfer::{MAX_CHUNK, Transfer};
use skylark_store::kept::{KeptLoad, PartId, Purpose};
use skylark_store::{CacheMiss, Store};

use crate::state::log::PlannedDeletion;
use crate::state::replication::master_link::FetchState;
use crate::state::replication::part_repair::Replica;
use crate::{Broker, HandlerResult};

impl<S: Store> Broker<S> {
    /// Returns the encoded response to a replica's request, or the load that it needs. Returns `None` for a response.
    pub(super) fn serve_parts(
        &mut self,
        request: &Transfer<'_>,
        peer: Option<u64>,
    ) -> Option<Result<Vec<u8>, KeptLoad>> {
        let kept = self.log.kept();
        Some(match *request {
            Transfer::List { digest } => {
                let parts = kept.parts().take_while(|_| digest != kept.digest()).map(|part| part.id).collect();
                let is_keeping = !kept.is_empty() || self.tables.topics.has_retentions();
                Ok(Transfer::Parts { start: self.log.start(), is_keeping, digest: kept.digest(), parts }.encode())
            }
            Transfer::Read { part, offset, len } if kept.contains(part) && offset < part.len as usize => {
                let len = len.min(MAX_CHUNK).min(part.len as usize - offset);
                Err(KeptLoad { part, offset, len, purpose: Purpose::Transfer(peer) })
            }
            Transfer::Read { part, offset, .. } => Ok(Transfer::Chunk { part, offset, bytes: &[] }.encode()),
            Transfer::Verify { part } => {
                self.verify_part(part);
                Ok(Transfer::Chunk { part, offset: part.len as usize, bytes: &[] }.encode())
            }
            #[cfg(feature = "raft")]
            Transfer::EmptyQueues => Ok(self.log.encode_empty_queues()),
            _ => return None,
        })
    }

    /// Handles a slave's request.
    pub(crate) fn send_parts(&mut self, call: Call, body: &[u8]) -> HandlerResult<S::LogSlice> {
        let response = Transfer::decode(body).and_then(|request| self.serve_parts(&request, None));
        let response =
            response.ok_or_else(|| Refusal::new(Code::INVALID_PARAMETER, "invalid request for kept records"))?;

        self.replication.slaves.on_parts_requested(call.conn);
        match response {
            Ok(body) => return Ok(Some(Reply::Body(body))),
            Err(load) => self.park_load(CacheMiss::Kept(load), call, move |broker, _, bytes| {
                Ok(Some(Reply::Body(broker.encode_chunk(load, bytes))))
            }),
        }
        Ok(None)
    }

    /// Runs one step of the background verification, unless storage is busy with other reads.
    pub(crate) fn scrub_parts(&mut self) {
        if !self.stopping && self.parked.loads.can_prefetch() {
            for part in self.replication.scrub.step(self.now, self.log.kept()) {
                self.verify_part(part);
            }
        }
    }

    fn verify_part(&mut self, part: PartId) {
        if self.log.kept().contains(part) {
            self.load(CacheMiss::Kept(KeptLoad::whole(part, Purpose::Verify)));
        }
    }

    /// Counts a part as corrupt if a second read fails too.
    pub(crate) fn on_part_load_failed(&mut self, load: KeptLoad) {
        if load.purpose == Purpose::Verify {
            self.log.on_part_unreadable(load.part);
        } else if !self.log.kept().corrupt.contains_key(&load.part) {
            self.verify_part(load.part);
        }
    }

    /// Continues the repair of the corrupt parts.
    #[inline]
    pub(crate) fn drive_part_repair(&mut self) {
        if !self.log.kept().corrupt.is_empty() && !self.stopping {
            self.log.expire_delayed_loads(self.now.mono);
            self.drive_slave(self.now);
            #[cfg(feature = "raft")]
            self.request_part_repair();
        }
    }

    /// Returns a slave's next request for parts. A repair goes first, because readers may wait for it.
    pub(super) fn poll_master_parts(&mut self) -> Option<Vec<u8>> {
        let repair = self.replication.part_repair.poll(self.now.mono, &mut self.log, &[Replica::MASTER]);
        repair.map(|(_, request)| request.encode()).or_else(|| self.poll_mirror())
    }

    /// Returns a replica's next request, and resumes what has waited for a round to complete.
    pub(super) fn poll_mirror(&mut self) -> Option<Vec<u8>> {
        if self.stopping || self.retention.is_changing_parts() {
            return None;
        }
        let mirror = &mut self.replication.mirror;
        let now = self.now.mono;
        let before = mirror.start;
        let request = mirror.poll(now, &mut self.log);
        if mirror.start > before.max(self.log.start()) {
            if mirror.is_source_keeping {
                self.log.rerun_retention();
            }
            if let Some(master) = self.replication.master.as_mut().filter(|master| master.awaits_parts)
                && let FetchState::Down(at) = &mut master.fetch
            {
                *at = now;
            }
            #[cfg(feature = "raft")]
            self.retry_catch_up();
        }
        request.map(|request| request.encode())
    }

    pub(super) fn on_master_parts(&mut self, response: &Response<'_>) {
        let Some(master) = &mut self.replication.master else { return };
        // The first request only tells the master that this slave can copy parts. The logs may have diverged.
        if master.serves_parts.is_none() {
            master.serves_parts = Some(response.is_success());
        } else if let Some(message) = Transfer::decode(response.body).filter(|_| response.is_success()) {
            self.replication.mirror.on_response(self.now.mono, &mut self.log, &message);
            self.replication.part_repair.on_response(self.now.mono, &mut self.log, Replica::MASTER.id, &message);
        }
    }

    /// Lowers a replica's deletion to the start for which it has its source's parts. Returns `false` if this broker decides
    /// by itself what to keep.
    pub(crate) fn limit_to_mirror(&mut self, plan: &PlannedDeletion, limit: &mut LogPos) -> bool {
        let start = self.log.start();
        let has_parts = !self.log.kept().is_empty();
        let mirror = &mut self.replication.mirror;
        let master = self.replication.master.as_ref();
        let is_mirrored = match master {
            Some(master) if master.serves_parts == Some(false) => false,
            // A slave that cannot append stops replicating.
            Some(_) if plan.needed_to_append > start && mirror.start <= start => false,
            Some(_) if mirror.is_source_keeping || mirror.is_copying() || has_parts => {
                mirror.is_stale |= *limit > mirror.start.max(start);
                *limit = mirror.start.min(*limit);
                true
            }
            // This slave's tables can still claim a message that the master has skipped as corrupt, and then deleted.
            Some(_) if mirror.start > start && *limit > start => {
                *limit = mirror.start.min(*limit);
                true
            }
            Some(_) => false,
            None => plan.disk_reason == Reason::Leader || self.is_slave() && plan.target() <= start,
        };
        if is_mirrored {
            self.log.release(*limit);
        }
        is_mirrored
    }

    /// Continues a replica's copy of the parts.
    #[inline]
    pub(crate) fn drive_mirror(&mut self) {
        if self.replication.mirror.is_stale || self.replication.mirror.is_copying() {
            self.drive_slave(self.now);
            #[cfg(feature = "raft")]
            self.request_parts();
        }
    }

    /// Encodes loaded bytes for a replica. A part that was deleted during the load has read as zeros.
    pub(super) fn encode_chunk(&self, KeptLoad { part, offset, .. }: KeptLoad, bytes: &[u8]) -> Vec<u8> {
        Transfer::Chunk { part, offset, bytes: if self.log.kept().contains(part) { bytes } else { &[] } }.encode()
    }
}
