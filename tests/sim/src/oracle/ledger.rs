//! The ledger accounts for every acknowledged message in every group (DEL-1, DUR-11).
//!
//! It reads the records that brokers write, so it knows each copy of a message: the original, its deliveries, its retries
//! and the copies that retention carries forward. A group may miss a message only if one of those copies has a [`Fate`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use skylark_core::record::{Record, SCHEDULE_TOPIC, TIMER_TOPIC, properties};
use skylark_core::wire::body::losses::Loss;
use skylark_store::kept::PartId;
use skylark_store::kept::part::hash_topic;

use super::{Oracle, QueuePosition, ReportedPosition, SeenMessage};
use crate::workload::{DISCARDED, group_name, subscribes_to, topic_name};

/// The reason why a group does not have to consume a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// A half message was moved aside after its last check.
    DeadLettered,
    /// The operator deleted its topic, or the group with its retries and unacknowledged pops.
    Deleted,
    /// It was beyond the end of the log after a restore, a promotion or a power failure. `check_recovery` decides which
    /// records those may take.
    Truncated,
    Corrupt,
    /// Retention deleted it before the broker had an offset of the group in its topic, which is not the group's own
    /// retry topic. The topic has had another group, or a setting deletes owed messages.
    Unsubscribed,
    Reported,
}

#[derive(Debug, PartialEq)]
struct StoredCopy {
    broker: usize,
    range: Range<u64>,
    /// The topic in which consumers find the copy, or will once it is due.
    topic: String,
    is_deferred: bool,
    fate: Option<Fate>,
    /// Set once retention has deleted the copy: the groups that had an offset in its topic.
    trimmed_for: Option<BTreeSet<String>>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// By message number.
    pub acked: BTreeMap<u64, ReportedPosition>,
    /// The start of each body, by `UNIQ_KEY`. A retry that a client sends itself has a new key.
    bodies: BTreeMap<String, Vec<u8>>,
    /// By the start of the body, oldest first.
    copies: BTreeMap<Vec<u8>, Vec<StoredCopy>>,
    /// The real topic and the position of each half message that was moved aside, by broker and offset.
    discarded: BTreeMap<(usize, u64), (String, u64)>,
    reported: Reports,
    /// The brokers whose slave has replaced its master.
    pub promoted: BTreeSet<usize>,
    /// The positions whose messages a replaced log does not have, until its broker has started.
    pub displaced: BTreeSet<QueuePosition>,
    /// The brokers that run on the log of a promoted slave or a restored backup.
    pub replaced_logs: BTreeSet<usize>,
    /// The part of the log that each node deleted last.
    last_deletions: BTreeMap<usize, Range<u64>>,
    /// The parts of kept records that each node deleted in its last retention run, unless it has reported an exact loss
    /// in their topic since. A run can delete parts in several requests.
    deleted_parts: BTreeMap<usize, Vec<PartId>>,
    /// The nodes that have saved their losses since they last deleted parts. Their next deletion belongs to a new run.
    new_runs: BTreeSet<usize>,
    /// The messages that a group had popped when the operator deleted it.
    deleted_pops: BTreeSet<(String, QueuePosition)>,
    /// The deletions whose losses a broker reported without counting them, by broker, topic and group.
    uncounted: BTreeMap<(usize, String, String), Vec<Range<u64>>>,
}

/// The number of messages that were reported as lost, by broker, topic and group.
type Reports = BTreeMap<(usize, String, String), i64>;

impl Ledger {
    /// Returns whether `broker` has reported that `group` lost messages of `topic`.
    pub fn has_report(&self, broker: usize, topic: String, group: String) -> bool {
        let key = (broker, topic, group);
        self.reported.contains_key(&key) || self.uncounted.contains_key(&key)
    }

    /// Returns whether retention deleted the record at `position` while `group` had no offset in its topic.
    pub fn was_trimmed_before_subscription(&self, broker: usize, position: u64, group: &str) -> bool {
        let mut copies = self.copies.values().flatten().filter(|it| it.broker == broker && it.range.start == position);
        copies.any(|copy| copy.trimmed_for.as_ref().is_some_and(|groups| !groups.contains(group)))
    }

    fn copies_of(&self, acked: &ReportedPosition) -> &[StoredCopy] {
        self.bodies.get(&acked.key).map_or(&[], |body| &self.copies[body])
    }

