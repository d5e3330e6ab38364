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
    /// The position of the oldest held record.
    pub held: Option<LogPos>,
    /// Whether the hold keeps its segments, because a copy would free too little.
    pub is_blocking: bool,
    /// Whether the topic has a retention of its own.
    pub has_retention: bool,
    /// Whether that retention asks for more than `fileReservedTime`.
    pub is_history: bool,
    /// Whether the topic exceeds its `reserve.bytes`.
    pub is_oversized: bool,
    /// The topic's bytes in the segments that the run deletes, and in later ones.
    pub due: u64,
    pub later: u64,
}

impl Share {
    /// Returns whether the topic gives up records that its own, longer retention still covers.
    pub(super) fn loses_history(&self) -> bool {
        self.is_history && self.floor > self.expired
    }
}

/// Returns the highest size to which the larger ones among `sizes` must shrink to free `bytes`.
pub(super) fn level(sizes: &[u64], bytes: u64) -> u64 {
    let (mut low, mut high) = (0, sizes.iter().copied().max().unwrap_or(0));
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
