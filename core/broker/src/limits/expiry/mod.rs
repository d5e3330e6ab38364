//! Expiry by age: a topic's `reserve.time`, and the removal of light queues.
//!
//! Expiry is derived from store times, topic attributes and the clock. It therefore needs no stored state, and applies
//! on replicas and right after a restart. Reads check it themselves (`limits::bounds` and `consume::light`). The periodic
//! `sweep` only frees memory and keeps lag figures current.

mod min_search;

use skylark_core::ids::QueueOffset;
use skylark_core::ordered::OrdMap;
use skylark_core::time::{Instant, Unix};
use skylark_store::consume_queue::TopicKey;

use crate::state::tables::topics::Topics;
use min_search::MinSearch;

/// The cached results of expiry, and the progress of the sweep.
#[derive(Debug, Default)]
pub struct Expiry {
    /// The search for the first served message in each queue of the topics that have a `reserve.time`.
    pub searches: OrdMap<(TopicKey, u32), MinSearch>,
    /// The next queue whose search the sweep continues, while a round over those queues is in progress.
    pub queue_cursor: Option<(TopicKey, u32)>,
    /// The position of the sweep among the light queues, while a round over them is in progress.
    pub light_cursor: Option<usize>,
    /// The earliest start of the next round over the light queues.
    pub light_round_at: Instant,
    /// The time of the sweep's next step.
    pub deadline: Option<Instant>,
    /// The store time of the last message that became visible.
    pub log_time: Unix,
}

impl Expiry {
    /// Returns an offset below which all messages of a queue are known to be past their topic's `reserve.time`.
    pub fn expired_end(&self, topics: &Topics, now: Unix, queue: (TopicKey, u32)) -> QueueOffset {
        let search = self.searches.get(&queue).zip(topics.cutoff(queue.0, now));
        search.map_or(0, |(search, cutoff)| search.known_min(cutoff))
    }
}
