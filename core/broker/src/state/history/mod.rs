//! The retained samples, and the counts of the interval in progress.
//!
//! The samples take at most 1.5 MB: 720 samples, each with 50 topics of 8 bytes and 50 consumer groups of 32 bytes. A
//! group's name is shared by all samples, and is freed an hour after the group was deleted.

pub mod events;
pub mod progress;

use alloc::collections::VecDeque;

use crate::state::history::events::{EventKind, Events};
use crate::state::history::progress::{GroupSample, Progress};
use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdSet;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now, Unix};
use skylark_store::consume_queue::TopicKey;

/// Length of a sample's interval, in ms.
pub const INTERVAL_MS: i64 = 5000;
/// Number of retained samples, which cover one hour.
pub const MAX_SAMPLES: i64 = 720;
/// Maximum number of topics, and of consumer groups, in one sample.
pub const MAX_LISTED: usize = 50;
/// Longest time without an input that still gets samples, in ms. An idle broker wakes every 10 s, and a browser may slow
/// a tab's timers to one per minute. After a longer gap, the process was suspended or the clock has jumped.
const MAX_GAP_MS: i64 = 90_000;
/// Maximum replication delay of a message that counts as current traffic, in ms.
const MAX_DELAY_MS: u64 = 3000;
/// Time without news from its master or leader after which a replica is considered to catch up, in ms.
const MAX_SYNC_GAP_MS: u64 = 8000;

/// The traffic in one interval, and the lag at its end.
#[derive(Debug)]
pub struct Sample {
    /// The end of the interval.
    pub at: Unix,
    /// Number of messages that became readable in user topics.
    pub added: u64,
    /// Number of messages that this broker delivered to consumers.
    pub delivered: u64,
    /// Total lag of all user groups.
    pub lag: u64,
    /// The busiest topics, each with the number of added messages.
    pub topics: Box<[(TopicKey, u32)]>,
    pub groups: Box<[GroupSample]>,
    /// Whether [`MAX_LISTED`] excluded a topic or a group.
    pub is_truncated: bool,
}

/// Collects the [`MAX_LISTED`] items with the highest weights. Among equal weights, the first offered wins.
#[derive(Debug)]
pub struct TopList<T> {
    items: Vec<(u64, T)>,
    pub is_truncated: bool,
}

impl<T> Default for TopList<T> {
    fn default() -> Self {
        Self { items: Vec::new(), is_truncated: false }
    }
}

impl<T> TopList<T> {
    pub fn offer(&mut self, weight: u64, item: impl FnOnce() -> T) {
        let at = self.items.partition_point(|(other, _)| *other >= weight);
        self.is_truncated |= self.items.len() == MAX_LISTED;
        if at < MAX_LISTED {
            self.items.truncate(MAX_LISTED - 1);
            self.items.insert(at, (weight, item()));
        }
    }

    /// Returns the items by descending weight.
    pub fn into_items(self) -> Box<[T]> {
        self.items.into_iter().map(|(_, item)| item).collect()
    }
}

/// A broker's samples and events.
#[derive(Debug)]
pub struct History {
    /// Oldest first.
    pub samples: VecDeque<Sample>,
    pub events: Events,
    pub progress: Progress,
    /// The connected groups that have offsets in a topic that they do not subscribe to. Such a topic counts toward the lag
    /// again when the group's last member leaves.
    pub partly_subscribed: OrdSet<String>,
    /// Number of messages added to user topics from the start to the end of the last interval.
    pub total_added: u64,
    /// The log position from which the records are this broker's own, as long as it is a master.
    pub own_from: LogPos,
    /// Whether a message that was stored long ago became readable in this interval.
    pub saw_old_message: bool,
    /// The Raft term of the latest [`EventKind::Leader`] event.
    #[cfg(feature = "raft")]
    pub leader_term: Option<u64>,
    started_at: Unix,
    /// The end of the interval in progress.
    interval_end: Unix,
    /// The number of messages added in this interval, indexed by `TopicKey`. `None` if the topic has not changed.
    added: Vec<Option<u32>>,
    /// The topics that have a count in `added`.
    changed_topics: Vec<TopicKey>,
    /// Number of messages delivered from the start to the end of the last interval.
    total_delivered: u64,
    /// The age in ms of the latest replicated message when it became readable.
    last_age: Option<i64>,
    /// The value of `last_age` at the end of the previous interval. It includes the difference between the two clocks.
    usual_age: Option<i64>,
    /// When this replica last had the current state of its master or leader.
    synced_at: Option<Instant>,
}

impl History {
    /// Starts the history of a broker whose log ends at `log_end`.
    pub fn new(now: Now, log_end: LogPos) -> Self {
        let mut history = Self {
            samples: VecDeque::new(),
            events: Events::default(),
            progress: Progress::default(),
            partly_subscribed: OrdSet::default(),
            total_added: 0,
            own_from: log_end,
            saw_old_message: false,
            #[cfg(feature = "raft")]
            leader_term: None,
            started_at: now.wall,
            interval_end: interval_end_after(now.wall),
            added: Vec::new(),
            changed_topics: Vec::new(),
            total_delivered: 0,
            last_age: None,
            usual_age: None,
            synced_at: (log_end == LogPos(0)).then_some(now.mono),
        };
        history.events.push(now.wall, EventKind::Started, "", "");
        history
    }

    /// Returns whether the interval in progress has ended, or the clock was set back by more than an interval.
    #[inline]
    pub fn is_due(&self, now: Unix) -> bool {
        !(1..=2 * INTERVAL_MS).contains(&(self.interval_end - now))
    }

