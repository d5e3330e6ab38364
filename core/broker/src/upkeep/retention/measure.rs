//! Measures each topic's backlog, and gives it the limit that `limits::backlogs` applies.

use skylark_core::config::WhenLogFull;
use skylark_core::ordered::OrdMap;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::record::delay::SCHEDULE_TOPIC;
use skylark_core::record::{Record, TIMER_TOPIC};
use skylark_core::time::Unix;
use skylark_store::Store;

use super::Run;
use super::owed::{OwedMessage, claim_of};
use super::shares::NOTHING;
use crate::Broker;
use crate::limits::backlogs::FREE_SPACE_FACTOR;
use crate::limits::state::{Claim, TopicBacklog};
use crate::state::history::events::EventKind;
use crate::state::log::PlannedDeletion;
use crate::state::source::Source;
use crate::state::tables::topics::{DLQ, RETRY, Topic};

/// Interval between measurements while no backlog is listed, in ms.
const INTERVAL_MS: u64 = 60_000;
/// The age from which a backlog is listed, in ms. A daily job stays below it.
const OLD_MS: i64 = 48 * 3_600_000;
/// The same for a topic that has never had a reader, whose name may be mistyped.
const NEVER_READ_MS: i64 = 3_600_000;
/// Owed messages are listed once they take the capacity divided by this number.
const LARGE_DIVISOR: u64 = 4;
/// A `maxLogBytes` of fewer segments leaves other topics no space beside a backlog, so one topic may fill it.
const MIN_SHARED_SEGMENTS: u64 = 5;
/// Sends cause a measurement at most once while the log grows by the capacity divided by this number.
const PRECISION: u64 = 64;
pub(super) const MIN_GROWTH_BYTES: u64 = 64 << 10;

impl<S: Store> Broker<S> {
    /// Measures a new master's backlogs as soon as one may be large. The first scheduled retention run is a minute away, and
    /// sends could fill the store meanwhile.
    pub(super) fn start_first_measurement(&mut self) {
        let Some(capacity) = self.backlog_capacities().into_iter().flatten().min() else { return };
        let is_large = self.log.size() + self.log.kept().disk_bytes() > capacity / LARGE_DIVISOR;
        if self.is_slave() || self.retention.run.is_some() || is_large && self.log.is_counting_sizes() {
            return;
        }
        let backlogs = &mut self.limits.backlogs;
        backlogs.is_started = true;
        backlogs.valid_until = backlogs.valid_until.min(self.log.end().plus(capacity / LARGE_DIVISOR));
        if is_large {
            let run = self.new_run(PlannedDeletion::NONE);
            self.replace_run(Some(Run { is_measuring: true, is_dry: true, ..run }.into()));
        }
    }

    pub(super) fn is_measurement_due(&self) -> bool {
        let backlogs = &self.limits.backlogs;
        !backlogs.listed.is_empty() || backlogs.measured_at.is_none_or(|at| self.now.mono.ms_since(at) >= INTERVAL_MS)
    }

