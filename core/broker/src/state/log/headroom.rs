//! Starts the deletion for `maxLogBytes` about a second before sends need the space, so that they do not wait for it.
//!
//! Such a run deletes only what nothing claims. It does not happen before the log has lost its first segment, so a burst
//! that ends just below the limit is stored whole.

use super::Log;
use skylark_core::ids::LogPos;
use skylark_core::time::Instant;
use skylark_store::Store;

/// The time by which a deletion precedes the send that needs it, in ms.
const LEAD_MS: u64 = 1000;
/// The interval over which the rate of sends is measured, and between two attempts to delete the same segment, in ms.
const INTERVAL_MS: u64 = 100;
/// The free space is at most the limit divided by this number.
const MAX_SHARE: u64 = 8;

/// The rate of sends, and the deletion that it calls for.
#[derive(Debug, Default)]
pub(super) struct Headroom {
    /// The start of the current interval, and the bytes that sends have added in it.
    since: Instant,
    added: u64,
    /// The space to keep free, in bytes.
    bytes: u64,
    /// The log start at the time of this interval's request.
    requested_at: LogPos,
    /// The log start that the next retention run should reach.
    pub(super) wanted_start: LogPos,
}

impl<S: Store, A> Log<S, A> {
    /// Records that a producer has appended `len` bytes, and requests a deletion if the log will soon be full.
    #[inline]
    pub fn keep_headroom(&mut self, now: Instant, len: u64) {
        let limit = self.cap.limit;
        let start = self.start();
        let segment = self.segment_size();
        if limit == 0 || start.0 == 0 {
            return;
        }
        let headroom = &mut self.cap.headroom;
        if let elapsed @ INTERVAL_MS.. = now.ms_since(headroom.since) {
            let bytes = (headroom.added * LEAD_MS / elapsed).min(segment).min(limit / MAX_SHARE);
            *headroom = Headroom { since: now, bytes, ..Headroom::default() };
        }
        headroom.added += len;
        let Headroom { bytes, requested_at, .. } = *headroom;
        let wanted = self.start_for(self.end().plus(bytes), limit);
        if wanted > start && requested_at != start {
            self.cap.headroom.wanted_start = wanted;
            self.cap.headroom.requested_at = start;
        }
    }

    /// Returns the log start that [`Self::keep_headroom`] has requested, and ends that request.
    pub fn take_headroom_request(&mut self) -> LogPos {
        core::mem::take(&mut self.cap.headroom.wanted_start)
    }
}
