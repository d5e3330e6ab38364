//! Chooses a lane's name and destination, and saves the choice on the local cluster.
//!
//! The [`Choice`] is the content of a marker, in a second durable lane. An outward lane saves it on its source's broker,
//! and an inward lane on every local master. Without a saved choice, the lane first looks for its entries on the
//! destination's brokers.

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::record::java_hash;
use skylark_core::time::Instant;
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::body::lane::{LaneState, decode_entries};
use skylark_core::wire::body::placement::{is_absent, lite_broker};
use skylark_core::wire::body::{QueueData, TopicRoute};
use skylark_core::wire::codes::Code;
use skylark_core::wire::lane::MAX_READ;
use skylark_core::wire::request::{Lane as LaneRequest, Request};
use skylark_core::wire::response::Response;

use super::choice::{Choice, Target};
use super::floor::{self, Handover};
use super::{Lane, Phase};
use crate::cluster::Fault;
use crate::config::Side;
use crate::context::Context;
use crate::position::{Position, mix_text};
use crate::routes::{ALL_BROKERS, TEMPLATE_TOPIC, WRITE};
use crate::topic::RETIRE_REMEDY;

/// In a saved choice, the name of the broker that stores the choice. A restored backup can give a broker a new name.
const THIS_BROKER: &str = ".";

/// A lane's identity and destination.
#[derive(Debug, Default)]
pub struct Placement {
    pub choice: Choice,
    /// The hash that identifies the lane in its positions.
    pub id: u64,
    /// The lane's name at the destination. It is empty until the saved choice is known.
    pub name: String,
    /// Whether the lane has yet to apply its mapping's start position.
    pub needs_start: bool,
    /// Whether the lane may have sent messages above its floor.
    pub may_have_sent: bool,
    pub handover: Option<Handover>,
    /// The broker on which a handover found the lane's newest copy.
    pub heir: Option<String>,
    /// The queue ID that the lane had in the log that it has just left.
    pub former_queue: Option<i32>,
    /// The number of the destination's routes that had arrived when the lane asked for a current one.
    pub stale_routes: Option<u64>,
    /// Whether the current attempt has looked for the target's log under other names.
    pub has_located: bool,
    /// Whether the target's queue comes from a survey. A lane that has lost its saved choice may have used another one.
    pub is_queue_unverified: bool,
    /// Whether the floor comes from copies on the target. After a restore of the edge, the lane itself may have written them.
    pub is_floor_unverified: bool,
    /// The target to use unless a survey finds the lane on another broker.
    candidate: Option<Target>,
    /// Whether the choice has yet to be saved.
    pub is_dirty: bool,
    /// Whether a broker had no space for the choice. The lane copies anyway, which frees space, and saves it later.
    is_deferred: bool,
    /// Whether a local broker has stored the choice. Apache's cannot.
    pub is_saved: bool,
    /// The number of write queues of the destination's topic on its broker, or the number to create.
    pub queue_count: i32,
    /// Whether the destination's route lacks the broker, so that a send may have to create the topic.
    pub may_create_topic: bool,
}

/// A request to the first of some brokers. The others follow.
#[derive(Debug)]
pub struct PlacementStep {
    action: Action,
    brokers: Vec<(String, Arc<str>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Reads the saved choice.
    Recall,
    /// Checks whether a destination broker has entries of the lane.
    Survey,
    /// Does the same for a target that the route omits.
    Locate,
    /// Reads the target's entries from this index, for the queue of the last message.
    FindQueue(u64),
    /// Reads the target's first entry, which must be above the floor.
    FindStart,
    /// Gets the end of the lane of the saved choice.
    PrepareSave,
    /// Saves the choice at this index.
    Save(u64),
}

/// The reason why a lane cannot start.
pub enum Blocked {
    /// A request for a route or the store ID has not succeeded yet. It is retried by itself.
    Pending(Option<Fault>),
    Fault(Fault),
}

impl PlacementStep {
    pub const fn locate(brokers: Vec<(String, Arc<str>)>) -> Self {
        Self { action: Action::Locate, brokers }
    }
}

impl Placement {
    /// Replaces an unverified queue with the one in which `broker` has an earlier copy.
    pub fn correct_queue(&mut self, broker: &str, queue_id: u64) {
        let target = self.choice.target.as_mut().filter(|it| self.is_queue_unverified && it.broker == broker);
        if let Some(target) = target.filter(|it| queue_id < self.queue_count as u64 && queue_id != it.queue_id as u64) {
            target.queue_id = queue_id as i32;
            self.is_dirty = true;
        }
    }

