//! Long polling for pulls: suspends a pull at the end of its queue until a message arrives.

use super::reads::{ParkedReads, Read};
use crate::state::clients::filter::Filter;
use crate::state::source::Source;
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::time::Instant;

/// Maximum time in milliseconds that a pull stays suspended after its filter rejects a new message. The response then
/// lets the consumer advance its offset past the rejected messages. Java's `PullRequestHoldService` polls at the same
/// interval.
pub const FILTERED_HOLD_MS: u64 = 5000;
/// Minimum number of pulls on one queue for which the broker coalesces messages.
const MANY_PULLS: u64 = 128;
const MAX_COALESCE_MS: u64 = 1000;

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
    /// The original deadline, if the pull accepts partial responses.
    pub follows_until: Option<Instant>,
    pub rejects_large: bool,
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
    ///
    /// Many pulls together get about `rate` responses per second, so that one queue cannot occupy the server.
    pub fn on_message(&mut self, now: Instant, source: &Source, tags: i64, rate: u64, woken: &mut Vec<HeldPull>) {
        let waiting = self.waiting(source).map(|(id, pull)| (id, pull.filter.matches(tags), pull.started_at));
        let waiting: Vec<_> = waiting.collect();
        let count = waiting.iter().filter(|(_, is_match, _)| *is_match).count() as u64;
        for (id, is_match, started_at) in waiting {
            let earliest = started_at.plus_ms((count * 1000).checked_div(rate).unwrap_or(0).min(MAX_COALESCE_MS));
            if is_match && count >= MANY_PULLS && earliest > now {
                self.wake_at(id, source, earliest);
            } else if is_match {
                woken.extend(self.take(id));
            } else {
                self.shorten(id, now.plus_ms(FILTERED_HOLD_MS));
            }
        }
    }
}
