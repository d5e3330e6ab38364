//! The limit on the size of the log, `maxLogBytes`.
//!
//! The log does not refuse appends at the limit, because replication and the broker's own records must continue. The
//! send path calls [`Log::fits_cap`] first. Whenever the log exceeds the limit, or a send waits for space, retention
//! runs at once. Under a steady load, `headroom` runs it earlier.
//!
//! A bridge's sends have a second limit, which keeps the disk below the usage at which retention deletes unread messages.

use super::Log;
use super::headroom::Headroom;
use skylark_core::ids::LogPos;
use skylark_core::time::Instant;
use skylark_store::{Capacity, Store};

/// Interval between retention runs while the log exceeds the limit and a run has deleted nothing, in ms.
const RETRY_MS: u64 = 250;
/// Time for which sends wait for a deletion before the broker refuses them, in ms.
const MAX_WAIT_MS: u64 = 10_000;

/// The limit, and the state of the attempts to stay below it.
#[derive(Debug)]
pub struct Cap {
    max_log_bytes: u64,
    /// Maximum size of the segments in bytes, which the kept records reduce; 0 means unlimited.
    pub limit: u64,
    /// The highest log end that a send which did not fit would have reached.
    wanted_end: LogPos,
    /// Like `wanted_end`, but only for the sends that may displace unconsumed messages.
    forced_end: LogPos,
    /// The size that bridges may give the log, or 0 for any, and the log end that a waiting bridge needs.
    pub bridge_limit: u64,
    bridge_end: LogPos,
    /// The size that a drain or a migration may give the log before its disk is nearly full, or 0 if that is unknown.
    pub transfer_limit: u64,
    /// The log start at the time when a send first had to wait, and that time.
    waiting_since: Option<(LogPos, Instant)>,
    /// The log start and the time of the last retention run that had to delete segments for the limit.
    last_attempt: Option<(LogPos, Instant)>,
    /// Whether a hold kept the last retention run from freeing the space that was needed.
    pub is_held: bool,
    pub(super) headroom: Headroom,
}

impl Cap {
    pub fn new(max_log_bytes: u64, kept_bytes: u64) -> Self {
        let mut cap = Self {
            max_log_bytes,
            limit: 0,
            wanted_end: LogPos(0),
            forced_end: LogPos(0),
            bridge_limit: 0,
            bridge_end: LogPos(0),
            transfer_limit: 0,
            waiting_since: None,
            last_attempt: None,
            is_held: false,
            headroom: Headroom::default(),
        };
        cap.set_kept_bytes(kept_bytes);
        cap
    }

    pub fn set_kept_bytes(&mut self, bytes: u64) {
        self.limit = self.max_log_bytes.saturating_sub(bytes).max(self.max_log_bytes.min(1));
    }
}

impl<S: Store, A> Log<S, A> {
    /// Returns the size of the log in bytes.
    pub fn size(&self) -> u64 {
        self.end().0 - self.start().0
    }

    /// Returns whether the log stays within the limit after an append of `len` bytes.
    pub fn fits_cap(&self, len: usize) -> bool {
        self.cap.limit == 0 || self.start_for(self.end_after(len), self.cap.limit) == self.start()
    }

    /// Returns whether the disk has space for a bridge's append of `len` bytes. If not, retention tries to free it.
    pub fn admit_bridged(&mut self, len: usize) -> bool {
        let end = self.end_after(len);
        let fits = self.start_for(end, self.cap.bridge_limit) == self.start();
        self.cap.bridge_end = if fits { LogPos(0) } else { end };
        fits
    }

    /// Returns whether `len` bytes of a transfer fit in `maxLogBytes`, and on the disk. Both keep 5% for producers.
    pub fn room_for_transfer(&self, len: usize) -> (bool, bool) {
        let Cap { limit, max_log_bytes, transfer_limit, .. } = self.cap;
        let fits = |limit| self.start_for(self.end_after(len).max(self.end().plus(len as u64)), limit) == self.start();
        (fits(limit.saturating_sub(max_log_bytes / 20).max(limit.min(1))), fits(transfer_limit))
    }

    /// Returns the log start that an append of `len` bytes needs for `maxLogBytes`, or else for the limit of bridges.
    pub fn start_for_append(&self, len: usize) -> LogPos {
        self.start_for(self.end_after(len), if self.fits_cap(len) { self.cap.bridge_limit } else { self.cap.limit })
    }

