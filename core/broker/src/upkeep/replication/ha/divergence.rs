//! Divergence detection: a slave compares its log with the master's before it starts replicating.
//!
//! The slave's last record must match the master's record at the same position. If the two differ, or the master's log
//! ends before that position, the logs have diverged. The slave then searches backward for a segment whose first record
//! matches the master's:
//!
//! - If it finds one, it truncates its log after that record and replicates the rest again.
//! - If it finds none, it normally discards its log. The exception is a master whose log is shorter. That master may
//!   have lost its disk, so an operator must decide which log to keep.
//!
//! If the slave's log ends with the filler that closes a segment, the slave also checks that the master has no record in
//! the filler's place. A master that lost its unflushed data may since have written a smaller record that fits there.
//!
//! Truncation removes messages that consumers may have seen, so the driver reopens the store ([`Output::Reopen`]).
//! The slave first reports a loss, because it cannot tell whether those messages were acknowledged.
//!
//! Invariant: a corrupt record on the master never causes truncation by itself, because the slave may have the only
//! intact copy. If the master's copy of the slave's last record is corrupt, replication resumes after that record. The
//! next record then shows whether the logs match. That check does not work at a segment boundary, where the next record
//! always looks like a valid continuation.

use super::fetch_log::STREAM_REFUSED;
use super::sync_tables::log_range;
use crate::Broker;
use crate::state::replication::master_link::{EMPTY_LOG_REPORT, FetchState, WRITE_POLL_MS};
use skylark_core::ids::LogPos;
use skylark_core::output::{Output, Resync};
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::time::Now;
use skylark_core::wire::body::losses::{Loss, LossCause};
use skylark_core::wire::codes::Code;
use skylark_core::wire::response::Response;
use skylark_store::{Store, Table};

/// The response code with which a master reports that the requested record is corrupt.
pub const RECORD_CORRUPT: Code = Code::MESSAGE_ILLEGAL;

impl<S: Store> Broker<S> {
    /// Checks that the master's segment size equals the local one, then starts comparing the logs.
    pub(crate) fn compare_segment_size(&mut self, now: Now, response: &Response<'_>) {
        if !response.is_success() {
            return self
                .fail_replication(now, format!("failed to read the master's configuration: {}", response.remark));
        }
        let local = self.log.segment_size();
        let settings = core::str::from_utf8(response.body).unwrap_or_default();
        let is_semi_sync = settings.contains("brokerRole=SEMI_SYNC_MASTER").then_some(true);
        if core::mem::replace(&mut self.losses.table.has_semi_sync_master, is_semi_sync) != is_semi_sync {
            self.writer.mark_changed(Table::Losses);
        }
        let value = |key: &str| settings.lines().find_map(|line| line.trim().strip_prefix(key));
        let remote = value("mappedFileSizeCommitLog=");
        if let Some(remote) = remote.filter(|remote| remote.trim().parse() != Ok(local)) {
            let reason = format!(
                "segment size mismatch: the master uses {remote} bytes, this broker uses {local}; restart with an empty store \
                 directory and mappedFileSizeCommitLog={remote}"
            );
            return self.fail_replication(now, reason);
        }
        if let Some(master) = &mut self.replication.master {
            master.is_shorter = false;
            master.lacks_last = false;
            master.accepts_handshake =
                value("authenticationEnabled=") == Some("true") && value("haAllowUnauthenticated=").is_some();
        }
        let was_refused = self.replication.master.as_ref().is_some_and(|master| master.last_error == STREAM_REFUSED);
        match (self.log.last_record(), self.log.end()) {
            (Some(_), end) if planted(Bug::LogsNotCompared) => self.dial_replication(end),
            (Some(last), _) => self.set_fetch_state(FetchState::Comparing(last)),
            (None, LogPos(0)) => self.set_fetch_state(FetchState::QueryingRange(None)),
            // The master's retention may have passed the position at which the empty local log starts.
            (None, _) if was_refused => self.set_fetch_state(FetchState::QueryingRange(None)),
            (None, end) => self.dial_replication(end),
        }
    }

    fn set_fetch_state(&mut self, next: FetchState) {
        if let Some(master) = &mut self.replication.master {
            master.fetch = next;
        }
    }

