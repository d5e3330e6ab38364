//! Decides which records of each topic survive a retention run.
//!
//! A topic keeps what its retention or a hold claims. Once any topic has a retention, the others claim their records for
//! `fileReservedTime`. If space is short, `space` decides which of these claims yield.

use skylark_core::config::WhenLogFull;
use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::TIMER_TOPIC;
use skylark_core::record::delay::SCHEDULE_TOPIC;
use skylark_core::retention::Reason;
use skylark_core::topic_attributes::Retention;
use skylark_core::wire::names::is_system_group;
use skylark_store::Store;
use skylark_store::kept::{Part, queue_name};

use super::Run;
use super::scan::{Budget, Pause};
use super::shares::{NOTHING, Previous, Share};
use super::space::{History, Space};
use crate::Broker;
use crate::consume::source::Source;
use crate::tables::topics::DLQ;
use crate::topics::retention::Retentions;

/// A queue whose oldest claimed record the plan has yet to find.
#[derive(Debug)]
pub(super) struct Probe {
    topic: String,
    source: Source,
    /// The held offsets, or `None` to find the first unexpired message.
    held: Option<(QueueOffset, QueueOffset)>,
}

impl Run {
    /// Returns the share that keeps the most of a topic or of a held lite topic.
    pub(super) fn share(&self, topic: &str) -> Option<&Share> {
        let parent = topic.split_once('/').and_then(|(parent, _)| self.shares.get(parent));
        self.shares.get(topic).into_iter().chain(parent).min_by_key(|share| share.floor)
    }
}

impl<S: Store> Broker<S> {
    /// Lists the topics that may keep records, and returns the queues to read for them.
    pub(super) fn list_shares(&self, run: &mut Run) -> Vec<Probe> {
        let (topics, kept, is_deleting) = (&self.committed_tables().topics, self.log.kept(), run.limit > run.old_start);
        let mut probes = Vec::new();
        if kept.is_empty() && !(is_deleting && self.can_lose(run) && self.replicas_can_keep()) {
            return probes;
        }
        let unclaimed = Share { floor: NOTHING, ..Share::default() };
        for part in kept.parts() {
            if !run.shares.contains_key(&part.topic) {
                // If nothing expires, an erasure has made parts of messages that stay until space is short.
                let stays = !self.config.retention.expires
                    && topics.get(&part.topic).is_some()
                    && !self.active_holds().any(|hold| self.is_held_by(hold, &part.topic));
                run.shares.insert(part.topic.clone(), if stays { Share::default() } else { unclaimed.clone() });
            }
        }
        let by_age = match run.plan.disk_reason {
            _ if !self.config.retention.expires => LogPos(0),
            Reason::Disk => run.plan.for_age.max(run.plan.for_disk),
            _ => run.plan.for_age,
        };
        let has_retentions = topics.has_retentions() || self.tables.topics.has_retentions();
        for topic in topics.after(None).take_while(|_| has_retentions) {
            let (name, policy) = (&topic.config.name, topic.policy);
            if self.is_system_topic(name) || !is_deleting && !run.shares.contains_key(name) {
                continue;
            }
            let expired_by = |retention: Retention| {
                let age = retention.max_age_ms(self.default_retention_ms());
                let old = kept
                    .parts_of(name)
                    .take_while(|part| part.newest.0.max(policy.arrived_at) < self.now.wall.0.saturating_sub(age));
                let expired = old.last().map_or(LogPos(0), |part| part.id.to);
                if by_age > run.old_start && age <= self.default_retention_ms() { expired.max(by_age) } else { expired }
            };
            let Retentions { current, previous } = self.retentions_of(name);
            let mut expired = expired_by(current);
            if planted(Bug::ConsumedHistoryDeleted) && current.ms.is_some() && current != Retention::FOREVER {
                expired = expired.max(self.consumed_parts_end(name));
            }
            // Moved lite messages keep their store times, so a search by time in their parent could skip newer ones.
            let can_search = is_deleting
                && policy.reserve_ms.is_some()
                && !(self.tables.topics.has_drain_topic() && self.log.light_count(Some(name)) > 0)
                && self.tables.topics.get(name).is_some_and(|live| live.policy == policy);
            let ids = 0..if can_search { self.log.queues().queue_count(topic.key) } else { 0 };
            probes.extend(ids.map(|id| Probe {
                topic: name.clone(),
                source: Source::Queue(topic.key, id),
                held: None,
            }));
            let floor = if can_search { NOTHING } else { expired };
            run.shares.insert(
                name.clone(),
                Share {
                    floor,
                    expired,
                    has_retention: current.is_set(),
                    is_history: self.is_history(current),
                    size_limit: current.bytes,
                    previous: previous.map(|previous| Previous {
                        expired: expired_by(previous),
                        size_limit: previous.bytes,
                        is_history: self.is_history(previous),
                    }),
                    ..Share::default()
                },
            );
        }
        for hold in self.active_holds() {
            for topic in self.held_topics(hold).into_iter().filter(|topic| !self.is_system_topic(topic)) {
                run.shares.entry(topic.into()).or_insert_with(|| unclaimed.clone());
                for (source, end) in self.held_queues(topic) {
                    let held = Some((self.uncommitted_from(&hold.group, &source), end));
                    probes.push(Probe { topic: topic.into(), source, held });
                }
            }
        }
        if self.config.in_browser {
            self.hold_dead_letters(run, &mut probes);
        }
        probes
    }

