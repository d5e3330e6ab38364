//! The master's side of master-slave replication: sends the log to slaves. The per-slave state is in the `slaves`
//! module.
//!
//! The master sends only data that consumers can already read. With sync flush, a slave therefore never has data that
//! the master could lose in a power failure. The master verifies the checksums of older log data before sending it
//! (STO-2).

use skylark_core::ids::{ConnId, LogPos};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::broker_stats::{HaStatus, SlaveStatus};
use skylark_core::wire::ha::encode_log_data;
use skylark_store::{CacheMiss, ReadResult, Store};

use crate::Broker;
use crate::state::history::events::EventKind;
use crate::state::log::Watermark;
use crate::state::replication::slaves::Slave;

impl<S: Store> Broker<S> {
    /// Handles a slave's offset report. The first report on a connection sets the position at which replication starts.
    pub(crate) fn on_slave_offset(&mut self, now: Now, conn: ConnId, at: i64) {
        let Some(slave) = self.replication.slaves.get_mut(conn) else { return self.add_slave(now, conn, at) };
        // A slave that has received a filler asks for the next segment instead of a long padding.
        let next_segment = self.log.segment_end(slave.next);
        if at == next_segment.0 as i64 && next_segment <= self.log.visible() && slave.next > slave.acked_offset {
            slave.next = next_segment;
            slave.loading = None;
        }
        if !slave.on_report(now.mono, at) {
            return self.refuse_slave(
                conn,
                "the slave acknowledged more log data than the master sent to it; restart the slave",
            );
        }
        if let Some(replicated) =
            self.replication.slaves.replicated_offset(self.config.in_sync_replicas.saturating_sub(1))
        {
            self.log.advance_watermark(Watermark::Replicated, replicated);
        }
    }

    fn add_slave(&mut self, now: Now, conn: ConnId, at: i64) {
        let start = self.log.start();
        let end = self.log.visible();
        let at = match u64::try_from(at).map(LogPos) {
            // An empty slave receives the whole retained log.
            Ok(LogPos(0)) => start,
            Ok(at) if (start..=end).contains(&at) => at,
            Ok(at) => {
                let reason = if at < start {
                    "the master has already deleted the data that the slave needs next"
                } else {
                    "the slave's log is longer than the master's"
                };
                return self.refuse_slave(
                    conn,
                    &format!("{reason}; restart the slave with an empty store directory for a full resync"),
                );
            }
            Err(_) => {
                return self
                    .refuse_slave(conn, "the peer reported a negative log offset; check that it is a slave broker");
            }
        };
        let peer = self.peer(conn);
        self.replication.slaves.insert(conn, Slave::new(now.mono, peer, at));
        self.history.events.push(now.wall, EventKind::ReplicaUp, &peer.to_string(), "");
        self.out.push_back(Output::Event(ServerEvent::SlaveJoined { slave: peer.to_string(), from: at }));
    }

    /// Stops replicating to the slave on `conn`, if there is one.
    pub(crate) fn remove_slave(&mut self, conn: ConnId) {
        if let Some(peer) = self.replication.slaves.remove(self.now.mono, conn) {
            self.history.events.push(self.now.wall, EventKind::ReplicaDown, &peer.to_string(), "");
        }
    }

    fn refuse_slave(&mut self, conn: ConnId, reason: &str) {
        let peer = self.peer(conn);
        self.remove_slave(conn);
        // The slave reconnects every few seconds, so the same refusal is logged only once.
        if self
            .replication
            .slaves
            .last_refusal
            .as_ref()
            .is_none_or(|(ip, last_reason)| *ip != peer.ip() || last_reason != reason)
        {
            self.replication.slaves.last_refusal = Some((peer.ip(), reason.into()));
            self.out
                .push_back(Output::Event(ServerEvent::SlaveRefused { slave: peer.to_string(), reason: reason.into() }));
        }
        self.out.push_back(Output::Close { conn });
    }

