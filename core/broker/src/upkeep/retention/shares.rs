//! Divides a shortage of space among the topics.

use skylark_core::ids::LogPos;

/// The position from which a topic that keeps nothing survives.
pub(super) const NOTHING: LogPos = LogPos(u64::MAX);

/// The records of one topic, and the part of them that survives a retention run.
#[derive(Clone, Debug, Default)]
pub(super) struct Share {
    /// The records from this position on survive.
    pub floor: LogPos,
    /// The records below this position are beyond the topic's retention.
    pub expired: LogPos,
    /// The position of the oldest owed record, apart from holds.
    pub owed: Option<LogPos>,
    /// Whether the owed records expire with the others, and whether they yield to this run's shortage of space.
    pub is_owed_expiring: bool,
    pub is_owed_evictable: bool,
    /// Whether the records that are not owed have no reason to survive.
    pub is_owed_only: bool,
    /// The position of the oldest record that does not yield. That is a held one, or after `space` also an owed one.
    pub held: Option<LogPos>,
    /// Whether those records keep their segments, because a copy would free too little.
    pub is_blocking: bool,
    /// Whether the topic has a retention of its own.
    pub has_retention: bool,
    /// Whether that retention asks for more than `fileReservedTime`.
    pub is_history: bool,
    /// The topic's `reserve.bytes`, and whether it exceeds them.
    pub size_limit: Option<u64>,
    pub is_oversized: bool,
    pub previous: Option<Previous>,
    /// Whether the run deletes records that are in their recovery period.
    pub loses_recoverable: bool,
    /// The topic's bytes in the segments that the run deletes, and in later ones.
    pub due: u64,
    pub later: u64,
}

/// A retention that is in its recovery period.
#[derive(Clone, Copy, Debug)]
pub(super) struct Previous {
    /// The records below this position are beyond its age limit.
    pub expired: LogPos,
    pub size_limit: Option<u64>,
    pub is_history: bool,
    /// Whether its limits apply to owed records too.
    pub is_owed_expiring: bool,
}

/// A class of records. If space is short, the classes yield in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    /// The records of topics without history, beyond the size of a quiet topic.
    Busy,
    /// The records that only a shortened retention protects.
    Recoverable,
    History,
    /// The rest of the topics without history.
    Quiet,
}

impl Share {
    /// Returns the share of a topic that keeps nothing.
    pub(super) fn unclaimed() -> Self {
        Self { floor: NOTHING, ..Self::default() }
    }

    /// Returns the position below which the surviving records are of `class`, if any can be. Held ones are in no class.
    pub(super) fn end_of(&self, class: Class) -> Option<LogPos> {
        let was_history = self.previous.is_some_and(|previous| previous.is_history);
        match class {
            Class::Busy | Class::Quiet => (!self.is_history && !was_history).then_some(NOTHING),
            Class::Recoverable if self.is_history => self.previous.map(|_| self.expired),
            Class::Recoverable => was_history.then_some(NOTHING),
            Class::History => self.is_history.then_some(NOTHING),
        }
    }

    /// Returns whether the topic may keep a record below `limit`, before the space is divided.
    pub(super) fn has_claim(&self, limit: LogPos) -> bool {
        let claims = [Some(self.floor), self.held, self.owed, self.previous.map(|it| it.expired)];
        claims.into_iter().flatten().any(|at| at < limit)
    }

    /// Returns whether the topic gives up records that its own, longer retention still covers.
    pub(super) fn loses_history(&self) -> bool {
        self.is_history && self.floor > self.expired
    }
}

/// Returns the highest size to which the larger ones among `sizes` must shrink to free `bytes`.
pub(super) fn level(sizes: &[u64], bytes: u64) -> u64 {
    let mut low = 0;
    let mut high = sizes.iter().copied().max().unwrap_or(0);
    while low < high {
        let middle = high - (high - low) / 2;
        let freed: u64 = sizes.iter().map(|size| size.saturating_sub(middle)).sum();
        (low, high) = if freed >= bytes { (middle, high) } else { (low, middle - 1) };
    }
    low
}

#[cfg(test)]
mod tests {
    use super::level;

    #[test]
    fn the_largest_topics_shrink_first() {
        let levels = [0, 30, 60, 155, 500].map(|bytes| level(&[10, 100, 60], bytes));
        assert_eq!(levels, [100, 70, 50, 5, 0]);
    }
}