    /// Makes the next attempt save a choice that could not be saved before, and look for its log again.
    pub fn on_failure(&mut self) {
        self.stale_routes = None;
        self.has_located = false;
        self.is_dirty |= core::mem::take(&mut self.is_deferred);
    }
}

impl Lane {
    /// Takes the next step from the waiting phase.
    pub(super) fn start(&mut self, cx: &mut Context) {
        match self.try_start(cx) {
            Ok(()) => {}
            Err(Blocked::Pending(fault)) => self.fault = fault.or(self.fault.take()),
            Err(Blocked::Fault(fault)) => {
                self.fault = Some(fault.clone());
                self.pause(cx, fault);
            }
        }
    }

    pub(super) fn try_start(&mut self, cx: &mut Context) -> Result<(), Blocked> {
        let names = self.names.clone();
        let side = names.side;
        let mapping = &names.mapping;
        self.placement.handover = None;
        self.placement.heir = None;
        let listed = queues_on(route(cx, side, &mapping.source.topic)?, &self.queue.broker);
        // A broker loses its last known address only when another broker takes that address.
        let is_replaced = listed.is_none() && cx.cluster(side).routes.master(&self.queue.broker).is_none();
        if is_replaced
            || cx.sources[names.index].is_former(&self.queue.broker)
            || listed.is_some_and(|queues| mapping.source.lite.is_none() && queues.read_queues <= self.queue.id)
        {
            self.phase = Phase::Retired;
            self.fault = None;
            self.source = None;
            self.reader.long_poll = None;
            return Ok(());
        }
        let source_queues = listed.map_or(1, |queues| queues.read_queues).max(1);
        self.source = Some(self.address(cx, side, master(cx, side, &self.queue.broker)?));
        if self.placement.name.is_empty() || self.placement.is_dirty {
            let action = if self.placement.is_dirty { Action::PrepareSave } else { Action::Recall };
            let brokers = self.choice_brokers(cx)?;
            self.take_step(cx, PlacementStep { action, brokers });
            return Ok(());
        }
        if [names.sources_key, names.start_key].into_iter().flatten().any(|key| cx.saved.exists(key).is_none()) {
            return Err(Blocked::Pending(self.store_id(cx).err().flatten().cloned()));
        }
        if self.placement.needs_start && names.start_key.and_then(|key| cx.saved.exists(key)) == Some(false) {
            self.take_floor_step(cx, floor::FloorStep::Start);
            return Ok(());
        }
        // A backup that is taken before the first connection must have the origin too.
        if core::mem::take(&mut self.placement.needs_start) && side == Side::Local {
            self.placement.is_dirty = true;
            return self.try_start(cx);
        }
        let Some(target) = self.placement.choice.target.clone() else { return self.survey(cx, source_queues) };
        self.store = match self.store_id(cx) {
            Ok(store) => store,
            // An outward lane must not wait for space in the log, because only its progress frees any.
            Err(Some(fault)) if side == Side::Local && fault.state == BridgeState::Paused => None,
            Err(Some(fault)) if fault.state == BridgeState::Offline => return Err(Blocked::Fault(fault.clone())),
            Err(_) if side == Side::Remote && cx.cluster(Side::Local).routes.master(&target.broker).is_none() => {
                return Err(away(Side::Local, &target.broker));
            }
            Err(fault) => return Err(Blocked::Pending(fault.cloned())),
        };
        self.connect(cx, &target, source_queues)
    }

