//! Decides which records of each topic survive a retention run.
//!
//! A topic keeps what it owes, and what its retention claims. Once any topic has a retention, the others claim their records for
//! `fileReservedTime`. If space is short, `space` decides which of these claims yield.

use skylark_core::config::WhenLogFull;
use skylark_core::ids::LogPos;
use skylark_core::ordered::OrdMap;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::TIMER_TOPIC;
use skylark_core::record::delay::SCHEDULE_TOPIC;
use skylark_core::retention::Reason;
use skylark_core::topic_attributes::Retention;
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;
use skylark_store::kept::{Part, queue_name};

use super::Run;
use super::context::RetentionContext;
use super::measure::MIN_GROWTH_BYTES;
use super::owed::claim_of;
use super::scan::{Budget, Pause};
use super::shares::{NOTHING, Previous, Share};
use super::space::{HistoryEffect, Space};
use crate::Broker;
use crate::messaging::topics::retention::Retentions;
use crate::state::source::Source;

impl Run {
    /// Returns the share that keeps the most of a topic or of a held lite topic.
    pub(super) fn share(&self, topic: &str) -> Option<&Share> {
        let parent = topic.split_once('/').and_then(|(parent, _)| self.shares.get(parent));
        self.shares.get(topic).into_iter().chain(parent).min_by_key(|share| share.floor)
    }
}

impl<S: Store> Broker<S> {
    /// Returns the start of the first segment that a run does not delete for its age.
    pub(super) fn expired_start(&self, run: &Run) -> LogPos {
        match run.plan.disk_reason {
            _ if !self.config.retention.expires => LogPos(0),
            Reason::Disk => run.plan.for_age.max(run.plan.for_disk),
            _ => run.plan.for_age,
        }
    }

    /// Returns the position below which a topic's records are older than a retention. The segments below `by_age` are
    /// older than `fileReservedTime`.
    fn expired_by(&self, retention: Retention, topic: &str, arrived_at: i64, by_age: LogPos) -> LogPos {
        let age = retention.max_age_ms(self.default_retention_ms());
        let is_old = |part: &&Part| part.newest.0.max(arrived_at) < self.now.wall.0.saturating_sub(age);
        let expired = self.log.kept().parts_of(topic).take_while(is_old).last().map_or(LogPos(0), |part| part.id.to);
        if by_age > self.log.start() && age <= self.default_retention_ms() { expired.max(by_age) } else { expired }
    }

    /// Returns the end of a topic's parts if every group has committed them.
    fn consumed_parts_end(&self, topic: &str) -> LogPos {
        let kept = self.log.kept();
        let start = self.log.start();
        let is_consumed = self.tables.offsets.groups_of_topic(topic).all(|group| {
            self.held_queues(topic).iter().all(|(source, _)| {
                self.committed_in(group, source) >= kept.offset_before(&queue_name(topic, source.queue_id()), start)
            })
        });
        if is_consumed { start } else { LogPos(0) }
    }

