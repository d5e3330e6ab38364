//! Finds the oldest owed message of each topic. `limits::owed` decides what is owed.
//!
//! The search reads one entry of each queue with a backlog, however many groups the queue has. A topic can have millions
//! of lite topics, so the search reads the topic's oldest records instead, until one of them is owed.

use core::mem;

use skylark_core::ids::{LogPos, QueueOffset};
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::wire::light::LiteTopic;
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

use super::Run;
use super::context::RetentionContext;
use super::merge::Merge;
use super::scan::{Budget, Pause};
use super::shares::{NOTHING, Share};
use crate::Broker;
use crate::limits::state::Claim;
use crate::state::source::Source;

/// The number of records after the due segments that the search among lite topics reads, only to measure a backlog.
const LATER_LITE_RECORDS: usize = 64;

/// The progress and the results of the search.
#[derive(Debug, Default)]
pub(super) struct Owed {
    /// The topic that was listed last, or `None` before the first one.
    topic: Option<String>,
    probes: Vec<Probe>,
    /// The records of `topic` that remain to be read for its lite topics, and how many after the due segments were read.
    lite: Option<(Merge, usize)>,
    /// By topic, or by `parent/name` for a held lite topic.
    pub oldest: OrdMap<String, OwedMessage>,
    /// The first owed offset of each queue that has one.
    pub offsets: OrdMap<Source, QueueOffset>,
    /// The offsets from which a topic's queues are owed without a group.
    pub without_group: OrdMap<String, Vec<(Source, QueueOffset)>>,
}

#[derive(Clone, Debug)]
pub(super) struct OwedMessage {
    pub at: LogPos,
    pub claim: Claim,
    /// The queue and the offset, unless the message is owed without a group.
    pub queue: Option<(Source, QueueOffset)>,
}

/// A queue in which the position of a claim's first message is still unknown.
#[derive(Debug)]
struct Probe {
    claim: Claim,
    source: Source,
    from: QueueOffset,
}

pub(super) fn claim_of(group: &str, topic: &str, is_hold: bool) -> Claim {
    Claim { group: group.into(), topic: topic.into(), is_hold, is_history: false }
}

impl Run {
    fn add_owed(&mut self, message: OwedMessage) {
        let topic = &message.claim.topic;
        let share = self.shares.entry(topic.clone()).or_insert_with(Share::unclaimed);
        let first = if message.claim.is_hold { &mut share.held } else { &mut share.owed };
        *first = Some(message.at.min(first.unwrap_or(NOTHING)));
        if self.owed.oldest.get(topic).is_none_or(|oldest| message.at < oldest.at) {
            self.owed.oldest.insert(topic.clone(), message);
        }
    }
}

impl<S: Store> Broker<S> {
    /// Returns whether a group has started, or moved back, at a message that the run is about to delete as not owed.
    pub(super) fn take_new_claims(&mut self, run: &mut Run) -> bool {
        let rewinds = self.tables.offsets.rewinds.as_mut().map_or_default(mem::take);
        let mut pairs = rewinds.iter().flat_map(|(group, names)| names.iter().map(move |name| (group, name)));
        pairs.any(|(group, name)| {
            if let Some(lite) = LiteTopic::from_queue(name) {
                return self
                    .retention_context(run)
                    .is_overlooked(&claim_of(group, lite.parent, false), &Source::Light((**name).into()));
            }
            let claim = claim_of(group, name, false);
            self.held_queues(name).iter().any(|(source, _)| self.retention_context(run).is_overlooked(&claim, source))
        })
    }
}