    /// Opens the lane on its target, or looks for the target's log.
    fn connect(&mut self, cx: &mut Context, target: &Target, source_queues: i32) -> Result<(), Blocked> {
        let names = self.names.clone();
        let side = names.side.other();
        let topic = &names.mapping.destination.topic;
        self.await_current_route(cx)?;
        let queues = queues_on(route(cx, side, topic)?, &target.broker).cloned();
        if queues.is_none() && side == Side::Remote && self.follow_log(cx, target)? {
            return Ok(());
        }
        self.placement.may_create_topic = queues.is_none();
        self.placement.queue_count = match queues {
            Some(queues) if is_writable(&queues) => queues.write_queues,
            Some(_) if self.must_leave(cx) => {
                self.placement.handover = Some(Handover::ReadOnly);
                i32::MAX
            }
            Some(_) => {
                let problem = format!("is read-only on broker '{}'; give it write permission there", target.broker);
                return Err(paused(side, topic, &problem));
            }
            None => {
                cx.cluster_mut(side).routes.track(TEMPLATE_TOPIC);
                let template = queues_on(route(cx, side, TEMPLATE_TOPIC)?, &target.broker);
                template
                    .map_or(i32::MAX, |queues| queues.write_queues)
                    .min(source_queues.max(target.queue_id + 1))
                    .max(1)
            }
        };
        self.placement.choice.target =
            Some(Target { queue_id: target.queue_id % self.placement.queue_count, ..target.clone() });
        self.destination = Some(self.address(cx, side, master(cx, side, &target.broker)?));
        self.open(cx);
        Ok(())
    }

    /// Returns whether the lane has applied and saved its start position, if it needed one.
    pub fn has_started(&self) -> bool {
        self.is_retired() || !self.placement.name.is_empty() && !self.placement.needs_start && !self.placement.is_dirty
    }