    /// Holds the unread dead letters of a store over its quota, and later their parts until those expire. Unread messages
    /// do not yield to a quota, so one dead letter would otherwise keep all later segments.
    fn hold_dead_letters(&self, run: &mut Run, probes: &mut Vec<Probe>) {
        let (kept, is_over_quota) = (self.log.kept(), self.log.store().is_over_quota());
        let cutoff = self.now.wall.0.saturating_sub(self.default_retention_ms());
        for topic in self.tables.topics.iter().map(|topic| &*topic.name).filter(|name| name.starts_with(DLQ)) {
            let oldest = kept.parts_of(topic).find(|part| part.newest.0 >= cutoff).map(|part| part.id.from);
            let Some(start) = is_over_quota.then_some(LogPos(0)).or(oldest) else { continue };
            run.shares.entry(topic.into()).or_insert(Share { floor: NOTHING, ..Share::default() });
            for (source, end) in self.held_queues(topic) {
                let groups = self.tables.offsets.groups_of_topic(topic).filter(|group| !is_system_group(group));
                let unread = groups.map(|group| self.claimed_from(group, &source)).min();
                let unread = unread.unwrap_or_else(|| self.claimed_from("", &source));
                let from = unread.max(kept.offset_before(&queue_name(topic, source.queue_id()), start));
                probes.push(Probe { topic: topic.into(), source, held: Some((from, end)) });
            }
        }
    }

    /// Returns the end of a topic's parts if every group has committed them.
    fn consumed_parts_end(&self, topic: &str) -> LogPos {
        let (kept, start) = (self.log.kept(), self.log.start());
        let is_consumed = self.tables.offsets.groups_of_topic(topic).all(|group| {
            self.held_queues(topic).iter().all(|(source, _)| {
                self.committed_in(group, source) >= kept.offset_before(&queue_name(topic, source.queue_id()), start)
            })
        });
        if is_consumed { start } else { LogPos(0) }
    }