    fn copies_on(&mut self, broker: usize) -> impl Iterator<Item = &mut StoredCopy> {
        self.copies.values_mut().flatten().filter(move |copy| copy.broker == broker)
    }

    /// Returns the position from which a topic's records take at most `bytes`.
    pub fn start_of_newest(&self, broker: usize, topic: &str, bytes: u64) -> u64 {
        let copies =
            self.copies.values().flatten().filter(|it| it.broker == broker && it.topic == topic && !it.is_deferred);
        let mut ranges: Vec<_> = copies.map(|copy| (copy.range.start, copy.range.end)).collect();
        ranges.sort_unstable();
        let mut size = 0;
        let first_beyond = ranges.into_iter().rev().find(|(start, end)| {
            size += end - start;
            size > bytes
        });
        first_beyond.map_or(0, |(_, end)| end)
    }

    pub fn on_recovered(&mut self, broker: usize, log_end: u64) {
        for copy in self.copies_on(broker).filter(|copy| copy.range.start >= log_end) {
            copy.fate.get_or_insert(Fate::Truncated);
        }
    }
}

/// Returns the group that owns a retry topic.
fn retry_group(topic: &str) -> Option<&str> {
    topic.strip_prefix("%RETRY%")?.split('_').next()
}

impl Oracle {
    /// Records the messages in a log write of any node of `broker`.
    pub fn on_log_write(&mut self, broker: usize, mut bytes: &[u8]) {
        while let Ok((record, rest)) = Record::parse(bytes) {
            bytes = rest;
            let get = |name| properties::get(record.properties, name);
            let Some(key) = get(properties::UNIQ_KEY) else { continue };
            let is_deferred = [SCHEDULE_TOPIC, TIMER_TOPIC, "RMQ_SYS_TRANS_HALF_TOPIC"].contains(&record.topic);
            let topic = get(properties::REAL_TOPIC).filter(|_| is_deferred).unwrap_or(record.topic).to_owned();
            let range = record.position.0..record.position.0 + record.size() as u64;
            let fate = (topic == topic_name(DISCARDED)).then_some(Fate::DeadLettered);
            if let Some(real_topic) = get(properties::REAL_TOPIC).filter(|_| fate.is_some()) {
                self.ledger.discarded.insert((broker, record.queue_offset as u64), (real_topic.into(), range.start));
            }
            let copy = StoredCopy { broker, range, topic, is_deferred, fate, trimmed_for: None };
            let body = record.body[..record.body.len().min(64)].to_vec();
            self.ledger.bodies.insert(key.into(), body.clone());
            let copies = self.ledger.copies.entry(body).or_default();
            if !copies.contains(&copy) {
                copies.push(copy);
            }
        }
    }

    /// Returns whether `at` has a half message that was moved aside, and whose topic was then deleted (SEC-4).
    pub(super) fn is_discarded_and_deleted(&self, at: QueuePosition) -> bool {
        let discarded = self.ledger.discarded.get(&(at.broker, at.offset)).filter(|_| at.topic == DISCARDED);
        discarded.zip(self.brokers.get(&at.broker)).is_some_and(|((topic, position), broker)| {
            broker.deletions.get(topic).is_some_and(|end| position < end) || self.was_parent_deleted(at.broker, topic)
        })
    }