    /// Starts the next interval and returns the end of the one in progress, if that has ended.
    pub fn next_interval_end(&mut self, now: Unix) -> Option<Unix> {
        let ended = self.interval_end;
        if ended > now {
            if self.is_due(now) {
                // The clock was set back. Drop the samples that are now in the future.
                self.samples.retain(|sample| sample.at <= now);
                self.events.clamp_times(now);
                self.interval_end = interval_end_after(now);
            }
            return None;
        }
        self.interval_end = if now - ended > MAX_GAP_MS { interval_end_after(now) } else { ended + INTERVAL_MS };
        // The end of an interval cannot advance once the clock is at its maximum.
        (self.interval_end > ended).then_some(ended)
    }

    /// Counts a message that has become readable. `replicated_at` is its store time if another broker stored it.
    #[inline]
    pub fn record_message(&mut self, topic: TopicKey, now: Unix, replicated_at: Option<Unix>) {
        let is_current = replicated_at.is_none_or(|stored| self.is_current(now, stored));
        let at = topic.0 as usize;
        if self.added.len() <= at {
            self.added.resize(at + 1, None);
        }
        let count = self.added[at].get_or_insert_with(|| {
            self.changed_topics.push(topic);
            0
        });
        *count = count.saturating_add(is_current.into());
    }

    /// Returns whether a replicated message is current traffic, as opposed to a backlog that this replica catches up
    /// on. Messages of a constant age are current too, so that a difference between the clocks hides only one interval.
    fn is_current(&mut self, now: Unix, stored: Unix) -> bool {
        let age = now - stored;
        self.last_age = Some(age);
        let is_current = age.unsigned_abs() <= MAX_DELAY_MS && stored >= self.started_at
            || self.usual_age.is_some_and(|usual| age.abs_diff(usual) <= MAX_DELAY_MS);
        if !is_current {
            self.saw_old_message = true;
            self.progress.ignore_all(1);
        }
        is_current
    }

    /// Records that this replica is in contact with its master or leader. After a gap, the consumer offsets are about to
    /// jump, which is not consumption.
    pub fn record_sync(&mut self, now: Instant) {
        if self.has_sync_gap(now) {
            self.progress.ignore_all(2);
        }
        self.synced_at = Some(now);
    }

    fn has_sync_gap(&self, now: Instant) -> bool {
        self.synced_at.is_none_or(|at| now.ms_since(at) > MAX_SYNC_GAP_MS)
    }

    /// Returns whether this replica may be applying changes that its master or leader made long ago.
    pub fn is_catching_up(&self, now: Instant) -> bool {
        self.has_sync_gap(now) || self.progress.is_ignoring_all()
    }

    /// Returns the topics that have changed in this interval, each with its number of added messages.
    pub fn added(&self) -> impl Iterator<Item = (TopicKey, u32)> {
        self.changed_topics.iter().map(|key| (*key, self.added[key.0 as usize].unwrap_or(0)))
    }

    /// Like [`Self::added`], but also clears the counts.
    pub fn take_added(&mut self) -> Vec<(TopicKey, u32)> {
        let added = self.added().collect();
        self.changed_topics.drain(..).for_each(|key| self.added[key.0 as usize] = None);
        added
    }

    /// Returns the number of messages delivered in this interval, given the `total` since the start.
    pub fn take_delivered(&mut self, total: u64) -> u64 {
        total - core::mem::replace(&mut self.total_delivered, total)
    }

    /// Finishes an interval. Retains its sample if `is_valid` is set, and drops the samples that are an hour older.
    pub fn push(&mut self, sample: Sample, is_valid: bool) {
        self.total_added += sample.added;
        self.usual_age = self.last_age;
        self.saw_old_message = false;
        while self.samples.pop_front_if(|old| sample.at - old.at >= MAX_SAMPLES * INTERVAL_MS).is_some() {}
        if is_valid {
            self.samples.push_back(sample);
        }
    }
}

/// Returns the first multiple of the interval after `now`.
fn interval_end_after(now: Unix) -> Unix {
    now + (INTERVAL_MS - now.0.rem_euclid(INTERVAL_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replicates one message of each age, ends the interval, and returns the number of messages that counted.
    fn count(history: &mut History, ages: &[i64]) -> u32 {
        let now = history.interval_end;
        for age in ages {
            history.record_message(TopicKey(0), now, Some(now + -age));
        }
        let at = history.next_interval_end(now).expect("the interval has ended");
        let (topics, groups) = Default::default();
        history.push(Sample { at, added: 0, delivered: 0, lag: 0, topics, groups, is_truncated: false }, true);
        history.take_added()[0].1
    }

    #[test]
    fn restarted_replica_does_not_count_messages_from_before_its_start() {
        let mut history = History::new(Now { mono: Instant(0), wall: Unix(104_000) }, LogPos(9));
        assert_eq!(count(&mut history, &[90_000, 2000, 10]), 1);
        assert_eq!(count(&mut history, &[2000, 10]), 2);
    }

    #[test]
    fn clock_difference_hides_only_the_first_interval() {
        for skew in [60_000, -60_000] {
            let mut history = History::new(Now { mono: Instant(0), wall: Unix(100_000) }, LogPos(0));
            assert_eq!(count(&mut history, &[skew, skew + 10]), 0);
            assert_eq!(count(&mut history, &[skew + 30_000, skew + 20, skew]), 2);
        }
    }
}
