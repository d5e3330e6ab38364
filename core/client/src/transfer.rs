//! Tracks the progress of large transfers on one connection, so that requests time out on silence and not on the
//! duration of a transfer.
//!
//! A request's deadline is extended in two cases:
//! - The request is large, or was queued behind large requests. Kernels and proxies buffer megabytes and so hide the
//!   progress of an upload. The request therefore gets extra time for each byte that the server has not confirmed yet.
//!   A response confirms all bytes up to the end of its request.
//! - The driver reports a transfer in progress, behind which the response may be queued.
//!
//! Invariants:
//! - Without a large transfer, a request times out exactly at its deadline.
//! - Extensions end once the server has answered a request that was sent after the deadline. Traffic on a busy
//!   connection therefore cannot keep an unanswered request alive.

use skylark_core::time::Instant;

/// A request gets extra time if at least this many bytes, including its own, are unconfirmed when it is sent.
const LARGE_UPLOAD_BYTES: u64 = 16 << 10;
/// The slowest upload that succeeds without any sign of progress, in bytes per ms (512 kbit/s).
const MIN_UPLOAD_RATE: u64 = 64;
/// Like [`MIN_UPLOAD_RATE`], for a client that sends raw requests (32 kbit/s).
#[cfg(feature = "raw-requests")]
const SLOW_UPLOAD_RATE: u64 = 4;
/// Maximum number of bytes that buffers are assumed to hide. This limits the extra time to 131 s.
const MAX_HIDDEN_BYTES: u64 = 8 << 20;
/// Minimum interval between two checks of an overdue request, in ms.
const MIN_RECHECK_MS: u64 = 1_000;

/// The progress of one connection. Offsets count the request bytes sent since the connection opened.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The end offset of the last request.
    sent: u64,
    /// The highest end offset of an answered request.
    confirmed: u64,
    /// When `confirmed` last advanced.
    confirmed_at: Instant,
    /// When the last frame arrived or the last transfer was reported.
    pub(super) active_at: Instant,
    /// Whether the driver has reported a transfer since the last complete frame.
    is_transferring: bool,
    /// When a transfer that took several reads or writes last advanced.
    transferred_at: Instant,
    /// The end offset and length of each large unconfirmed request that is longer than all later ones.
    #[cfg(feature = "raw-requests")]
    longest: alloc::collections::VecDeque<(u64, u64)>,
}

/// The timeout state of one request.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestTimeout {
    /// When the request must next be checked with [`Progress::check`].
    pub(super) deadline: Instant,
    /// The time that remained when the request was handed to its connection, in ms.
    timeout_ms: u64,
    sent_at: Instant,
    /// The request's end offset.
    end: u64,
    is_large_upload: bool,
    /// The connection's send offset when the request was first found to be both overdue and received by the server.
    overdue_offset: Option<u64>,
}

/// The result of checking a request whose deadline has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    /// A transfer explains the delay, and the request has a new deadline.
    Extended,
    /// The request has timed out, but the connection is alive.
    Unanswered,
    /// The request has timed out, and the connection was silent for the whole timeout.
    Silent,
}

impl RequestTimeout {
    pub(super) fn new(now: Instant, timeout_ms: u64) -> Self {
        let deadline = now.plus_ms(timeout_ms);
        Self { deadline, timeout_ms, sent_at: now, end: 0, is_large_upload: false, overdue_offset: None }
    }

    /// Restarts the request's clock when its connection opens. The deadline stays the same.
    pub(super) fn on_connected(&mut self, now: Instant) {
        self.sent_at = now;
        self.timeout_ms = self.deadline.ms_since(now);
    }

    /// Returns the time from sending the request to its current deadline, in ms.
    pub(super) fn waited_ms(&self) -> u64 {
        self.deadline.ms_since(self.sent_at)
    }
}

impl Progress {
    pub(super) fn new(now: Instant) -> Self {
        Self { active_at: now, ..Self::default() }
    }