    /// Replaces the listed backlogs. The sizes of the topics must be counted.
    pub(super) fn measure_backlogs(&mut self, run: &Run) {
        let [in_log, on_disk] = self.backlog_capacities();
        let capacity = in_log.into_iter().chain(on_disk).min();
        let is_capped = in_log.is_some() && capacity == in_log;
        let is_shared = self.config.when_log_full != WhenLogFull::DropOldest
            && !(is_capped && self.config.max_log_bytes < MIN_SHARED_SEGMENTS * self.log.segment_size());
        let can_stop =
            |claim: &Claim| is_shared && !(self.can_evict(claim) && (is_capped || self.config.retention.evicts_owed()));
        let all = self.tables.topics.after(None).filter_map(|topic| self.backlog_of(run, topic));
        let all: Vec<_> = all.map(|backlog| (can_stop(&backlog.claim), backlog)).collect();
        let pending = self.pending_bytes(TIMER_TOPIC) + self.pending_bytes(SCHEDULE_TOPIC);
        let total = pending + all.iter().filter(|(can_stop, _)| *can_stop).map(|(_, it)| it.bytes).sum::<u64>();
        // The log can grow by this much before a further topic reaches its limit.
        let mut growth = capacity.map(|capacity| capacity.saturating_sub(total) / 2);
        let mut listed = OrdMap::new();
        for (can_stop, mut backlog) in all {
            let topic = backlog.claim.topic.clone();
            // A consumer commits a failed message only after it has stored the retry or the dead letter.
            if can_stop && !topic.starts_with(RETRY) && !topic.starts_with(DLQ) {
                let others = total - backlog.bytes;
                let share = |space: u64| space.saturating_sub(others) / (FREE_SPACE_FACTOR + 1) * FREE_SPACE_FACTOR;
                backlog.limit = capacity.map(|capacity| share(capacity).max(capacity / PRECISION).max(1));
                let remaining = backlog.limit.filter(|_| !backlog.is_full()).map(|limit| limit - backlog.bytes);
                growth = growth.into_iter().chain(remaining).min();
            }
            let retention = &self.config.retention;
            let has_retention = self.tables.topics.get(&topic).is_some_and(|it| it.policy.has_retention());
            if !has_retention && !retention.expires_owed() {
                backlog.since = run.owed.oldest.get(&topic).and_then(|oldest| self.stored_at_if_cached(oldest));
            }
            let is_large = can_stop
                && !backlog.claim.is_history
                && capacity.is_some_and(|capacity| backlog.bytes > capacity / LARGE_DIVISOR);
            if is_large || backlog.is_nearly_full() || self.is_old(&backlog) {
                listed.insert(topic, backlog);
            }
        }
        let backlogs = &mut self.limits.backlogs;
        if backlogs.is_reported && !listed.values().any(TopicBacklog::is_nearly_full) {
            backlogs.is_reported = false;
            self.history.events.push(self.now.wall, EventKind::LogAvailable, "", "");
            self.out.push_back(Output::Event(ServerEvent::LogRecovered));
        }
        let growth = growth.zip(capacity).filter(|_| is_shared);
        let growth = growth.map(|(growth, capacity)| growth.max(capacity / PRECISION).max(MIN_GROWTH_BYTES));
        backlogs.valid_until = growth.map_or(NOTHING, |growth| self.log.end().plus(growth));
        backlogs.listed = listed;
        backlogs.capacity = capacity;
        backlogs.measured_at = Some(self.now.mono);
    }

    /// Returns the size of a topic's history or, if it has none, of its messages from the oldest owed one on.
    fn backlog_of(&self, run: &Run, topic: &Topic) -> Option<TopicBacklog> {
        let name = &*topic.config.name;
        let size_limit = topic.policy.reserve_bytes.unwrap_or(u64::MAX);
        let oldest = run.owed.oldest.get(name);
        let owed = oldest.map_or(0, |OwedMessage { at, claim, .. }| {
            let kept = self.log.kept().bytes_in(name, *at..self.log.released());
            let bytes = kept + self.log.topic_bytes_in(topic.key, *at..NOTHING);
            if claim.is_hold { bytes } else { bytes.min(size_limit) }
        });
        let is_history = self.is_history(topic.policy.retention()) && !self.is_system_topic(name);
        let history = is_history.then(|| self.log.stored_bytes(topic.key)).flatten().unwrap_or(0).min(size_limit);
        let oldest = oldest.filter(|oldest| !is_history || oldest.claim.is_hold && owed > history);
        let claim = match oldest {
            Some(oldest) => oldest.claim.clone(),
            None if is_history => Claim { is_history, ..claim_of("", name, false) },
            None => return None,
        };
        let is_lite = oldest.is_some_and(|oldest| matches!(oldest.queue, Some((Source::Light(_), _))));
        Some(TopicBacklog { claim, is_lite, bytes: owed.max(history), limit: None, since: None })
    }

    /// Returns a message's store time. A later measurement finds the time of a message that must be loaded first.
    fn stored_at_if_cached(&mut self, message: &OwedMessage) -> Option<Unix> {
        match self.log.record_at(message.at) {
            Ok(slice) => Some(Record::parse(slice?.as_ref()).ok()?.0.stored_at),
            Err(missing) => {
                self.load_ahead(missing);
                self.limits.backlogs.listed.get(&message.claim.topic)?.since
            }
        }
    }

    fn is_old(&self, TopicBacklog { claim, since, .. }: &TopicBacklog) -> bool {
        let is_never_read =
            claim.group.is_empty() && self.is_user_topic(&claim.topic) && !self.has_lite_topics(&claim.topic);
        since.is_some_and(|since| self.now.wall - since >= if is_never_read { NEVER_READ_MS } else { OLD_MS })
    }
}
