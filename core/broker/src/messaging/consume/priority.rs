//! Chooses the order in which one pop reads a topic's queues: round-robin, or by level in a topic of type PRIORITY.
//!
//! Each queue of a priority topic is one level. `produce::priority` puts a message in the queue of its level.

use crate::Broker;
use crate::state::parked::pops::HeldPop;
use crate::state::tables::group_attributes::priority_factor;
use skylark_store::Store;

/// Every Nth round-robin pop reads the retry topic first. Java: `popFromRetryProbability`, 20%.
const RETRY_FIRST_EVERY: u32 = 5;
/// The fractional parts of the golden ratio and of the square root of 2, scaled to 32 bits. Their multiples give two
/// evenly distributed and uncorrelated sequences, also for a group that makes only every Nth pop.
const SEQUENCE_STEPS: [u32; 2] = [0x9E37_79B9, 0x6A09_E667];

/// The order in which one pop reads queues.
#[derive(Clone, Copy, Debug)]
pub enum QueueOrder {
    /// Round-robin, starting at this number modulo the number of queues.
    Rotated(u32),
    HighestFirst,
    LowestFirst,
}

impl QueueOrder {
    /// Returns the index of the queue to read in the given step, among `count` queues. Requires `step < count`.
    pub fn index(self, step: u32, count: u32) -> u32 {
        match self {
            Self::Rotated(start) => start.wrapping_add(step) % count,
            Self::HighestFirst => count - 1 - step,
            Self::LowestFirst => step,
        }
    }

    /// Compares two queue IDs of a priority topic by their turns.
    pub fn compare(self, a: u32, b: u32) -> core::cmp::Ordering {
        if matches!(self, Self::HighestFirst) { b.cmp(&a) } else { a.cmp(&b) }
    }

    /// Returns whether a pop must not take messages from a queue while an earlier one may have more.
    pub fn is_by_priority(self) -> bool {
        !matches!(self, Self::Rotated(_))
    }
}

impl<S: Store> Broker<S> {
    /// Returns the order of queues for the next run of `pop`, and whether the retry topic comes first.
    pub(crate) fn next_queue_order(&mut self, pop: &HeldPop) -> (QueueOrder, bool) {
        self.defaults.last_queue = self.defaults.last_queue.wrapping_add(1);
        let rotation = self.defaults.last_queue;
        let topic = self.tables.topics.get(self.log.queues().topic_name(pop.topic));
        if pop.order.is_none() && topic.is_some_and(|topic| topic.policy.is_priority()) {
            self.defaults.priority_pops = self.defaults.priority_pops.wrapping_add(1);
            let [order_roll, retry_roll] =
                SEQUENCE_STEPS.map(|step| self.defaults.priority_pops.wrapping_mul(step) / (u32::MAX / 100 + 1));
            if order_roll < priority_factor(self.tables.groups.get(&pop.group)) {
                let order =
                    if self.config.priority_ascending { QueueOrder::HighestFirst } else { QueueOrder::LowestFirst };
                return (order, retry_roll < self.config.priority_retry_percent);
            }
        }
        (QueueOrder::Rotated(rotation), rotation.is_multiple_of(RETRY_FIRST_EVERY))
    }
}