    /// Records that a request of `len` bytes was handed to the connection.
    pub(super) fn on_request(&mut self, len: usize, request: &mut RequestTimeout) {
        self.sent += len as u64;
        request.end = self.sent;
        request.is_large_upload = self.sent - self.confirmed >= LARGE_UPLOAD_BYTES;
        #[cfg(feature = "raw-requests")]
        if len as u64 >= LARGE_UPLOAD_BYTES {
            while self.longest.pop_front_if(|(end, _)| *end <= self.confirmed).is_some() {}
            while self.longest.pop_back_if(|(_, earlier)| *earlier <= len as u64).is_some() {}
            self.longest.push_back((self.sent, len as u64));
        }
    }

    /// Records that the server answered `request`, and so has received all earlier bytes.
    pub(super) fn on_response(&mut self, now: Instant, request: &RequestTimeout) {
        if request.end > self.confirmed {
            self.confirmed = request.end;
            self.confirmed_at = now;
        }
    }

    /// Records that a complete frame arrived.
    pub(super) fn on_frame(&mut self, now: Instant) {
        self.on_transfer(now);
        self.is_transferring = false;
    }

    /// Returns `true` if the server has answered a request on this connection.
    pub(super) const fn has_response(&self) -> bool {
        self.confirmed > 0
    }

    /// Records that bytes arrived or that buffered bytes drained.
    pub(super) fn on_transfer(&mut self, now: Instant) {
        // Bytes that complete a frame at once are ordinary traffic, which must not extend deadlines.
        if self.is_transferring && now.ms_since(self.active_at) > 0 {
            self.transferred_at = now;
        }
        self.active_at = now;
        self.is_transferring = true;
    }

    /// Checks a request whose deadline has passed, and extends the deadline if a transfer explains the delay.
    /// `min_silence_ms` is the shortest pause in a transfer after which the connection counts as dead.
    pub(super) fn check(&self, now: Instant, request: &mut RequestTimeout, min_silence_ms: u64) -> Expiry {
        let hidden = request.end.saturating_sub(self.confirmed).min(MAX_HIDDEN_BYTES);
        self.check_with(now, request, min_silence_ms, hidden / MIN_UPLOAD_RATE)
    }

    /// Like [`Self::check`], for a much slower link. Each response confirms progress, so the extra time covers only the
    /// longest unconfirmed request. A deep pipeline therefore does not delay the detection of a dead link.
    #[cfg(feature = "raw-requests")]
    pub(super) fn check_on_slow_link(&self, now: Instant, request: &mut RequestTimeout, min_silence_ms: u64) -> Expiry {
        let longest = self.longest.iter().find(|(end, _)| *end > self.confirmed).map_or(0, |(_, len)| *len);
        let hidden = request.end.saturating_sub(self.confirmed).min(longest);
        self.check_with(now, request, min_silence_ms, hidden / SLOW_UPLOAD_RATE)
    }

    /// `upload_ms` is the extra time for a large upload.
    fn check_with(&self, now: Instant, request: &mut RequestTimeout, min_silence_ms: u64, upload_ms: u64) -> Expiry {
        let is_overtaken = request.overdue_offset.is_some_and(|offset| self.confirmed > offset);
        if self.confirmed > request.end {
            request.overdue_offset.get_or_insert(self.sent);
        }
        let timeout_ms = request.timeout_ms;
        let transfer_at = if self.is_transferring { self.active_at } else { self.transferred_at };
        let mut limit = transfer_at.plus_ms(timeout_ms);
        if request.is_large_upload {
            let progress_at = transfer_at.max(self.confirmed_at).max(request.sent_at);
            limit = progress_at.plus_ms(timeout_ms).plus_ms(upload_ms);
        }
        if limit > now && !is_overtaken {
            request.deadline = limit.min(now.plus_ms(timeout_ms.max(MIN_RECHECK_MS)));
            return Expiry::Extended;
        }
        // A request with a short timeout can expire between two chunks of a healthy transfer.
        let silence_ms = if self.is_transferring { timeout_ms.max(min_silence_ms) } else { timeout_ms };
        if self.active_at.plus_ms(silence_ms) <= request.deadline { Expiry::Silent } else { Expiry::Unanswered }
    }
}