    /// Returns whether a send has asked for space that `maxLogBytes` does not allow yet.
    pub fn is_at_cap(&self) -> bool {
        self.start_for(self.cap.wanted_end, self.cap.limit) > self.start()
    }

    /// Lets sends wait for the full time again.
    pub fn restart_wait(&mut self) {
        self.cap.waiting_since = None;
    }

    /// Makes retention free the space for an append of `len` bytes. Returns `false` if sends have already waited too
    /// long for it.
    pub fn request_space(&mut self, now: Instant, len: usize) -> bool {
        let start = self.start();
        self.cap.wanted_end = self.cap.wanted_end.max(self.end_after(len));
        self.cap.waiting_since.take_if(|(waited_at, _)| *waited_at != start);
        now < self.cap.waiting_since.get_or_insert((start, now)).1.plus_ms(MAX_WAIT_MS)
    }

    /// Allows retention to delete unconsumed messages for an append of `len` bytes.
    pub fn force_space(&mut self, len: usize) {
        self.cap.forced_end = self.cap.forced_end.max(self.end_after(len));
    }

    /// Returns the position below which [`Self::force_space`] allows the deletion of unconsumed messages.
    pub fn forced_start(&self) -> LogPos {
        self.start_for(self.cap.forced_end, self.cap.limit)
    }

    fn end_after(&self, len: usize) -> LogPos {
        let len = len.min(self.max_append_len());
        self.commit_log.next_position(len, |_| Capacity::Ready).unwrap_or(self.end()).plus(len as u64)
    }

    /// Returns the lowest log start with which a log that ends at `end` is within the limit. The newest segment is
    /// always retained.
    pub(super) fn start_for(&self, end: LogPos, limit: u64) -> LogPos {
        let excess = end.0.saturating_sub(limit);
        let segment = self.segment_size();
        if limit == 0 || excess <= self.start().0 {
            return self.start();
        }
        let newest = self.end().0.saturating_sub(1) / segment * segment;
        LogPos(excess.next_multiple_of(segment).min(newest)).max(self.start())
    }

    /// Returns the log start that the limit requires now.
    fn required_start(&self) -> LogPos {
        let Cap { limit, wanted_end, bridge_limit, bridge_end, .. } = self.cap;
        self.start_for(self.end().max(wanted_end), limit).max(self.start_for(bridge_end, bridge_limit))
    }

    /// Returns the log start that the limit requires, and records that a retention run is trying to reach it.
    pub(super) fn plan_for_cap(&mut self, now: Instant) -> LogPos {
        let required = self.required_start();
        self.cap.last_attempt = (required > self.start()).then_some((self.start(), now));
        self.cap.waiting_since.take_if(|_| self.cap.last_attempt.is_none());
        required
    }

    /// Returns the number of bytes by which the segments and the kept records exceed `maxLogBytes`.
    pub(super) fn cap_excess(&self) -> u64 {
        if self.cap.limit == 0 {
            0
        } else {
            (self.size() + self.kept().disk_bytes()).saturating_sub(self.cap.max_log_bytes)
        }
    }

    /// Returns the start of the segment that the waiting sends reach, and the number of bytes that must be freed before
    /// that segment can be filled within `maxLogBytes`. The number is 0 if the log is not at the limit.
    pub fn cap_shortage(&self) -> (LogPos, u64) {
        let wanted = self.end().max(self.cap.wanted_end);
        let segment = self.segment_size();
        let end = wanted.0.next_multiple_of(segment);
        let size = end.saturating_sub(self.start().0) + self.kept().disk_bytes();
        let is_short = self.start_for(wanted, self.cap.limit) > self.start();
        (LogPos(end.saturating_sub(segment)), if is_short { size.saturating_sub(self.cap.max_log_bytes) } else { 0 })
    }

    /// Returns the time at which retention must run because of the limit.
    pub(super) fn cap_deadline(&self) -> Option<Instant> {
        if self.cap.is_held {
            return None;
        }
        if self.required_start() == self.start() {
            return (self.cap.headroom.wanted_start > self.start()).then_some(Instant(0));
        }
        let failed_attempt = self.cap.last_attempt.filter(|(start, _)| *start == self.start());
        Some(failed_attempt.map_or(Instant(0), |(_, at)| at.plus_ms(RETRY_MS)))
    }
}
