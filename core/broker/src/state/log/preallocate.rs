//! Preallocates log space ahead of the write position, so that sends rarely wait for it.

use super::Log;
use skylark_core::config::BrokerConfig;
use skylark_core::ids::LogPos;
use skylark_core::time::{Instant, Now};
use skylark_store::commit_log::FILLER_LEN;
use skylark_store::{Capacity, Store, StoreError, StoreRequest};

/// Minimum space preallocated after the log end, in bytes.
pub(super) const MIN_AHEAD_BYTES: u64 = 8 << 20;
/// The log also has space for this long at its recent rate, in ms. A preallocation can take half as long.
const LEAD_MS: u64 = 500;
/// Delay before a failed preallocation is retried, in ms.
const RETRY_MS: u64 = 1000;

/// The reason why an append failed. The log is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendError {
    /// Records of this total size do not fit in a segment.
    TooLong(usize),
    /// Preallocation, space reclamation or a truncation is in progress. The caller must retry.
    Preallocating,
    /// Storage is full. Contains the error message for producers.
    Full(&'static str),
    /// Storage has failed.
    Failed,
}

/// The state of log preallocation.
#[derive(Debug)]
pub struct Preallocator {
    /// Target position of the preallocation in flight.
    in_flight: Option<LogPos>,
    /// Number of bytes to keep preallocated after the end of the log. It increases when an append does not fit in the
    /// preallocated space.
    ahead: u64,
    retry_at: Option<Instant>,
    /// The start of the current measurement of the rate, and the end of the log at that time.
    sample: Option<(Instant, LogPos)>,
    /// The number of bytes by which the log grows in [`LEAD_MS`].
    lead: u64,
}

impl Default for Preallocator {
    fn default() -> Self {
        Self { in_flight: None, ahead: MIN_AHEAD_BYTES, retry_at: None, sample: None, lead: 0 }
    }
}

impl<S: Store, A> Log<S, A> {
    /// Checks that `len` bytes can be appended now, in the current segment or a new one.
    pub fn check_capacity(&mut self, len: usize) -> Result<(), AppendError> {
        self.check_appendable(len)?;
        let capacity = self.commit_log.next_position(len, |end| self.store.capacity(end));
        capacity.map(|_| ()).map_err(|capacity| self.on_no_capacity(len, capacity))
    }

    /// Checks that at least `len` bytes are preallocated after the end of the log.
    pub fn check_reserve(&mut self, len: usize) -> Result<(), AppendError> {
        match self.store.capacity(self.end().plus(len as u64)) {
            Capacity::Ready => Ok(()),
            capacity => Err(self.on_no_capacity(len, capacity)),
        }
    }

    /// Returns whether storage has refused to provide more space.
    pub fn is_storage_full(&self) -> bool {
        self.store.capacity(self.end().plus(self.preallocator.ahead)) == Capacity::Full
    }

    /// Returns the maximum size of one append, in bytes.
    pub fn max_append_len(&self) -> usize {
        self.commit_log.max_append_len() as usize
    }

    /// Checks that `len` bytes fit in a segment and that no truncation is pending.
    pub(super) fn check_appendable(&self, len: usize) -> Result<(), AppendError> {
        match () {
            () if len as u64 > self.commit_log.max_append_len() => Err(AppendError::TooLong(len)),
            () if self.truncation.requested.is_some() || self.awaits_offsets => Err(AppendError::Preallocating),
            () => Ok(()),
        }
    }

    /// Returns the error for an append of `len` bytes that does not fit in the preallocated log space. If the caller
    /// can retry, also raises the amount to preallocate so that the append will then fit.
    pub(super) fn on_no_capacity(&mut self, len: usize, capacity: Capacity) -> AppendError {
        match capacity {
            Capacity::Full if !self.retention.is_reclaiming_space() => AppendError::Full(self.store.full_message()),
            Capacity::Failed => {
                self.on_store_failed();
                AppendError::Failed
            }
            _ => {
                // Preallocate twice the append's size, because the append may have to skip the rest of the current
                // segment.
                self.preallocator.ahead = self.preallocator.ahead.max(2 * (len as u64 + FILLER_LEN));
                AppendError::Preallocating
            }
        }
    }

    /// Returns the position up to which space should be preallocated. The preallocated distance grows with the log
    /// size, because a large log may grow fast and creating a segment file can take hundreds of milliseconds on a busy
    /// disk.
    pub(super) fn preallocation_target(&self, config: &BrokerConfig) -> LogPos {
        let end = self.end().max(self.padding.end);
        let log_size = end.0 - self.start().max(self.padding.end).0;
        // Preallocate less with synchronous flush or Raft, where acks wait for a flush. The native store then
        // preallocates by writing zeros, which delays those flushes.
        let proportional = if config.acks_after_flush() { log_size / 8 } else { log_size / 2 };
        end.plus(self.preallocator.ahead.max(proportional.min(self.segment_size() / 8)))
    }

    /// Returns the position that the log reaches in [`LEAD_MS`], but at most one segment ahead.
    fn expected_end(&mut self, now: Instant) -> LogPos {
        let end = self.end();
        let (since, from) = *self.preallocator.sample.get_or_insert((now, end));
        if let elapsed @ 100.. = now.ms_since(since) {
            let added = end.0.saturating_sub(from.max(self.padding.end).0);
            self.preallocator.lead = (added.saturating_mul(LEAD_MS) / elapsed).min(self.segment_size());
            self.preallocator.sample = Some((now, end));
        }
        end.plus(self.preallocator.lead)
    }

    pub(super) fn poll_preallocate(&mut self, now: Instant, config: &BrokerConfig) -> Option<StoreRequest> {
        let due = self.preallocator.retry_at.is_none_or(|at| at <= now) && !self.retention.blocks_preallocation();
        if self.failed || self.preallocator.in_flight.is_some() || !due {
            return None;
        }
        self.preallocator.retry_at = None;
        let target = self.preallocation_target(config).max(self.expected_end(now));
        match self.store.capacity(target) {
            Capacity::Ready => {
                self.on_space_available();
                return None;
            }
            Capacity::Failed => return None,
            Capacity::Preallocating | Capacity::Full => {}
        }
        self.preallocator.in_flight = Some(target);
        Some(StoreRequest::Preallocate { from: self.padding.end, end: target, spare: 0 })
    }

    pub(super) fn on_preallocated<T>(&mut self, now: Now, config: &BrokerConfig, result: &Result<T, StoreError>) {
        // Back off only if the preallocation failed or fell short of its target. After a success, the log may have
        // grown enough to need the next preallocation immediately.
        let is_partial =
            self.preallocator.in_flight.take().is_some_and(|target| self.store.capacity(target) != Capacity::Ready);
        self.preallocator.retry_at = (is_partial || result.is_err()).then(|| now.mono.plus_ms(RETRY_MS));
        match result {
            Err(StoreError::Full) => self.on_out_of_space(now, config),
            _ => self.on_space_available(),
        }
    }

    /// Cancels the preallocation backoff, because space may have been freed.
    pub(super) fn retry_preallocation(&mut self) {
        self.preallocator.retry_at = None;
    }

    pub(super) fn preallocation_deadline(&self) -> Option<Instant> {
        let can_request =
            self.preallocator.in_flight.is_none() && !self.failed && !self.retention.blocks_preallocation();
        self.preallocator.retry_at.filter(|_| can_request)
    }
}