    /// Runs one step of the plan. Returns `Ok` when every share has its floor.
    pub(super) fn continue_plan(&mut self, run: &mut Run, probes: &mut Vec<(TopicKey, u32)>) -> Result<(), Pause> {
        if self.log.is_writing_parts() {
            return Err(Pause::For(10));
        }
        let mut budget = Budget::new();
        while let Some(&(topic, id)) = probes.last() {
            budget.spend(1)?;
            let bounds = self.served_bounds(topic, id)?;
            let floor = if bounds.min < bounds.max && bounds == self.log.queues().bounds(topic, id) {
                LogPos(0)
            } else {
                self.first_intact_from(&Source::Queue(topic, id), bounds.min)?.map_or(NOTHING, |(_, unit)| unit.at)
            };
            if let Some(share) = run.shares.get_mut(self.log.queues().topic_name(topic)) {
                share.floor = share.floor.min(floor);
            }
            probes.pop();
        }
        if run.is_measuring {
            self.retention_context(run).find_owed(&mut budget)?;
        }
        let has_claims = run.shares.values().any(|share| share.has_claim(run.limit)) || !self.log.kept().is_empty();
        let needs_sizes = has_claims || !run.owed.oldest.is_empty() || self.tables.topics.has_retentions();
        let is_counting = needs_sizes && self.log.is_counting_sizes();
        if has_claims && is_counting && run.plan.target() > run.old_start {
            return Err(Pause::For(10));
        }
        if run.is_measuring && !is_counting {
            self.measure_backlogs(run);
        } else if run.is_measuring {
            self.limits.backlogs.valid_until = self.log.end().plus(MIN_GROWTH_BYTES);
        }
        if !has_claims || run.is_dry {
            run.shares.clear();
            return Ok(());
        }
        self.retention_context(run).apply_settings();
        self.check_copy_space();
        // A segment is deleted only after its copy, so a run copies at most about one segment.
        let (mut shares, mut history) = self.retention_context(run).divide_space();
        let segment = self.log.segment_size();
        let copied: u64 =
            shares.values().filter(|share| share.floor < run.limit && !share.is_blocking).map(|share| share.due).sum();
        if run.plan.for_headroom > run.old_start && (copied > segment / 2 || self.retention.missing_bytes > 0) {
            // Only a send that waits can make history yield, and a copy of it would free too little.
            run.plan.for_headroom = LogPos(0);
            run.limit = run.old_start;
            (shares, history) = self.retention_context(run).divide_space();
        } else if run.limit > run.old_start.plus(segment) && (copied > segment || self.retention.missing_bytes > 0) {
            run.limit = run.old_start.plus(segment);
            run.is_partial = true;
            (shares, history) = self.retention_context(run).divide_space();
        }
        let expiring = shares.iter().filter(|(_, share)| share.is_owed_expiring);
        run.expired = expiring.map(|(name, share)| (name.clone(), share.expired)).collect();
        // Without a copy, the owed messages keep their segments.
        if self.log.kept().is_empty() && !(self.can_lose(run) && self.replicas_can_keep()) {
            run.shares.clear();
            return Ok(());
        }
        if history == HistoryEffect::Yields {
            self.log.delay_sends();
        }
        run.shares = shares;
        run.history = history;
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
}

impl<S: Store> RetentionContext<'_, S> {
    /// Lists the topics that may keep records, and returns the queues in which to find the first unexpired message.
    pub(super) fn list_shares(&mut self) -> Vec<(TopicKey, u32)> {
        let topics = &self.broker.committed_tables().topics;
        let kept = self.broker.log.kept();
        let is_deleting = self.run.limit > self.run.old_start;
        let mut probes = Vec::new();
        if self.run.is_measuring {
            self.probe_holds();
        }
        for part in kept.parts() {
            if !self.run.shares.contains_key(&part.topic) {
                // If nothing expires, an erasure has made parts of messages that stay until space is short.
                let stays = !self.broker.config.retention.expires
                    && topics.get(&part.topic).is_some()
                    && self.broker.holders(&part.topic).is_empty();
                self.run.shares.insert(part.topic.clone(), if stays { Share::default() } else { Share::unclaimed() });
            }
        }
        let by_age = self.broker.expired_start(self.run);
        let has_retentions = topics.has_retentions() || self.broker.tables.topics.has_retentions();
        for topic in topics.after(None).take_while(|_| has_retentions) {
            let name = &topic.config.name;
            let policy = topic.policy;
            if self.broker.is_system_topic(name) || !is_deleting && !self.run.shares.contains_key(name) {
                continue;
            }
            let expired_by = |retention| self.broker.expired_by(retention, name, policy.arrived_at, by_age);
            let Retentions { current, previous } = self.broker.retentions_of(name);
            let mut expired = expired_by(current);
            if planted(Bug::ConsumedHistoryDeleted) && current.ms.is_some() && current != Retention::FOREVER {
                expired = expired.max(self.broker.consumed_parts_end(name));
            }
            // Moved lite messages keep their store times, so a search by time in their parent could skip newer ones.
            let can_search = is_deleting
                && policy.reserve_ms.is_some()
                && !(self.broker.tables.topics.has_drain_topic() && self.broker.log.light_count(Some(name)) > 0)
                && self.broker.tables.topics.get(name).is_some_and(|live| live.policy == policy);
            let ids = 0..if can_search { self.broker.log.queues().queue_count(topic.key) } else { 0 };
            probes.extend(ids.map(|id| (topic.key, id)));
            let floor = if can_search { NOTHING } else { expired };
            self.run.shares.insert(
                name.clone(),
                Share {
                    floor,
                    expired,
                    has_retention: current.is_set(),
                    is_history: self.broker.is_history(current),
                    size_limit: current.bytes,
                    previous: previous.map(|previous| Previous {
                        expired: expired_by(previous),
                        size_limit: previous.bytes,
                        is_history: self.broker.is_history(previous),
                        is_owed_expiring: previous.is_set() || self.broker.config.retention.expires_owed(),
                    }),
                    ..Share::default()
                },
            );
        }
        probes
    }

