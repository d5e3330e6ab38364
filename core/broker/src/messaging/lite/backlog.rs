//! Keeps the offsets and the lag of consumer groups in light queues consistent with the log and the group settings.
//!
//! A lite group gets an offset in a lite topic as soon as the lite topic exists and the group wants it: a client
//! subscribes to it, or the group is a wildcard group. The offset starts at the first message. The saved offsets
//! therefore list a group's backlog, and every replica can report its lag.

use skylark_core::config::limit_reached;
use skylark_core::ids::{Call, QueueOffset};
use skylark_core::ordered::OrdSet;
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now, Unix};
use skylark_core::wire::body::consume_stats::encode_queue_offsets;
use skylark_core::wire::body::losses::{Loss, LossCause};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::{LiteTopic, is_light};
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::Store;
use skylark_store::light::LightKey;

use super::LiteState;
use crate::commit::IfUnsaved;
use crate::messaging::consume::offsets::ResetTarget;
use crate::state::refusals::not_master;
use crate::state::tables::group_attributes::{BIND_TOPIC, LiteSettings, Model, bound_topic};
use crate::state::tables::offsets::light::{Backlog, Name, parent_of};
use crate::{Broker, HandlerResult};

/// A consumer group's progress in all lite topics of one parent topic.
#[derive(Clone, Copy, Debug, Default)]
pub struct LiteProgress {
    /// A counter of consumed messages.
    pub consumed: u64,
    /// The number of unconsumed messages, including those in flight.
    pub lag: u64,
    pub in_flight: u64,
    /// The store time of the oldest unconsumed message.
    pub oldest: Option<Unix>,
}

/// An offset reset of a lite group whose target offsets are being looked up.
struct PendingLiteReset {
    call: Call,
    group: Name,
    /// The parent topic, or one of its light queues.
    topic: String,
    to: ResetTarget,
    queues: Vec<Name>,
    /// The target offsets found so far, in the order of `queues`.
    offsets: Vec<QueueOffset>,
}

impl<S: Store> Broker<S> {
    /// Handles a message that has become readable in a light queue.
    pub(crate) fn on_light_message(&mut self, key: LightKey) {
        if self.tables.offsets.light.count() == 0 && self.lite.members.groups().next().is_none() {
            return;
        }
        let queue = &String::from(self.log.light_name(key));
        self.measure_light_queue(queue);
        let members = &self.lite.members;
        let offsets = &self.tables.offsets.light;
        let interested = members.subscribed_groups(queue).chain(members.wildcard_groups(parent_of(queue)));
        let new: Vec<Name> = interested.filter(|group| offsets.get(group, queue).is_none()).cloned().collect();
        for name in new {
            match self.lite.members.group_mut(&name) {
                // The earlier messages of this lite topic may be counted already. The next rescan tracks it.
                Some(group) if group.untracked > 0 => {
                    group.untracked += 1;
                    self.tables.offsets.touch(&name, parent_of(queue));
                }
                _ => self.track_lite_topic(&name, queue),
            }
        }
    }

    /// Removes all offsets in a light queue that has been removed. Subscriptions stay, and cover the next lite topic
    /// with that name.
    pub(crate) fn on_light_removed(&mut self, queue: &str) {
        for group in self.tables.offsets.light.readers(queue).to_vec() {
            let key = (group, Name::from(queue));
            self.tables.offsets.remove_light(&key.0, queue);
            self.lite.leases.take(&key);
            if let Some(group) = self.lite.members.group_mut(&key.0) {
                group.candidates.remove(&key.1);
            }
        }
    }

    /// Gives a lite group an offset at the start of a lite topic, unless it has one or the lite topic does not exist.
    pub(super) fn track_lite_topic(&mut self, group: &str, queue: &str) {
        let Some(state) = self.log.light_state(queue).filter(|state| state.max > state.base) else { return };
        if self.tables.offsets.light.get(group, queue).is_some() || self.is_lite_elsewhere(parent_of(queue)) {
            return;
        }
        if self.tables.offsets.light.count() < self.config.max_lite_offsets {
            self.set_light_offset(group, queue, state.base);
        } else if let Some(lite) = self.lite.members.group_mut(group) {
            lite.untracked += state.max - state.base;
            self.tables.offsets.touch(group, parent_of(queue));
        }
    }

