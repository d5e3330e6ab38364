//! Limits the bytes that lanes have requested, buffered or sent but not had acknowledged.
//!
//! Each direction has a window that starts small, grows while the remote cluster responds promptly, and shrinks when
//! requests queue up. A slow link therefore carries small batches, and loses little when it is cut.

use core::ops::{Add, Sub};

const INITIAL_BYTES: usize = 128 << 10;
const MIN_BYTES: usize = 32 << 10;
/// The window grows by this many bytes for each byte that is confirmed promptly.
const GROWTH: usize = 3;
/// A response is prompt if it takes at most twice the lowest latency plus this time, in ms.
const PROMPT_SLACK_MS: u64 = 25;
/// A response is late if it takes more than four times the lowest latency plus this time, in ms.
const LATE_SLACK_MS: u64 = 1_000;

/// The window of one direction.
#[derive(Debug)]
pub struct Window {
    pub bytes: usize,
    max: usize,
    min_latency_ms: u64,
    /// The total of the direction's lanes.
    pub usage: Usage,
    /// The number of the direction's lanes that have messages to copy.
    pub busy_lanes: usize,
}

/// The bytes that a lane or a direction occupies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The expected size of the requested records, and the size of the buffered ones.
    pub reading: usize,
    /// The size of the unacknowledged sends.
    pub sending: usize,
}

/// The limits for one lane, given the current usage of all others.
#[derive(Clone, Copy, Debug, Default)]
pub struct Budget {
    /// The lane's fair part of the window.
    pub share: usize,
    /// The part of the memory limit that other lanes do not occupy.
    pub memory: usize,
    /// The part of the direction's window that the sends of other lanes do not occupy.
    pub sending: usize,
}

impl Window {
    pub fn new(max: usize) -> Self {
        Self { bytes: INITIAL_BYTES.min(max), max, min_latency_ms: u64::MAX, usage: Usage::default(), busy_lanes: 0 }
    }

    /// Starts over, because the next connection may be slower.
    pub fn reset(&mut self) {
        self.bytes = INITIAL_BYTES.min(self.max);
        self.min_latency_ms = u64::MAX;
    }

    /// Records that a busy broker has refused a request for `bytes`.
    pub fn shrink(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes).max(MIN_BYTES.min(self.max));
    }

    /// Records that the remote cluster took `latency_ms` to accept or deliver `bytes`.
    pub fn record(&mut self, bytes: usize, latency_ms: u64) {
        self.min_latency_ms = self.min_latency_ms.min(latency_ms);
        if latency_ms > 4 * self.min_latency_ms + LATE_SLACK_MS {
            self.bytes = self.bytes.saturating_sub(bytes / 2).max(MIN_BYTES);
        } else if latency_ms <= 2 * self.min_latency_ms + PROMPT_SLACK_MS && self.usage.total() >= self.bytes / 4 {
            self.bytes = self.bytes.saturating_add(GROWTH * bytes).min(self.max);
        }
    }

    /// Returns the limits for a lane of this direction that occupies `own`. `other` is the opposite direction.
    pub fn budget(&self, other: &Self, own: Usage) -> Budget {
        let others = self.usage - own;
        let busy = self.busy_lanes.max(1);
        Budget {
            share: (self.bytes / busy).min(self.max / (busy + other.busy_lanes)),
            memory: self.max.saturating_sub(others.total() + other.usage.total()),
            sending: self.bytes.saturating_sub(others.sending),
        }
    }
}

impl Usage {
    pub const fn total(self) -> usize {
        self.reading + self.sending
    }
}

impl Add for Usage {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self { reading: self.reading + other.reading, sending: self.sending + other.sending }
    }
}

impl Sub for Usage {
    type Output = Self;
    fn sub(self, other: Self) -> Self {
        Self {
            reading: self.reading.saturating_sub(other.reading),
            sending: self.sending.saturating_sub(other.sending),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_grows_only_while_it_is_used_and_responses_are_prompt() {
        let mut window = Window::new(1 << 20);
        window.record(1_000, 100);
        assert_eq!(window.bytes, INITIAL_BYTES);
        window.usage.sending = 1 << 20;
        window.record(1_000, 500);
        assert_eq!(window.bytes, INITIAL_BYTES);
        window.record(1 << 20, 200);
        assert_eq!(window.bytes, 1 << 20);
        window.record(4 << 20, 1_500);
        assert_eq!(window.bytes, MIN_BYTES);
    }

    #[test]
    fn busy_lanes_of_both_directions_share_the_memory_limit() {
        let busy = |busy_lanes| Window { bytes: 1 << 20, busy_lanes, ..Window::new(1 << 20) };
        assert_eq!(busy(1).budget(&busy(3), Usage::default()).share, 1 << 18);
        assert_eq!(busy(2).budget(&busy(0), Usage::default()).share, 1 << 19);
    }
}