    /// Returns the store ID on the lane's local broker.
    pub(super) fn store_id<'a>(&self, cx: &'a Context) -> Result<Option<u64>, Option<&'a Fault>> {
        let target = self.placement.choice.target.as_ref().filter(|_| self.queue.side == Side::Remote);
        cx.saved.store_id(target.map_or(&self.queue.broker, |target| &target.broker))
    }

    /// Returns the local brokers that store the choice.
    fn choice_brokers(&self, cx: &Context) -> Result<Vec<(String, Arc<str>)>, Blocked> {
        if self.queue.side == Side::Local {
            return Ok(Vec::from([(self.queue.broker.clone(), master(cx, Side::Local, &self.queue.broker)?)]));
        }
        let brokers = masters(route(cx, Side::Local, ALL_BROKERS)?);
        if brokers.is_empty() {
            let message = "no master broker is registered with the local NameServer; start the local broker".into();
            return Err(Blocked::Fault(Fault::new(BridgeState::Offline, message)));
        }
        Ok(brokers)
    }

    /// Picks a destination by hash, and checks the other brokers of the topic for entries of the lane.
    fn survey(&mut self, cx: &mut Context, source_queues: i32) -> Result<(), Blocked> {
        let names = self.names.clone();
        let side = self.queue.side.other();
        let destination = &names.mapping.destination;
        let existing = route(cx, side, &destination.topic)?.clone();
        if let Some(broker) = existing.brokers.iter().find(|broker| broker.master().is_none()) {
            return Err(away(side, &broker.name));
        }
        let sources = route(cx, self.queue.side, &self.names.mapping.source.topic)?.queues.clone();
        let mut home = lite_broker(&existing);
        let is_lite = self.needs_home(&existing);
        if let Some(broker) = home.filter(|broker| is_lite && is_absent(&existing, broker)) {
            return Err(away(side, broker));
        }
        let mut candidates = existing.queues.clone();
        candidates.retain(|queues| !is_absent(&existing, &queues.broker));
        // A migration keeps each queue's broker and ID, so that a key's new messages follow its backlog. Many edges with
        // one default name must not crowd the center's broker of that name.
        let is_migration = cx.config.standalone && (side == Side::Local || sources.len() > 1);
        let absent = existing.queues.iter().find(|queues| is_absent(&existing, &queues.broker));
        if let Some(absent) = absent.filter(|_| candidates.is_empty() || is_migration) {
            return Err(away(side, &absent.broker));
        }
        self.placement.may_create_topic = candidates.is_empty();
        if self.placement.may_create_topic {
            cx.cluster_mut(side).routes.track(TEMPLATE_TOPIC);
            // The topic's empty route may date from a restart, so it must be newer than the template's.
            if side == Side::Remote && !route(cx, side, TEMPLATE_TOPIC)?.brokers.is_empty() {
                if self.placement.stale_routes.is_none() {
                    self.require_current_route(cx);
                }
                self.await_current_route(cx)?;
            }
            let template = route(cx, side, TEMPLATE_TOPIC)?;
            home = lite_broker(template);
            candidates.clone_from(&template.queues);
            for queues in &mut candidates {
                queues.write_queues = queues.write_queues.min(source_queues);
            }
        }
        candidates.retain(|queues| is_writable(queues) && (!is_lite || home == Some(&queues.broker)));
        let spread = mix_text(self.placement.choice.origin, &cx.config.name) >> 1;
        let is_own = |queues: &QueueData| queues.broker == self.queue.broker;
        // Producers sort brokers by name, so equally many brokers correspond in that order.
        let rank = if sources.len() == candidates.len() { &sources } else { &candidates }.iter().position(is_own);
        let same = rank.filter(|_| is_migration).map(|rank| &candidates[rank]);
        let Some(queues) =
            same.or(candidates.get(((spread + self.queue.id as u64) % candidates.len().max(1) as u64) as usize))
        else {
            let missing = "does not exist, and no broker creates topics automatically; create it, or start its broker";
            let problem = if existing.brokers.is_empty() { missing } else { "is read-only; give it write permission" };
            return Err(paused(side, &destination.topic, problem));
        };
        let slot = match &destination.lite {
            Some(name) => java_hash(name).unsigned_abs().into(),
            None if let Some(id) = self.placement.former_queue => id as u64,
            // Queue ids are kept, unless many small sources would then crowd the first queues of a large topic.
            None if same.is_some() || queues.write_queues <= source_queues => self.queue.id as u64,
            None => (spread >> 16) + self.queue.id as u64,
        };
        let target = Target { broker: queues.broker.clone(), queue_id: (slot % queues.write_queues as u64) as i32 };
        // The template's route may still list a broker that has been renamed.
        master(cx, side, &target.broker)?;
        let mut brokers = masters(&existing);
        brokers.retain(|(name, _)| *name != target.broker);
        self.placement.candidate = Some(target);
        self.take_step(cx, PlacementStep { action: Action::Survey, brokers });
        Ok(())
    }

    /// Starts to verify the queue of a lane that has `end` entries. Returns `false` if that is unnecessary.
    pub(super) fn verify_queue(&mut self, cx: &mut Context, end: u64) -> bool {
        let target = self.placement.choice.target.as_ref().filter(|_| self.placement.is_queue_unverified && end > 0);
        let side = self.queue.side.other();
        let Some(broker) = target.and_then(|it| Some((it.broker.clone(), master(cx, side, &it.broker).ok()?))) else {
            self.placement.is_queue_unverified = false;
            return false;
        };
        let action = Action::FindQueue(end.saturating_sub(MAX_READ.into()));
        self.take_step(cx, PlacementStep { action, brokers: Vec::from([broker]) });
        true
    }

    /// Starts to verify the floor of a lane that has `end` entries. Returns `false` if that is unnecessary.
    pub(super) fn verify_floor(&mut self, cx: &mut Context, end: u64) -> bool {
        self.placement.is_floor_unverified &= end > 0;
        let Some(address) = self.destination.clone().filter(|_| self.placement.is_floor_unverified) else {
            return false;
        };
        let broker = self.placement.choice.target.as_ref().map_or_default(|it| it.broker.clone());
        self.take_step(cx, PlacementStep { action: Action::FindStart, brokers: Vec::from([(broker, address)]) });
        true
    }

    /// Sends the step's request to its first broker, or finishes the step if no broker is left.
    pub(super) fn take_step(&mut self, cx: &mut Context, step: PlacementStep) {
        let Some((broker, address)) = step.brokers.first() else {
            match step.action {
                Action::Recall => {
                    self.placement.choice.origin = mix_text(0, &self.queue.broker);
                    self.placement.needs_start = true;
                    self.name_lane(cx);
                }
                Action::Survey => {
                    let routes = &cx.cluster(self.queue.side.other()).routes;
                    let choice = &mut self.placement.choice;
                    let target = self.placement.candidate.take().filter(|it| routes.master(&it.broker).is_some());
                    choice.target = target;
                    choice.replaced_at = 0;
                    choice.peers = Vec::new();
                    // A restored edge may have lost the choice under which it left a replaced or read-only log.
                    let topic = &self.names.mapping.destination.topic;
                    let is_shrinking = routes.get(topic).is_some_and(|route| !route.queues.iter().all(is_writable));
                    let has_changed = is_shrinking || !routes.replaced(topic).is_empty();
                    self.placement.may_have_sent |= choice.generation == 0 && has_changed;
                    self.placement.is_dirty = true;
                    self.placement.is_queue_unverified = true;
                    self.record_destination(cx);
                }
                Action::Locate => {}
                Action::FindStart => self.placement.is_floor_unverified = false,
                Action::FindQueue(_) => self.placement.is_queue_unverified = false,
                Action::PrepareSave | Action::Save(_) => self.placement.is_dirty = false,
            }
            self.phase = Phase::Waiting(Instant(0));
            return self.start(cx);
        };
        let lane = self.names.choice_lane(&cx.config.name, self.queue.id, &self.queue.broker);
        let topic = cx.dead_letter_topic.clone();
        let writer = cx.writer.clone();
        let topic = &*topic;
        let lane = &*lane;
        let position = self.choice_for(broker).encode();
        let (side, request) = match step.action {
            Action::Survey | Action::Locate | Action::FindStart => {
                let topic = &*self.names.destination;
                let lane = &*self.placement.name;
                (self.queue.side.other(), LaneRequest::Read { topic, lane, from: 0, max: 1 })
            }
            Action::FindQueue(from) => {
                let topic = &*self.names.destination;
                let lane = &*self.placement.name;
                (self.queue.side.other(), LaneRequest::Read { topic, lane, from, max: MAX_READ })
            }
            Action::Save(end) => (Side::Local, LaneRequest::Mark { topic, lane, end, position: &position }),
            _ => (Side::Local, LaneRequest::Open { topic, lane, writer: &writer, durable: true }),
        };
        self.awaited = Some(self.send(cx, side, address, &Request::Lane(request)));
        self.phase = Phase::Placing(step);
    }

    pub(super) fn on_placement_response(
        &mut self,
        cx: &mut Context,
        mut step: PlacementStep,
        response: &Response<'_>,
    ) -> Result<(), Fault> {
        let broker = step.brokers.first().map_or_default(|(name, _)| name.clone());
        let state = || LaneState::decode(response.body).map_err(|_| self.malformed("an invalid lane state"));
        match (response.code, step.action) {
            // Without a saved floor, each restart would skip to a new start position.
            (Code::REQUEST_CODE_NOT_SUPPORTED, Action::Recall) if self.names.start_key.is_some() => {
                let message =
                    format!("local broker '{broker}' cannot save a start position; remove it from the mapping");
                return Err(Fault::new(BridgeState::Paused, message));
            }
            // The limit on lanes applies only to a lane that does not exist.
            (Code::REQUEST_CODE_NOT_SUPPORTED, _) | (Code::LMQ_QUOTA_EXCEEDED, Action::Recall) => {}
            (Code::SUCCESS, Action::Recall) => {
                if let Some(mut choice) = state()?.last.as_ref().and_then(|entry| Choice::parse(&entry.position)) {
                    if let Some(target) = choice.target.as_mut().filter(|target| target.broker == THIS_BROKER) {
                        target.broker = broker;
                    }
                    self.placement.may_have_sent = choice.target.is_some();
                    self.placement.choice = choice;
                    self.name_lane(cx);
                    self.placement.is_saved = true;
                    self.phase = Phase::Waiting(Instant(0));
                    return Ok(());
                }
            }
            (Code::SUCCESS, Action::Survey | Action::Locate) => {
                let entries = decode_entries(response.body).map_err(|_| self.malformed("invalid lane entries"))?;
                if !entries.is_empty() {
                    match &mut self.placement.candidate {
                        Some(candidate) if step.action == Action::Survey => candidate.broker = broker,
                        _ => self.rename_target(cx, &broker),
                    }
                    step.brokers.truncate(1);
                }
            }
            (Code::SUCCESS, Action::FindQueue(_)) => {
                let entries = decode_entries(response.body).map_err(|_| self.malformed("invalid lane entries"))?;
                if let Some(queue_id) = entries.iter().rev().find_map(|entry| entry.queue_id) {
                    self.placement.correct_queue(&broker, queue_id.into());
                }
            }
            (Code::SUCCESS, Action::FindStart) => {
                let entries = decode_entries(response.body).map_err(|_| self.malformed("invalid lane entries"))?;
                // The lane must resend its own copies if the target loses them. A marker stands for no copy.
                let start = entries
                    .first()
                    .and_then(|it| Some(Position::parse(&it.position)?.offset + u64::from(it.queue_id.is_none())));
                if let Some(start) =
                    start.filter(|start| self.placement.choice.floor.is_some_and(|it| *start <= it.position.offset))
                {
                    self.placement.handover = None;
                    self.set_floor_below(cx, start);
                    return Ok(());
                }
            }
            (Code::SUCCESS, Action::PrepareSave) => {
                step.action = Action::Save(state()?.end);
                self.take_step(cx, step);
                return Ok(());
            }
            (Code::SUCCESS, Action::Save(_)) => self.placement.is_saved = true,
            (Code::SERVICE_NOT_AVAILABLE, Action::Save(_)) | (Code::LMQ_QUOTA_EXCEEDED, Action::PrepareSave)
                if self.names.start_key.is_none_or(|key| cx.saved.exists(key) == Some(true)) =>
            {
                self.placement.is_deferred = true;
            }
            (_, Action::Survey | Action::Locate | Action::FindQueue(_) | Action::FindStart) => {
                let request = format!("cannot look for the lane on {} broker '{broker}'", self.queue.side.other());
                return Err(Fault::refused(&request, response, "the bridge needs Pub on the destination topic"));
            }
            _ => {
                let request = format!("cannot save the lane's destination on local broker '{broker}'");
                return Err(Fault::refused(&request, response, &format!("the bridge needs Sub on group {}", cx.group)));
            }
        }
        if let Action::Save(_) = step.action {
            step.action = Action::PrepareSave;
        }
        step.brokers.drain(..1.min(step.brokers.len()));
        self.take_step(cx, step);
        Ok(())
    }

    pub(super) fn name_lane(&mut self, cx: &Context) {
        let Choice { origin, generation, .. } = self.placement.choice;
        let (id, name) = self.names.lane(&cx.config.name, self.queue.id, origin);
        self.placement.id = id;
        self.placement.name = if generation > 0 { format!("{name}:{generation}") } else { name };
    }

    /// Returns the choice as it is saved on the local broker `saved_on`.
    fn choice_for(&self, saved_on: &str) -> Choice {
        let mut choice = self.placement.choice.clone();
        if let Some(target) =
            choice.target.as_mut().filter(|to| self.queue.side == Side::Remote && to.broker == saved_on)
        {
            target.broker = THIS_BROKER.into();
        }
        choice
    }
}

