//! A broker's losses that are neither acknowledged nor a day old.

use skylark_core::wire::body::losses::{Loss, LossCause, LossTable};

/// Maximum number of listed losses. A new one replaces the oldest.
pub const MAX_LOSSES: usize = 128;

#[derive(Debug, Default)]
pub struct Losses {
    /// One entry per group, topic and cause, oldest first.
    pub table: LossTable,
    /// The messages lost since startup, in the order of [`LossCause::ALL`].
    pub totals: [u64; LossCause::ALL.len()],
}

impl Losses {
    /// Adds a loss. Returns `false` if it continues a listed one.
    pub fn add(&mut self, mut loss: Loss) -> bool {
        if let Some(index) = LossCause::ALL.iter().position(|cause| cause.name() == loss.cause) {
            self.totals[index] = self.totals[index].saturating_add(loss.messages.max(1) as u64);
        }
        let list = &mut self.table.losses;
        let is_same = |old: &Loss| (&old.group, &old.topic, &old.cause) == (&loss.group, &loss.topic, &loss.cause);
        let same = list.iter().position(|old| is_same(old) && old.is_history == loss.is_history);
        if let Some(index) = same {
            loss.is_minimum = loss.is_minimum.or(list[index].is_minimum);
            loss.messages = loss.messages.saturating_add(list.remove(index).messages);
        } else if list.len() >= MAX_LOSSES {
            list.remove(0);
        }
        list.push(loss);
        same.is_none()
    }

    /// Returns the number of messages in the listed losses. A loss of unknown size counts as one.
    pub fn messages(&self) -> u64 {
        self.table.losses.iter().map(|loss| loss.messages.max(1) as u64).fold(0, u64::saturating_add)
    }
}