    /// Records the log `segments` of a promoted slave or a restored backup. If that log had diverged, it has other
    /// records in place of the master's unreplicated ones, so its end does not reveal their loss.
    pub fn on_log_replaced(&mut self, broker: usize, segments: &BTreeMap<String, Vec<u8>>) {
        self.ledger.replaced_logs.insert(broker);
        let acks = &self.brokers.entry(broker).or_default().acks;
        let bytes_at = |at: u64| {
            segments.iter().find_map(|(name, bytes)| {
                let offset = at.checked_sub(name.parse().ok()?)?;
                bytes.get(offset as usize..).filter(|rest| !rest.is_empty())
            })
        };
        let is_displaced = |at: &QueuePosition, seen: &SeenMessage| {
            let other = bytes_at(seen.position).and_then(|bytes| Record::parse(bytes).ok());
            let is_same = |record: &Record<'_>| {
                record.queue_offset as u64 == at.offset && record.body.starts_with(&seen.number.to_be_bytes())
            };
            bytes_at(seen.position).is_some()
                && other.is_none_or(|(record, _)| !is_same(&record))
                && acks.get(&seen.position).is_none_or(|ack| !ack.replicated)
        };
        let displaced = self.seen.iter().filter(|(at, seen)| at.broker == broker && is_displaced(at, seen));
        self.ledger.displaced.extend(displaced.map(|(at, _)| *at));
        for (body, copies) in &mut self.ledger.copies {
            for copy in copies.iter_mut().filter(|copy| copy.broker == broker) {
                let Some(bytes) = bytes_at(copy.range.start) else { continue };
                let is_present = Record::parse(bytes).is_ok_and(|(record, _)| record.body.starts_with(body));
                if !is_present && acks.get(&copy.range.start).is_none_or(|ack| !ack.replicated) {
                    copy.fate.get_or_insert(Fate::Truncated);
                }
            }
        }
    }

    /// Records that `node` deletes a part of the log of `broker`. `subscriptions` has each group and topic with an offset.
    pub fn on_log_start(
        &mut self,
        broker: usize,
        node: usize,
        deleted: Range<u64>,
        subscriptions: &[(String, String)],
    ) {
        let start = deleted.end;
        let history = &mut self.broker(broker).history;
        history.deleted_end = history.deleted_end.max(start);
        if !deleted.is_empty() {
            self.ledger.last_deletions.insert(node, deleted);
        }
        for copy in self.ledger.copies_on(broker).filter(|copy| copy.range.start < start) {
            let groups = subscriptions.iter().filter(|(_, topic)| *topic == copy.topic);
            copy.trimmed_for.get_or_insert_with(|| groups.map(|(group, _)| group.clone()).collect());
        }
    }

    /// A kept copy lasts as long as its part, so a group that is deleted until then has no offset when the copy goes,
    /// unless it is among the `subscriptions` again.
    pub fn on_parts_deleted(
        &mut self,
        broker: usize,
        node: usize,
        parts: &[PartId],
        subscriptions: &[(String, String)],
    ) {
        let deletions = &self.brokers.entry(broker).or_default().deletions;
        for StoredCopy { range, topic, trimmed_for, .. } in self.ledger.copies_on(broker) {
            let has_copy =
                |id: &PartId| (id.from.0..id.to.0).contains(&range.start) && id.topic_hash == hash_topic(topic);
            if let Some(groups) = trimmed_for.as_mut().filter(|_| parts.iter().any(has_copy)) {
                let is_back = |group: &String| subscriptions.iter().any(|it| it.0 == *group && it.1 == *topic);
                groups.retain(|group| deletions.get(group).is_none_or(|end| *end <= range.start) || is_back(group));
            }
        }
        let deleted = self.ledger.deleted_parts.entry(node).or_default();
        if self.ledger.new_runs.remove(&node) {
            deleted.clear();
        }
        deleted.extend(parts);
    }

    pub fn on_losses_saved(&mut self, node: usize) {
        self.ledger.new_runs.insert(node);
    }

    pub fn on_loss_reported(&mut self, broker: usize, node: usize, loss: &Loss) {
        // A report on a topic's history does not excuse what a group has missed.
        if loss.is_history.is_some() {
            return;
        }
        if let Some(at) = loss.ranges.strip_prefix("physical offset ").and_then(|at| at.parse::<u64>().ok()) {
            for copy in self.ledger.copies_on(broker).filter(|copy| copy.range.start == at) {
                copy.fate = Some(Fate::Reported);
            }
        }
        let key = (broker, loss.topic.clone(), loss.group.clone());
        let parts = self.ledger.deleted_parts.entry(node).or_default();
        let topic = hash_topic(&loss.topic);
        if loss.is_minimum.is_some() {
            let parts = parts.iter().filter(|id| id.topic_hash == topic).map(|id| id.from.0..id.to.0);
            self.ledger
                .uncounted
                .entry(key)
                .or_default()
                .extend(parts.chain(self.ledger.last_deletions.get(&node).cloned()));
        } else {
            parts.retain(|id| id.topic_hash != topic);
            *self.ledger.reported.entry(key).or_default() += loss.messages;
        }
    }

    /// Records a request to delete the topic or group `name` on a broker whose log ends at `log_end`.
    pub fn on_deletion(&mut self, broker: usize, name: &str, log_end: u64) {
        let end = self.broker(broker).deletions.entry(name.into()).or_default();
        *end = log_end.max(*end);
        self.forget_retentions(broker, &|topic, _| topic == name);
        for copy in self.ledger.copies_on(broker) {
            if copy.topic.rsplit('_').next() == Some(name) || retry_group(&copy.topic) == Some(name) {
                copy.fate = Some(Fate::Deleted);
            }
        }
    }

    /// Records a request to delete a group that has popped the message at `at`. A member that keeps running creates the
    /// group again at its own position, which is past the pops of the other members.
    pub fn on_pop_deleted(&mut self, group: &str, at: QueuePosition) {
        self.ledger.deleted_pops.insert((group.into(), at));
    }

    fn is_deleted_pop(&self, group: &str, copy: &StoredCopy) -> bool {
        let mut pops = self.ledger.deleted_pops.iter().filter(|(owner, at)| owner == group && at.broker == copy.broker);
        pops.any(|(_, at)| self.seen.get(at).is_some_and(|seen| seen.position == copy.range.start))
    }

    /// Returns why `group` may miss a message. A reported loss uses up one of `reports`.
    fn fate(&self, group: &str, acked: &ReportedPosition, reports: &mut Reports) -> Option<Fate> {
        let copies = self.ledger.copies_of(acked).iter().rev();
        let mut copies = copies.filter(|copy| retry_group(&copy.topic).is_none_or(|owner| owner == group));
        let destroyed = copies.clone().find_map(|copy| {
            let corrupted = &self.brokers.get(&copy.broker)?.corrupted;
            // The broker repeats a truncated delivery, but no one repeats a producer's send or a consumer's send-back.
            let is_from_client =
                copy.range.start == acked.position || copy.is_deferred && retry_group(&copy.topic).is_some();
            let fate = copy.fate.filter(|fate| *fate != Fate::Truncated || is_from_client);
            let fate = fate.or(self.is_deleted_pop(group, copy).then_some(Fate::Deleted));
            fate.or(corrupted.iter().any(|at| copy.range.contains(at)).then_some(Fate::Corrupt))
        });
        destroyed.or_else(|| {
            copies.find_map(|copy| {
                let owners: &[&str] = match copy.trimmed_for.as_ref()? {
                    _ if copy.is_deferred => &[""],
                    _ if self.must_keep(copy.broker, &copy.topic, copy.range.start) => return None,
                    groups if groups.contains(group) => &[group],
                    // A deletion for disk usage reports a topic without offsets under no group.
                    _ if copy.topic.strip_prefix("%RETRY%") == Some(group) => &[group, ""],
                    groups => {
                        let has_deletions = self.brokers.get(&copy.broker).is_some_and(|it| !it.deletions.is_empty());
                        let was_read = !groups.is_empty() || has_deletions;
                        let is_released = was_read || self.may_delete_owed(copy.broker, &copy.topic);
                        return is_released.then_some(Fate::Unsubscribed);
                    }
                };
                owners.iter().find_map(|owner| {
                    let key = (copy.broker, copy.topic.clone(), (*owner).to_owned());
                    let mut uncounted = self.ledger.uncounted.get(&key).into_iter().flatten();
                    if !uncounted.any(|deleted| deleted.contains(&copy.range.start)) {
                        *reports.get_mut(&key).filter(|count| **count > 0)? -= 1;
                    }
                    Some(Fate::Reported)
                })
            })
        })
    }

    /// Describes the first acknowledged message that is not accounted for. A transaction whose outcome stays unknown must
    /// be dead-lettered.
    pub(super) fn unaccounted(&self) -> Option<String> {
        self.groups.iter().enumerate().find_map(|(index, group)| {
            let name = group_name(index);
            let mut reports = self.ledger.reported.clone();
            let (number, acked) = self.ledger.acked.iter().find(|(number, acked)| {
                let is_due = !self.is_rolled_back(**number) && !self.may_be_recalled(**number);
                !group.consumed.contains(number) && subscribes_to(index, **number) && is_due && self.fate(&name, acked, &mut reports).is_none()
            })?;
            let count = group.delivered.get(number).unwrap_or(&0);
            let copies = self.ledger.copies_of(acked);
            Some(format!("group {index} never consumed message {number} at {:?} (delivered {count} times); its copies: {copies:?}", acked.queue_pos))
        })
    }
}