impl<S: Store> RetentionContext<'_, S> {
    /// Lists the queues of the holds.
    pub(super) fn probe_holds(&mut self) {
        for hold in self.broker.active_holds() {
            for topic in self.broker.held_topics(hold).into_iter().filter(|topic| !self.broker.is_system_topic(topic)) {
                for (source, _) in self.broker.held_queues(topic) {
                    let from = self.broker.uncommitted_from(&hold.group, &source);
                    self.run.owed.probes.push(Probe { claim: claim_of(&hold.group, topic, true), source, from });
                }
            }
        }
    }

    /// Returns whether a run would delete the first message of a claim in a queue, although no setting lets it.
    fn is_overlooked(&self, claim: &Claim, source: &Source) -> bool {
        let topic = &claim.topic;
        let from = self.broker.claim_start(claim, source);
        let is_known = self.run.owed.offsets.get(source).is_some_and(|known| *known <= from);
        if is_known
            || !self.broker.is_owed_group(&claim.group)
            || !self.broker.can_be_owed(topic)
            || self.broker.can_evict(claim)
        {
            return false;
        }
        // The next run can wait for the load.
        let Ok(first) = self.broker.first_intact_from(source, from) else { return true };
        let droppable = self.run.droppable.max(self.run.expired.get(topic).copied().unwrap_or_default());
        let share =
            self.run.shares.get(topic).filter(|share| !share.is_owed_only || self.broker.has_lite_topics(topic));
        let survivors = share.map_or(NOTHING, |share| share.floor).min(self.run.limit.max(self.run.old_start));
        first.is_some_and(|(_, unit)| (droppable..survivors).contains(&unit.at))
    }

    /// Runs one step of the search. Returns `Ok` when it is complete.
    pub(super) fn find_owed(&mut self, budget: &mut Budget) -> Result<(), Pause> {
        loop {
            self.read_probes(budget)?;
            self.read_lite_records(budget)?;
            let Some(topic) = self.broker.tables.topics.after(self.run.owed.topic.as_deref()).next() else {
                return Ok(());
            };
            budget.spend(1)?;
            let name = &topic.config.name;
            self.run.owed.topic = Some(name.clone());
            if self.broker.can_be_owed(name) {
                self.probe_topic(name, topic.key, budget);
            }
        }
    }

    /// Lists the queues of a topic that have owed messages, each for the group that is furthest behind.
    fn probe_topic(&mut self, topic: &str, key: TopicKey, budget: &mut Budget) {
        let queues = self.broker.log.queues();
        let offsets = &self.broker.tables.offsets;
        // The messages beyond a shortened retention are still owed if it is undone.
        let is_in_recovery = self.broker.is_in_recovery(topic);
        let start = |id| if is_in_recovery { queues.bounds(key, id) } else { self.broker.known_bounds(key, id) }.min;
        let mut behind: Vec<_> =
            self.broker.held_queues(topic).into_iter().map(|(source, end)| (source, end, None)).collect();
        for group in self.broker.owed_groups(topic) {
            _ = budget.spend(1);
            let committed = offsets.queue_offsets(group, topic);
            for (source, from, owner) in &mut behind {
                let offset = committed.and_then(|all| all.get(&source.queue_id())).map_or(0, |at| *at as QueueOffset);
                if offset < *from {
                    *from = offset;
                    *owner = Some(group);
                }
            }
        }
        for (source, from, group) in behind {
            let from = from.max(start(source.queue_id()));
            self.run.owed.probes.extend(group.map(|group| Probe {
                claim: claim_of(group, topic, false),
                source,
                from,
            }));
        }
        let has_lite_topics = self.broker.has_lite_topics(topic);
        if !has_lite_topics && !self.broker.awaits_first_reader(topic) {
            return;
        }
        let sources = (0..queues.queue_count(key)).map(|id| Source::Queue(key, id));
        let first = |source| (self.broker.owed_from("", &source).max(start(source.queue_id())), source);
        let sources: Vec<_> = sources.map(first).map(|(from, source)| (source, from)).collect();
        if !has_lite_topics {
            let probe = |(source, from)| Probe { claim: claim_of("", topic, false), source, from };
            self.run.owed.probes.extend(sources.iter().cloned().map(probe));
            self.run.owed.without_group.insert(topic.into(), sources);
            return;
        }
        for group in offsets.groups_of_topic(topic).filter(|group| self.broker.is_owed_group(group)) {
            if let Some((name, position)) = offsets.light.backlog(group, topic).and_then(|it| it.lagging().next()) {
                let source = Source::Light((&**name).into());
                self.run.owed.probes.push(Probe {
                    claim: claim_of(group, topic, false),
                    source,
                    from: position.offset,
                });
            }
        }
        // History outlasts the segments whether it is owed or not.
        let is_history =
            self.broker.tables.topics.get(topic).is_some_and(|it| self.broker.is_history(it.policy.retention()));
        if !is_history || !self.broker.can_lose(self.run) || !self.broker.replicas_can_keep() {
            self.run.owed.lite = Some((Merge::new(sources), 0));
        }
    }

    fn read_probes(&mut self, budget: &mut Budget) -> Result<(), Pause> {
        while let Some(Probe { source, from, .. }) = self.run.owed.probes.last() {
            budget.spend(1)?;
            let found = self.broker.first_intact_from(source, *from)?;
            let (Some(Probe { claim, source, .. }), Some((offset, unit))) = (self.run.owed.probes.pop(), found) else {
                continue;
            };
            let first = self.run.owed.offsets.entry(source.clone()).or_insert(offset);
            *first = offset.min(*first);
            // Lite topics have no count of their bytes.
            if let (Source::Light(name), true) = (&source, claim.is_hold) {
                let end = self.broker.log.light_state(name).map_or(0, |state| state.max);
                let count =
                    end.saturating_sub(offset.max(self.broker.log.kept().offset_before(name, self.run.old_start)));
                let share = self.run.shares.entry(claim.topic.clone()).or_insert_with(Share::unclaimed);
                share.due = share.due.max(count * u64::from(unit.size));
            }
            let queue = (!claim.group.is_empty()).then_some((source, offset));
            self.run.add_owed(OwedMessage { at: unit.at, claim, queue });
        }
        Ok(())
    }

    /// Reads the records of a topic with lite topics up to the first one that is owed.
    fn read_lite_records(&mut self, budget: &mut Budget) -> Result<(), Pause> {
        let due_end = self.run.limit.max(self.run.plan.for_cap).max(self.run.old_start);
        let Some((records, later)) = &mut self.run.owed.lite else { return Ok(()) };
        let topic = self.run.owed.topic.clone().unwrap_or_default();
        let mut found = None;
        while found.is_none() && *later < LATER_LITE_RECORDS {
            let Some((unit, slice)) = self.broker.peek_merged(records, LogPos(0)..NOTHING, budget)? else { break };
            *later += usize::from(unit.at >= due_end);
            found = slice
                .and_then(|slice| Some((unit.at, self.broker.lite_claim(&Record::parse(slice.as_ref()).ok()?.0)?)));
            if found.is_none() {
                records.advance();
            }
        }
        if let (Some((records, _)), Some((at, (group, queue)))) = (self.run.owed.lite.take(), found) {
            if group.is_empty() {
                self.run.owed.without_group.insert(topic.clone(), records.into_offsets());
            }
            self.run.add_owed(OwedMessage { at, claim: claim_of(&group, &topic, false), queue });
        }
        Ok(())
    }
}
