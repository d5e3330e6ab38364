//! Long polling for pulls: suspends a pull at the end of its queue until a message arrives.

use alloc::string::String;
use alloc::vec::Vec;

use super::reads::{ParkedReads, Read};
use crate::broker::clients::filter::Filter;
use crate::broker::consume::source::Source;
use crate::ids::Call;
use crate::time::Instant;

/// Maximum time in milliseconds that a pull stays suspended after its filter rejects a new message. The response then
/// lets the consumer advance its offset past the rejected messages. Java's `PullRequestHoldService` polls at the same
/// interval.
pub const FILTERED_HOLD_MS: u64 = 5000;

/// A pull request in owned form, so that it can be suspended and run again.
#[derive(Clone, Debug)]
pub struct HeldPull {
    pub call: Call,
    pub group: String,
    pub source: Source,
    /// The first queue offset to read.
    pub offset: i64,
    /// Maximum number of messages to return.
    pub max: usize,
    /// Maximum number of bytes to return.
    pub max_bytes: usize,
    pub filter: Filter,
    /// Whether `filter` passes everything because the broker lacks the consumer's latest subscription.
    pub is_unfiltered: bool,
    /// Whether the consumer may need `PullResponse::previous`.
    pub reports_previous: bool,
    /// The time at which the pull arrived or was last woken.
    pub started_at: Instant,
    /// The latest time to respond. For a pull without long polling, this time has already passed.
    pub deadline: Instant,
}

impl Read for HeldPull {
    type Key = Source;

    fn call(&mut self) -> &mut Call {
        &mut self.call
    }

    fn keys(&self) -> impl Iterator<Item = Source> {
        core::iter::once(self.source.clone())
    }
}

impl ParkedReads<HeldPull> {
    /// Handles a new message with tag hash `tags` in a queue. Moves the pulls whose filter may match it to `woken`. The
    /// queue's other pulls stay suspended for at most [`FILTERED_HOLD_MS`] more.
    pub fn on_message(&mut self, now: Instant, source: &Source, tags: i64, woken: &mut Vec<HeldPull>) {
        let waiting: Vec<_> = self.waiting(source).map(|(id, pull)| (id, pull.filter.matches(tags))).collect();
        for (id, is_match) in waiting {
            if is_match {
                woken.extend(self.take(id));
            } else {
                self.shorten(id, now.plus_ms(FILTERED_HOLD_MS));
            }
        }
    }
}