    /// Runs one step of the plan. Returns `Ok` when every share has its floor.
    pub(super) fn continue_plan(&mut self, run: &mut Run, probes: &mut Vec<Probe>) -> Result<(), Pause> {
        if self.log.is_writing_parts() {
            return Err(Pause::For(10));
        }
        let mut budget = Budget::new();
        while let Some(Probe { topic, source, held }) = probes.last() {
            budget.spend(1)?;
            let from = match (held, source) {
                (Some((from, _)), _) => *from,
                (None, Source::Queue(topic, id)) => match self.served_bounds(*topic, *id)? {
                    bounds if bounds.min < bounds.max && bounds == self.log.queues().bounds(*topic, *id) => {
                        run.shares.entry(self.log.queues().topic_name(*topic).into()).or_default().floor = LogPos(0);
                        bounds.max
                    }
                    bounds => bounds.min,
                },
                (None, Source::Light(_)) => 0,
            };
            let (mut offset, mut unit) = self.first_retained_from(source, from)?;
            while unit.is_some_and(|unit| unit.size == 0) {
                (offset, unit) = self.first_retained_from(source, offset + 1)?;
            }
            match (run.shares.get_mut(topic).zip(unit), held) {
                (Some((share, unit)), Some((_, end))) => {
                    share.held = Some(unit.at.min(share.held.unwrap_or(NOTHING)));
                    // Lite topics have no count of their bytes.
                    if let Source::Light(name) = source {
                        let count = end.saturating_sub(offset.max(self.log.kept().offset_before(name, run.old_start)));
                        share.due = share.due.max(count * u64::from(unit.size));
                    }
                }
                (Some((share, unit)), None) => share.floor = share.floor.min(unit.at),
                (None, _) => {}
            }
            probes.pop();
        }
        let has_claims = run.shares.values().any(|share| share.has_claim(run.limit));
        if !has_claims && self.log.kept().is_empty() {
            run.shares.clear();
            return Ok(());
        }
        if self.log.is_counting_sizes() && run.plan.target() > run.old_start {
            return Err(Pause::For(10));
        }
        self.check_copy_space();
        // A segment is deleted only after its copy, so a run copies at most about one segment.
        let ((mut shares, mut history), segment) = (self.divide_space(run), self.log.segment_size());
        let copied: u64 =
            shares.values().filter(|share| share.floor < run.limit && !share.is_blocking).map(|share| share.due).sum();
        if run.plan.for_headroom > run.old_start && (copied > segment / 2 || self.retention.missing_bytes > 0) {
            // Only a send that waits can make history yield, and a copy of it would free too little.
            (run.plan.for_headroom, run.limit) = (LogPos(0), run.old_start);
            (shares, history) = self.divide_space(run);
        } else if run.limit > run.old_start.plus(segment) && (copied > segment || self.retention.missing_bytes > 0) {
            (run.limit, run.is_partial) = (run.old_start.plus(segment), true);
            (shares, history) = self.divide_space(run);
        }
        if history == History::Yields {
            self.log.delay_sends();
        }
        (run.shares, run.history) = (shares, history);
        run.has_drops = self.dropped_parts(run).count() > 0;
        Ok(())
    }

    /// Returns the parts that do not survive a run.
    pub(super) fn dropped_parts<'a>(&'a self, run: &'a Run) -> impl Iterator<Item = &'a Part> {
        self.log.kept().parts().filter(|part| {
            let parent = part.topic.split('/').next().unwrap_or_default();
            // The run that wrote a later part has not completed.
            part.id.from >= self.log.released()
                || run.shares.get(&part.topic).is_some_and(|share| part.id.to <= share.floor)
                || self.committed_tables().deleted.was_deleted_after(parent, part.id.from)
        })
    }

    /// Returns the shares of a run with their final floors.
    fn divide_space(&self, run: &Run) -> (OrdMap<String, Share>, History) {
        let (newest, over_cap) = self.log.cap_shortage();
        let space = Space {
            plan: &run.plan,
            old_start: run.old_start,
            limit: run.limit,
            droppable: run.droppable,
            log: self.log.start()..self.log.end(),
            segment: self.log.segment_size(),
            kept: self.log.kept(),
            released: self.log.released(),
            topic_bytes: &|name, range| Some(self.log.topic_bytes_in(self.log.queues().topic_key(name)?, range)),
            newest,
            over_cap: if run.plan.for_cap > run.old_start { over_cap } else { 0 },
            pending_bytes: self.pending_bytes(TIMER_TOPIC) + self.pending_bytes(SCHEDULE_TOPIC),
            is_slave: self.is_slave() && !self.is_raft_node(),
            keeps_history: self.config.when_log_full == WhenLogFull::KeepHistory,
            has_retentions: self.tables.topics.has_retentions(),
            max_log_bytes: self.config.max_log_bytes,
            clean_forcibly: self.config.retention.clean_forcibly,
            missing_bytes: self.retention.missing_bytes,
        };
        space.divide(run.shares.clone())
    }
}