    /// Compares the local record at `at` with the master's record at the same position.
    pub(crate) fn compare_records(&mut self, now: Now, at: LogPos, response: &Response<'_>) {
        // Apache's broker responds with `SYSTEM_ERROR` if no message starts at the position. Other errors carry no
        // information about the logs.
        if !response.is_success() && ![Code::SYSTEM_ERROR, RECORD_CORRUPT].contains(&response.code) {
            return self
                .fail_replication(now, format!("failed to read a record from the master's log: {}", response.remark));
        }
        let local = self.log.record_at(at).ok().flatten();
        // An Apache master returns corrupt records without checking them.
        let is_intact =
            Record::parse(response.body).is_ok_and(|(record, _)| record.position == at && record.verify().is_ok());
        let remote = (response.is_success() && is_intact).then_some(response.body);
        let is_corrupt = response.code == RECORD_CORRUPT || response.is_success() && !is_intact;
        let is_last = Some(at) == self.log.last_record();
        let diverged = self.replication.master.as_ref().is_some_and(|master| master.diverged);
        if let Some(master) = self.replication.master.as_mut().filter(|_| is_last) {
            master.lacks_last = local.as_ref().zip(remote).map_or(diverged, |(local, remote)| local.as_ref() != remote);
        }
        // The master may have a matching record only among its kept records, so the range of its log decides what follows.
        match (local, remote) {
            (None, Some(_)) if self.log.is_filler_at(at) => self.reopen_store(now, Resync::TruncateAfter(at)),
            (None, None) if self.log.is_filler_at(at) => self.set_fetch_state(FetchState::QueryingRange(None)),
            (Some(local), Some(remote)) if local.as_ref() == remote && is_last => {
                let next = at.plus(remote.len() as u64);
                if self.log.is_filler_at(next) {
                    self.set_fetch_state(FetchState::Comparing(next));
                } else {
                    self.set_fetch_state(FetchState::QueryingRange(None));
                }
            }
            (Some(local), Some(remote)) if local.as_ref() == remote => {
                self.reopen_store(now, Resync::TruncateAfter(at.plus(remote.len() as u64)));
            }
            (Some(_), None) if is_last && !diverged => {
                self.set_fetch_state(FetchState::QueryingRange(Some((at, is_corrupt))));
            }
            _ => self.compare_earlier_segment(now, at),
        }
    }

    /// Continues the backward search for the position at which the local log diverged from the master's. The logs
    /// diverged at or before `at`, so this compares the record at the nearest segment start before `at`.
    fn compare_earlier_segment(&mut self, now: Now, at: LogPos) {
        let segment = self.log.segment_size();
        let segment_start = at.0 - at.0 % segment;
        let earlier = if segment_start < at.0 { Some(segment_start) } else { segment_start.checked_sub(segment) };
        match earlier.map(LogPos).filter(|earlier| *earlier >= self.log.start()) {
            Some(earlier) => self.set_fetch_state(FetchState::Comparing(earlier)),
            None if self.replication.master.as_ref().is_some_and(|master| master.is_shorter) => {
                let reason = "the master's log is shorter than the local log and has no record in common with it, so the master may have \
                           lost its disk; to keep the local data, make this broker the master; to discard it, stop this broker \
                           and empty its store directory";
                self.fail_replication_with(now, reason.into(), true);
            }
            None => self.reopen_store(now, Resync::ResetTo(LogPos(0))),
        }
    }

    /// Chooses where replication starts, given the range of the master's log.
    pub(crate) fn compare_log_range(&mut self, now: Now, response: &Response<'_>) {
        let Some(master) = &self.replication.master else { return };
        let FetchState::QueryingRange(last) = master.fetch else { return };
        let Some(remote) = log_range(response) else {
            let reason = if response.remark.is_empty() { "its status has no valid offsets" } else { response.remark };
            return self.fail_replication(now, format!("failed to read the master's log range: {reason}"));
        };
        let end = self.log.end();
        if let Some(master) = &mut self.replication.master {
            master.is_shorter = remote.end < end;
            master.lacks_last = last.is_some_and(|(at, is_corrupt)| !is_corrupt && at >= remote.start);
        }
        match last {
            // The master's copy of this slave's last record is corrupt, so the two copies cannot be compared. Resume
            // replication anyway: if the logs differ, the master's next bytes will not be a valid record at this
            // position. That test fails at the start of a segment, where every log starts a new record.
            Some((_, true))
                if (remote.start..=remote.end).contains(&end) && !end.0.is_multiple_of(self.log.segment_size()) =>
            {
                self.dial_replication(end);
            }
            // Retention on the master has deleted everything that the local log contains.
            _ if remote.start > last.map_or(end, |(at, _)| at) => self.reopen_store(now, Resync::ResetTo(remote.start)),
            Some((at, _)) => self.compare_earlier_segment(now, at),
            None if end > LogPos(0) => self.dial_replication(end),
            None => self.dial_replication(if remote.is_empty() { remote.end } else { EMPTY_LOG_REPORT }),
        }
    }

    /// Stops replication and requests that the driver resynchronize and reopen the store.
    pub(crate) fn reopen_store(&mut self, now: Now, resync: Resync) {
        if let Some(master) = self.replication.master.as_mut().filter(|master| master.lacks_last) {
            if !core::mem::replace(&mut master.is_loss_reported, true) {
                let ranges = format!("the records before log position {}", self.log.end().0);
                self.report_loss(Loss {
                    messages: 1,
                    is_minimum: Some(true),
                    ranges,
                    ..Loss::new(LossCause::Diverged, "", "")
                });
            }
            // The report must survive the reopening, unless the disk is too full for it.
            let is_saved = self.writer.saved_version(Table::Losses) == self.writer.version(Table::Losses);
            if !is_saved && !self.writer.is_backing_off(now.mono) {
                return self.pause_fetch(now, WRITE_POLL_MS);
            }
        }
        if let (Resync::ResetTo(at), Some(master)) = (resync, &mut self.replication.master)
            && master.serves_parts != Some(false)
        {
            let mirror = &mut self.replication.mirror;
            if mirror.start < at && self.log.released() <= at {
                master.awaits_parts = true;
                mirror.is_stale = true;
                return self.pause_fetch(now, crate::state::replication::master_link::RETRY_MS);
            }
        }
        self.out.push_back(Output::Reopen(resync));
        self.pause_fetch(now, u64::from(u32::MAX));
    }
}