    /// Records in each share what the topic's retention and the settings allow for its owed records.
    fn apply_settings(&mut self) {
        let policy = &self.broker.config.retention;
        let by_age = self.broker.expired_start(self.run);
        let is_for_cap = self.run.plan.for_cap.max(self.run.plan.for_headroom) > self.run.old_start;
        for (name, share) in &mut self.run.shares {
            let own = self.broker.committed_tables().topics.get(name).map_or_default(|topic| topic.policy);
            if !self.run.is_measuring {
                // Only a run that has searched can count a loss, so every kept record stays until then.
                share.owed = Some(LogPos(0));
                continue;
            }
            if policy.expires_owed() && !share.has_retention {
                share.expired =
                    share.expired.max(self.broker.expired_by(Retention::default(), name, own.arrived_at, by_age));
            }
            share.is_owed_expiring = own.has_retention() || policy.expires_owed();
            share.is_owed_evictable =
                policy.evicts_owed() || is_for_cap && self.broker.can_evict(&claim_of("", name, false));
        }
    }

    /// Returns the shares of a run with their final floors.
    fn divide_space(&self) -> (OrdMap<String, Share>, HistoryEffect) {
        let (newest, over_cap) = self.broker.log.cap_shortage();
        let space = Space {
            plan: &self.run.plan,
            old_start: self.run.old_start,
            limit: self.run.limit,
            droppable: self.run.droppable,
            log: self.broker.log.start()..self.broker.log.end(),
            segment: self.broker.log.segment_size(),
            kept: self.broker.log.kept(),
            released: self.broker.log.released(),
            topic_bytes: &|name, range| {
                Some(self.broker.log.topic_bytes_in(self.broker.log.queues().topic_key(name)?, range))
            },
            newest,
            over_cap: if self.run.plan.for_cap > self.run.old_start { over_cap } else { 0 },
            pending_bytes: self.broker.pending_bytes(TIMER_TOPIC) + self.broker.pending_bytes(SCHEDULE_TOPIC),
            is_slave: self.broker.is_slave() && !self.broker.is_raft_node(),
            keeps_history: self.broker.config.when_log_full != WhenLogFull::DropOldest,
            is_for_age: self.broker.expired_start(self.run).max(self.run.plan.for_age) > self.run.old_start,
            has_retentions: self.broker.tables.topics.has_retentions(),
            max_log_bytes: self.broker.config.max_log_bytes,
            can_force: self.broker.config.retention.can_force(),
            missing_bytes: self.broker.retention.missing_bytes,
        };
        space.divide(self.run.shares.clone())
    }
}