    /// Sends each slave the log data that it lacks, as far as consumers may read it. Flow control limits the
    /// unacknowledged bytes per slave.
    ///
    /// Three changes did not improve the master's send throughput in benchmarks: sending eight times as much data at a
    /// time, avoiding the in-memory copy, and using a dedicated thread.
    pub(crate) fn send_log_to_slaves(&mut self, now: Now) {
        if self.replication.slaves.is_empty() {
            return;
        }
        let end = self.log.visible();
        let segment = self.log.segment_size();
        let is_urgent = self.log.is_awaited(Watermark::Replicated);
        let mut missing = Vec::new();
        let mut corrupt = Vec::new();
        let mut overtaken = Vec::new();
        for (conn, slave) in self.replication.slaves.iter_mut() {
            while let Some(len) = slave.next_chunk_len(now.mono, end, segment, is_urgent) {
                let len = self.log.verified_len(slave.next, len);
                let slice = match (len > 0).then(|| self.log.store().read(slave.next, len)) {
                    Some(ReadResult::Ready(slice)) => slice,
                    None | Some(ReadResult::Missing(_)) if self.log.verified_len(slave.next, len) < len.max(1) => {
                        slave.loading = Some(slave.next);
                        missing.push(slave.next);
                        break;
                    }
                    Some(ReadResult::Trimmed) => {
                        overtaken.push(conn);
                        break;
                    }
                    _ => {
                        corrupt.push(conn);
                        break;
                    }
                };
                self.out.push_back(Output::SendFrame { conn, frame: encode_log_data(slave.next, slice.as_ref()) });
                slave.on_sent(now.mono, len);
            }
        }
        for at in missing {
            self.load(CacheMiss::Log { at, len: 0 });
        }
        for conn in overtaken {
            self.refuse_slave(
                conn,
                "retention has deleted the data that the slave needs next, so the slave copies the log again",
            );
        }
        for conn in corrupt {
            self.refuse_slave(conn, CORRUPT_RANGE_ERROR);
        }
    }

    /// Resumes replication to the slaves that were waiting for the store to verify the record checksums at log position
    /// `at`.
    ///
    /// Verification must start at a record boundary, but the next byte to send to a slave may be inside a record. If
    /// verification fails at such a position, the broker retries from the start of the segment.
    pub(crate) fn on_verified_for_slaves(&mut self, now: Now, at: LogPos) {
        let segment = self.log.segment_size();
        let mut missing = Vec::new();
        let mut corrupt = Vec::new();
        for (conn, slave) in self.replication.slaves.iter_mut().filter(|(_, slave)| slave.loading == Some(at)) {
            let start = LogPos(slave.next.0 - slave.next.0 % segment);
            slave.loading = match self.log.verified_len(at, (segment - at.0 % segment) as usize) {
                _ if self.log.verified_len(slave.next, 1) > 0 => None,
                // No valid record starts at `at`. That need not mean corruption: the slave may have requested a
                // position in the middle of a record. The byte before `at` is unverified too, so the record boundaries
                // are unknown. Verify the segment from its start to find them.
                0 if at == slave.next && at > start && self.log.verified_len(LogPos(at.0 - 1), 1) == 0 => Some(start),
                0 => {
                    corrupt.push(conn);
                    None
                }
                verified => Some(at.plus(verified as u64)),
            };
            missing.extend(slave.loading);
        }
        for at in missing {
            self.load(CacheMiss::Log { at, len: 0 });
        }
        for conn in corrupt {
            self.refuse_slave(conn, CORRUPT_RANGE_ERROR);
        }
        self.send_log_to_slaves(now);
    }

    /// Disconnects slaves that have timed out, and sends heartbeats and pending data to the others.
    pub(crate) fn expire_and_ping_slaves(&mut self, now: Now) {
        while let Some(conn) = self.replication.slaves.next_timed_out(now.mono) {
            self.refuse_slave(conn, "the slave sent no heartbeat in time, so the master closed the connection");
        }
        for (conn, slave) in self.replication.slaves.needing_heartbeat(now.mono) {
            self.out.push_back(Output::SendFrame { conn, frame: encode_log_data(slave.next, &[]) });
            slave.on_sent(now.mono, 0);
        }
        self.send_log_to_slaves(now);
    }

    pub(crate) fn slaves_deadline(&self) -> Option<Instant> {
        self.replication.slaves.deadline()
    }

    /// Returns the replication status for admin tools.
    pub(crate) fn ha_status(&self) -> HaStatus {
        let end = self.log.end();
        let slave = |(_, slave): (ConnId, &Slave)| SlaveStatus {
            address: slave.peer.to_string(),
            acked_offset: slave.acked_offset.0 as i64,
            next: slave.next.0 as i64,
            in_sync: end.0.saturating_sub(slave.acked_offset.0) < self.log.padded_lag(end, self.config.max_gap)
                && (self.replication.semi_sync.is_in_sync || !self.is_semi_sync_master()),
        };
        let mut slaves: Vec<_> = self.replication.slaves.iter().map(slave).collect();
        slaves.extend(self.peer_status());
        let master = self.replication.master.as_ref().map(|link| link.source_address().into());
        HaStatus { end: end.0 as i64, slaves, master, raft: self.raft_health() }
    }
}

const CORRUPT_RANGE_ERROR: &str = "the slave cannot catch up, because the log data that it needs is corrupt on the master; wait until retention deletes that data, then restart the slave with an empty store directory";
