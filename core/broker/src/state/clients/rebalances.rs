//! Combines the changes of a consumer group's members into rounds of notifications.
//!
//! Each notified member asks for the list of all members, so a round costs the square of the group's size. The pause after
//! a round grows in the same way, which gives a group of any size the same share of the broker (SEC-10).

use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::prelude::*;
use skylark_core::time::Instant;

/// The number of client IDs that a group's rounds may list per ms. A group of fewer than 32 members never pauses.
const IDS_PER_MS: u64 = 1000;

/// The groups that are in the pause after a round.
#[derive(Debug, Default)]
pub struct Rebalances {
    /// Whether each group has changed since its round.
    has_changed: OrdMap<String, bool>,
    pause_ends: OrdSet<(Instant, String)>,
}

impl Rebalances {
    /// Records a change of a group that now has `members`. Returns whether to notify them now.
    pub fn on_changed(&mut self, now: Instant, group: &str, members: usize) -> bool {
        if let Some(has_changed) = self.has_changed.get_mut(group) {
            *has_changed = true;
            return false;
        }
        if let pause_ms @ 1.. = (members as u64).pow(2) / IDS_PER_MS {
            self.has_changed.insert(group.into(), false);
            self.pause_ends.insert((now.plus_ms(pause_ms), group.into()));
        }
        true
    }

    /// Ends the pauses that are over, and returns the next of their groups that has changed meanwhile.
    pub fn take_due(&mut self, now: Instant) -> Option<String> {
        while self.deadline()? <= now {
            let (_, group) = self.pause_ends.pop_first()?;
            if self.has_changed.remove(&group) == Some(true) {
                return Some(group);
            }
        }
        None
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.pause_ends.iter().next().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_during_a_pause_share_one_round() {
        let mut rebalances = Rebalances::default();
        let notified: usize = (1..=3000).filter(|members| rebalances.on_changed(Instant(0), "g", *members)).sum();
        assert_eq!(notified, (1..=32).sum::<usize>());
        assert!(rebalances.on_changed(Instant(0), "small", 31));

        let end = rebalances.deadline().expect("a pause");
        assert_eq!(rebalances.take_due(Instant(0)), None);
        assert_eq!(rebalances.take_due(end).as_deref(), Some("g"));
        assert!(rebalances.on_changed(end, "g", 3000));
        assert_eq!(rebalances.deadline(), Some(end.plus_ms(9000)));
        assert_eq!(rebalances.take_due(end.plus_ms(9000)), None, "the group has not changed again");
        assert_eq!(rebalances.deadline(), None);
    }
}