    /// Commits the offset of a consumer that pulls a light queue.
    pub(crate) fn commit_light_offset(&mut self, group: &str, queue: &str, offset: QueueOffset) -> Result<(), Refusal> {
        self.check_lite_offset_capacity(self.tables.offsets.light.get(group, queue).is_none().into())?;
        self.move_lite_offset(group, queue, offset);
        self.serve_lite_pops(self.now);
        Ok(())
    }

    /// Checks that the table of offsets in light queues can take `count` more.
    pub(super) fn check_lite_offset_capacity(&self, count: usize) -> Result<(), Refusal> {
        let max = self.config.max_lite_offsets;
        if count == 0 || self.tables.offsets.light.count() + count <= max {
            return Ok(());
        }
        let remedy = "delete unused consumer groups with their offsets, set lite.topic.expiration on the parent topic";
        Err(limit_reached("consumer offsets in lite topics", max, "maxLiteOffsets", remedy))
    }

    /// Makes a group consume a lite topic again from its first message.
    pub(super) fn rewind_lite_topic(&mut self, group: &str, queue: &str) {
        if self.tables.offsets.light.get(group, queue).is_some() {
            self.move_lite_offset(group, queue, self.log.light_state(queue).map_or(0, |state| state.base));
        }
    }

    /// Moves a group's offset. If that changes it, the receipt handles of the batch in flight become invalid.
    pub(super) fn move_lite_offset(&mut self, group: &str, queue: &str, offset: QueueOffset) {
        if self.tables.offsets.light.get(group, queue).is_none_or(|position| position.offset != offset) {
            self.lite.leases.take(&(group.into(), queue.into()));
            self.set_light_offset(group, queue, offset);
        }
    }

    /// Stores an offset without checking the limit.
    pub(super) fn set_light_offset(&mut self, group: &str, queue: &str, offset: QueueOffset) {
        self.tables.offsets.commit_light(group, queue, offset);
        self.measure_light_lag(group, queue);
    }

    fn measure_light_queue(&mut self, queue: &str) {
        for group in self.tables.offsets.light.readers(queue).to_vec() {
            self.measure_light_lag(&group, queue);
        }
    }

    /// Updates a group's lag in a light queue, and schedules the queue to be offered to the group's clients.
    pub(crate) fn measure_light_lag(&mut self, group: &str, queue: &str) {
        let Some(position) = self.tables.offsets.light.get(group, queue) else { return };
        let Some(state) = self.log.light_state(queue) else {
            return self.tables.offsets.set_light_lag(group, queue, 0, Unix(0));
        };
        let from = position.offset.max(state.base);
        let lag = state.max.saturating_sub(from);
        let since = match lag {
            _ if position.lag > 0 => position.since,
            0 | 1 => state.last_stored,
            _ => self.cached_light_store_time(queue, from).unwrap_or(state.last_stored),
        };
        self.tables.offsets.set_light_lag(group, queue, lag, since);
        if lag > 0 && self.lite.members.group(group).is_some() {
            self.lite.unoffered.push((group.into(), queue.into()));
        }
    }

    /// Returns the store time of the first retained message at or after `offset`, unless that needs a read from storage.
    pub(super) fn cached_light_store_time(&self, queue: &str, offset: QueueOffset) -> Option<Unix> {
        let mut entries = Vec::new();
        self.log.read_light(queue, offset, 1, &mut entries).ok()?;
        entries.first().map(|entry| entry.stored)
    }

    /// Rebuilds the state of all lite groups after the tables were loaded or replaced, or the broker's role changed.
    pub(crate) fn reload_lite_groups(&mut self) {
        while let Some(pop) = self.lite.pops.take_due(Instant(u64::MAX)) {
            self.finish(pop.call, Err(not_master()));
        }
        self.lite = LiteState::default();
        let queues: Vec<Name> = self.tables.offsets.light.queues().cloned().collect();
        for queue in &queues {
            if !self.is_slave() {
                self.clamp_light_offsets(queue);
            }
            self.measure_light_queue(queue);
        }
        let names: Vec<String> = self.tables.groups.lite_groups().map(|(name, _)| name.into()).collect();
        self.sync_lite_groups(names.iter().map(String::as_str));
    }