pub fn route<'a>(cx: &'a Context, side: Side, topic: &str) -> Result<&'a TopicRoute, Blocked> {
    let routes = &cx.cluster(side).routes;
    routes.get(topic).ok_or_else(|| Blocked::Pending(routes.fault(topic).cloned()))
}

fn master(cx: &Context, side: Side, broker: &str) -> Result<Arc<str>, Blocked> {
    cx.cluster(side).routes.master(broker).cloned().ok_or_else(|| away(side, broker))
}

pub fn masters(route: &TopicRoute) -> Vec<(String, Arc<str>)> {
    route.brokers.iter().filter_map(|broker| Some((broker.name.clone(), broker.master()?.into()))).collect()
}

pub fn queues_on<'a>(route: &'a TopicRoute, broker: &str) -> Option<&'a QueueData> {
    route.queues.iter().find(|queues| queues.broker == broker && !is_absent(route, broker))
}

pub fn is_writable(queues: &QueueData) -> bool {
    queues.perm & WRITE != 0 && queues.write_queues > 0
}

pub fn away(side: Side, broker: &str) -> Blocked {
    let remedy = if side == Side::Remote { RETIRE_REMEDY } else { "rename the bridge if the broker was retired" };
    let message =
        format!("{side} broker '{broker}' has no master for the topic; its lanes wait until you start it, or {remedy}");
    Blocked::Fault(Fault::new(BridgeState::Offline, message))
}

fn paused(side: Side, topic: &str, problem: &str) -> Blocked {
    Blocked::Fault(Fault::new(BridgeState::Paused, format!("the {side} topic '{topic}' {problem}")))
}