    /// Lowers the offsets beyond the end of a light queue, which a crash may have truncated or removed (DEL-4).
    fn clamp_light_offsets(&mut self, queue: &str) {
        if self.log.light_state(queue).is_none() && !self.log.has_invisible_light(queue) {
            return self.on_light_removed(queue);
        }
        let end = self.log.light_next_offset(queue);
        for group in self.tables.offsets.light.readers(queue).to_vec() {
            if self.tables.offsets.light.get(&group, queue).is_some_and(|position| position.offset > end) {
                self.set_light_offset(&group, queue, end);
            }
        }
    }

    /// Applies the current configuration of the named consumer groups. A group whose parent topic or subscription model
    /// has changed loses its clients, which then subscribe again.
    pub(crate) fn sync_lite_groups<'a>(&mut self, names: impl IntoIterator<Item = &'a str>) {
        let mut started = OrdSet::new();
        for name in names {
            let settings = self.tables.groups.get(name).and_then(LiteSettings::of).filter(|_| !self.is_slave());
            match (self.lite.members.group_mut(name), settings) {
                (Some(old), Some(new)) if (&old.settings.parent, old.settings.model) == (&new.parent, new.model) => {
                    old.settings = new;
                }
                (_, new) => {
                    self.stop_lite_group(name);
                    if let Some(new) = new {
                        self.lite.members.add_group(name.into(), new);
                        started.insert(Name::from(name));
                    }
                }
            }
        }
        self.rescan_lite_groups(&started);
        self.serve_lite_pops(self.now);
    }

    /// Removes the in-memory state of a lite group.
    fn stop_lite_group(&mut self, name: &str) {
        let Some(group) = self.lite.members.group(name) else { return };
        group.members.clone().into_iter().for_each(|id| self.remove_lite_client(id));
        self.lite.leases.remove_group(&name.into());
        self.lite.members.remove_group(name);
        self.tables.offsets.touch_all();
    }

    /// Restarts the lite groups of a parent topic that has been deleted.
    pub(crate) fn on_parent_deleted(&mut self, topic: &str) {
        let bound = self.lite.members.groups().filter(|(_, group)| group.settings.parent == topic);
        let bound: Vec<(Name, LiteSettings)> =
            bound.map(|(name, group)| (name.clone(), group.settings.clone())).collect();
        for (name, settings) in bound {
            self.stop_lite_group(&name);
            self.lite.members.add_group(name, settings);
        }
    }

    /// Removes inactive clients, and gives groups the offsets for which the table had no capacity before.
    pub(crate) fn scan_lite_groups(&mut self, now: Now) {
        self.expire_lite_clients(now);
        if self.check_lite_offset_capacity(1).is_ok() {
            let starved = self.lite.members.groups().filter(|(_, group)| group.untracked > 0);
            self.rescan_lite_groups(&starved.map(|(name, _)| name.clone()).collect());
        }
    }

    /// Offers all backlogs again, after a drain has kept lite groups from popping.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn offer_lite_backlogs(&mut self) {
        self.rescan_lite_groups(&self.lite.members.groups().map(|(name, _)| name.clone()).collect());
    }

    /// Gives the named groups an offset in every lite topic that they want, and offers their backlogs to their clients.
    /// If any is a wildcard group, this visits all light queues once.
    pub(super) fn rescan_lite_groups(&mut self, names: &OrdSet<Name>) {
        let mut wanted: OrdSet<(Name, Name)> = OrdSet::new();
        for name in names {
            let Some(group) = self.lite.members.group_mut(name) else { continue };
            group.untracked = 0;
            self.tables.offsets.touch(name, &group.settings.parent);
            let backlog = self.tables.offsets.light.backlog(name, &group.settings.parent);
            for (queue, _) in backlog.into_iter().flat_map(Backlog::lagging) {
                self.lite.unoffered.push((name.clone(), queue.clone()));
            }
            let members = &self.lite.members;
            let clients = members.group(name).into_iter().flat_map(|group| &group.members);
            let queues = clients.filter_map(|id| members.get(*id)).flat_map(|member| &member.queues);
            wanted.extend(queues.map(|queue| (name.clone(), queue.clone())));
        }
        for (group, queue) in &wanted {
            self.track_lite_topic(group, queue);
        }
        let has_lite_topics = |name: &Name| {
            let settings = self.lite.members.group(name).map(|group| &group.settings);
            settings.is_some_and(|lite| lite.model == Model::Wildcard && self.log.light_count(Some(&lite.parent)) > 0)
        };
        let mut cursor = names.iter().any(has_lite_topics).then_some(0);
        while let Some(from) = cursor {
            let mut found: Vec<(Name, String)> = Vec::new();
            cursor = self.log.visit_light(from, 1024, &mut |queue, _| {
                let groups = self.lite.members.wildcard_groups(parent_of(queue)).filter(|group| names.contains(*group));
                found.extend(groups.map(|group| (group.clone(), queue.into())));
            });
            for (group, queue) in &found {
                self.track_lite_topic(group, queue);
            }
        }
    }

    /// Returns the settings of a lite group. If `topic` is given, the group must be bound to it.
    pub(super) fn lite_settings(&self, name: &str, topic: Option<&str>) -> Result<LiteSettings, Refusal> {
        let group = self.tables.groups.get(name).ok_or_else(|| {
            let reason = format!("consumer group [{}] does not exist on this broker", name.escape_debug());
            Refusal::new(Code::SUBSCRIPTION_GROUP_NOT_EXIST, reason)
        })?;
        let reason = match LiteSettings::of(group) {
            Some(settings) if topic.is_none_or(|topic| topic == settings.parent) => return Ok(settings),
            Some(settings) => format!("is bound to topic [{}]; use another group for this topic", settings.parent),
            None => format!("is not a lite group; set its attribute {BIND_TOPIC} to the parent topic"),
        };
        Err(Refusal::new(Code::INVALID_PARAMETER, format!("consumer group [{name}] {reason}")))
    }

    /// Returns a group's progress in the lite topics of `topic`, or `None` if the group reads the topic's own queues.
    pub(crate) fn lite_progress(&self, group: &str, topic: &str) -> Option<LiteProgress> {
        let backlog = self.tables.offsets.light.backlog(group, topic).filter(|_| !topic.is_empty());
        let is_bound = self.tables.groups.get(group).and_then(bound_topic) == Some(topic);
        if !is_bound && (backlog.is_none() || self.tables.offsets.queue_offsets(group, topic).is_some()) {
            return None;
        }
        let state = self.lite.members.group(group).filter(|_| is_bound);
        Some(LiteProgress {
            consumed: backlog.map_or(0, |backlog| backlog.consumed),
            lag: backlog.map_or(0, |backlog| backlog.lag) + state.map_or(0, |state| state.untracked),
            in_flight: state.map_or(0, |_| self.lite.leases.in_flight(group) as u64),
            oldest: backlog.and_then(|backlog| backlog.lagging().next()).map(|(_, position)| position.since),
        })
    }

    /// Returns whether an offset reset for `topic` applies to lite topics.
    pub(crate) fn is_lite_reset(&self, group: &str, topic: &str) -> bool {
        let bound = self.tables.groups.get(group).and_then(bound_topic);
        bound == Some(if is_light(topic) { parent_of(topic) } else { topic })
    }

    /// Resets a lite group's offset in one lite topic, or all its offsets in the lite topics of its parent topic.
    pub(crate) fn reset_lite_offsets(
        &mut self,
        call: Call,
        group: &str,
        topic: &str,
        to: ResetTarget,
    ) -> HandlerResult<S::LogSlice> {
        let queues = if is_light(topic) {
            let range = self.log.light_state(topic).map(|state| state.base as i64..=state.max as i64);
            if to.offset != -1 && range.as_ref().is_none_or(|range| !range.contains(&to.offset)) {
                let (min, max) = range.map_or((0, 0), core::ops::RangeInclusive::into_inner);
                let reason = format!("Target offset {} not in consume queue range [{min}-{max}]", to.offset);
                return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
            }
            self.check_lite_offset_capacity(self.tables.offsets.light.get(group, topic).is_none().into())?;
            [topic.into()].into()
        } else if to.queue_id > 0 || to.queue_id == 0 && to.offset != -1 {
            let reason = format!(
                "consumer group [{group}] reads lite topics, not the queues of topic [{topic}]; reset it by time, or name one lite topic as %LMQ%${topic}$NAME"
            );
            return Err(Refusal::new(Code::INVALID_PARAMETER, reason));
        } else {
            self.existing_topic(topic)?;
            self.tables.offsets.light.backlog(group, topic).into_iter().flat_map(Backlog::queues).cloned().collect()
        };
        self.run_lite_reset(PendingLiteReset {
            call,
            group: group.into(),
            topic: topic.into(),
            to,
            queues,
            offsets: Vec::new(),
        })
    }

    fn run_lite_reset(&mut self, mut reset: PendingLiteReset) -> HandlerResult<S::LogSlice> {
        while let Some(queue) = reset.queues.get(reset.offsets.len()) {
            let offset = match self.log.light_state(queue) {
                None => Ok(0),
                Some(_) if is_light(&reset.topic) && reset.to.offset != -1 => Ok(reset.to.offset as u64),
                Some(state) if reset.to.at < 0 || state.last_stored.0 < reset.to.at => Ok(state.max),
                Some(_) => self.log.light_offset_at(queue, Unix(reset.to.at)),
            };
            match offset {
                Ok(offset) => reset.offsets.push(offset),
                Err(missing) => {
                    self.park_load(missing, reset.call, move |broker, _, _| broker.run_lite_reset(reset));
                    return Ok(None);
                }
            }
        }
        // The broker may have lost the leadership while the request waited for storage.
        if self.is_slave() {
            return Err(not_master());
        }
        let PendingLiteReset { call, group, topic, queues, offsets, .. } = &reset;
        for (queue, offset) in queues.iter().zip(offsets) {
            if self.log.light_state(queue).is_some() {
                self.lite.leases.take(&(group.clone(), queue.clone()));
                self.set_light_offset(group, queue, *offset);
            }
        }
        let parent = if is_light(topic) { parent_of(topic) } else { topic };
        self.tables.offsets.count_reset();
        self.record_offset_reset(group, parent, false);
        let shown = if is_light(topic) {
            offsets.first().copied()
        } else {
            self.lite_progress(group, topic).map(|all| all.consumed)
        };
        let body = encode_queue_offsets(&[(self.message_queue(topic, 0), shown.unwrap_or(0) as i64)]);
        self.serve_lite_pops(self.now);
        self.reply_when_offsets_are_durable(*call, Reply::Body(body), IfUnsaved::Refuse)
    }

    /// Copies one group's offsets in the lite topics of `topic` to another group.
    pub(crate) fn clone_lite_offsets(&mut self, from: &str, to: &str, topic: &str) -> Result<(), Refusal> {
        let table = &self.tables.offsets.light;
        let queues = table.backlog(from, topic).into_iter().flat_map(Backlog::queues);
        let offsets: Vec<_> =
            queues.filter_map(|queue| Some((queue.clone(), table.get(from, queue)?.offset))).collect();
        self.check_lite_offset_capacity(offsets.iter().filter(|(queue, _)| table.get(to, queue).is_none()).count())?;
        for (queue, offset) in &offsets {
            self.move_lite_offset(to, queue, *offset);
        }
        self.serve_lite_pops(self.now);
        Ok(())
    }

    /// Removes a light queue and the consumers' state in it. Returns `false` if the queue does not exist or has records
    /// that are not visible yet.
    pub(crate) fn remove_light_queue(&mut self, name: &str) -> bool {
        let is_removed = self.log.remove_light(name);
        if is_removed {
            for group in self.tables.offsets.light.readers(name).to_vec() {
                let messages = self.tables.offsets.light.get(&group, name).map_or(0, |position| position.lag as i64);
                if let Some(lite) = LiteTopic::from_queue(name).filter(|_| messages > 0 && !self.is_slave()) {
                    self.report_loss(Loss {
                        messages,
                        ranges: name.into(),
                        ..Loss::new(LossCause::Expiry, &group, lite.parent)
                    });
                }
            }
            self.on_light_removed(name);
        }
        is_removed
    }
}
