//! Chooses a lane's name and destination, and saves the choice on the local cluster.
//!
//! The destination's broker stores the lane's position, so a lane that moved to another broker would start over. The
//! choice is therefore the content of a marker, in a second durable lane. An outward lane saves it on its source's
//! broker, and an inward lane on every local master. Without a saved choice, the lane first looks for its entries on
//! the destination's brokers.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use skylark_core::record::java_hash;
use skylark_core::time::Instant;
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::body::lane::{LaneState, decode_entries};
use skylark_core::wire::body::placement::{is_absent, lite_broker, recorded_home};
use skylark_core::wire::body::{QueueData, TopicRoute};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Lane as LaneRequest, Request};
use skylark_core::wire::response::Response;

use super::{Lane, Phase};
use crate::cluster::Fault;
use crate::config::Side;
use crate::context::Context;
use crate::position::{mix, mix_text};
use crate::record::LiteRule;
use crate::routes::{ALL_BROKERS, TEMPLATE_TOPIC, WRITE};

/// In a saved choice, the name of the broker that stores the choice. A restored backup can give a broker a new name.
const THIS_BROKER: &str = ".";

/// A lane's identity and destination.
#[derive(Debug, Default)]
pub struct Placement {
    /// The hash of the source broker's name when the lane was first used, or `None` until the saved choice is known.
    origin: Option<u64>,
    /// The hash that identifies the lane in its positions.
    pub id: u64,
    /// The lane's name at the destination.
    pub name: String,
    pub target: Option<Target>,
    /// The target to use unless a survey finds the lane on another broker.
    candidate: Option<Target>,
    /// Whether the origin or the target has yet to be saved.
    is_dirty: bool,
    /// Whether a broker had no space for the choice. The lane copies anyway, which frees space, and saves it later.
    is_deferred: bool,
    /// Whether a local broker has stored the choice. Apache's cannot.
    pub is_saved: bool,
    /// The number of write queues of the destination's topic on its broker, or the number to create.
    pub queue_count: i32,
    /// Whether the destination's route lacks the broker, so that a send may have to create the topic.
    pub may_create_topic: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub broker: String,
    pub queue_id: i32,
}

/// A request to the first of some brokers. The others follow.
#[derive(Debug)]
pub struct Step {
    action: Action,
    brokers: Vec<(String, Arc<str>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Reads the saved choice.
    Recall,
    /// Checks whether a destination broker has entries of the lane.
    Survey,
    /// Gets the end of the lane of the saved choice.
    PrepareSave,
    /// Saves the choice at this index.
    Save(u64),
}

/// A saved choice: `ORIGIN:REMOTE:QUEUE:BROKER`. The broker is empty until one is chosen.
#[derive(Debug, PartialEq, Eq)]
struct Choice<'a> {
    origin: u64,
    /// The hash of the remote cluster's address.
    remote: u64,
    queue_id: i32,
    broker: &'a str,
}

/// The reason why a lane cannot start.
enum Blocked {
    /// A request for a route or the store ID has not succeeded yet. It is retried by itself.
    Pending(Option<Fault>),
    Fault(Fault),
}

impl Placement {
    /// Makes the next attempt save a choice that could not be saved before.
    pub fn retry_saving(&mut self) {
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

    fn try_start(&mut self, cx: &mut Context) -> Result<(), Blocked> {
        let (side, mapping) = (self.queue.side, &self.names.mapping);
        let listed = queues_on(route(cx, side, &mapping.source.topic)?, &self.queue.broker);
        // A broker loses its last known address only when another broker takes that address.
        let is_replaced = listed.is_none() && cx.cluster(side).routes.master(&self.queue.broker).is_none();
        if is_replaced
            || listed.is_some_and(|queues| mapping.source.lite.is_none() && queues.read_queues <= self.queue.id)
        {
            (self.phase, self.fault) = (Phase::Retired, None);
            return Ok(());
        }
        let source_queues = listed.map_or(1, |queues| queues.read_queues).max(1);
        self.source = Some(self.address(cx, side, master(cx, side, &self.queue.broker)?));
        if self.placement.origin.is_none() || self.placement.is_dirty {
            let action = if self.placement.is_dirty { Action::PrepareSave } else { Action::Recall };
            let brokers = self.choice_brokers(cx)?;
            self.take_step(cx, Step { action, brokers });
            return Ok(());
        }
        let Some(target) = self.placement.target.clone() else { return self.survey(cx, source_queues) };
        let (side, topic) = (side.other(), &mapping.destination.topic);
        let queues = queues_on(route(cx, side, topic)?, &target.broker).cloned();
        self.placement.may_create_topic = queues.is_none();
        self.placement.queue_count = match queues {
            Some(queues) if is_writable(&queues) => queues.write_queues,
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
        self.placement.target =
            Some(Target { queue_id: target.queue_id % self.placement.queue_count, ..target.clone() });
        self.destination = Some(self.address(cx, side, master(cx, side, &target.broker)?));
        self.store = match self.store_id(cx) {
            Ok(store) => store,
            // An outward lane must not wait for space in the log, because only its progress frees any.
            Err(Some(fault)) if self.queue.side == Side::Local && fault.state == BridgeState::Paused => None,
            Err(Some(fault)) if fault.state == BridgeState::Offline => return Err(Blocked::Fault(fault.clone())),
            Err(fault) => return Err(Blocked::Pending(fault.cloned())),
        };
        self.open(cx);
        Ok(())
    }

    /// Returns the store ID on the lane's local broker.
    pub(super) fn store_id<'a>(&self, cx: &'a Context) -> Result<Option<u64>, Option<&'a Fault>> {
        let target = self.placement.target.as_ref().filter(|_| self.queue.side == Side::Remote);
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
        let (side, destination) = (self.queue.side.other(), &self.names.mapping.destination);
        let existing = route(cx, side, &destination.topic)?.clone();
        if let Some(broker) = existing.brokers.iter().find(|broker| broker.master().is_none()) {
            return Err(away(side, &broker.name));
        }
        let source_brokers = route(cx, self.queue.side, &self.names.mapping.source.topic)?.queues.len();
        let mut home = lite_broker(&existing);
        let keeps_lite = matches!(self.names.lite, LiteRule::Keep) && !existing.brokers.is_empty();
        let is_lite = destination.lite.is_some() || keeps_lite && recorded_home(&existing).is_some();
        if let Some(broker) = home.filter(|broker| is_lite && is_absent(&existing, broker)) {
            return Err(away(side, broker));
        }
        let mut candidates = existing.queues.clone();
        candidates.retain(|queues| !is_absent(&existing, &queues.broker));
        self.placement.may_create_topic = candidates.is_empty();
        if self.placement.may_create_topic {
            cx.cluster_mut(side).routes.track(TEMPLATE_TOPIC);
            let template = route(cx, side, TEMPLATE_TOPIC)?;
            home = lite_broker(template);
            candidates.clone_from(&template.queues);
            for queues in &mut candidates {
                queues.write_queues = queues.write_queues.min(source_queues);
            }
        }
        candidates.retain(|queues| is_writable(queues) && (!is_lite || home == Some(&queues.broker)));
        let spread = mix_text(self.placement.origin.unwrap_or(0), &cx.config.name) >> 1;
        // A migration keeps each queue's broker and ID, so that a key's new messages follow its backlog. Many edges with
        // one default name must not crowd the center's broker of that name.
        let is_migration = cx.config.standalone && (side == Side::Local || source_brokers > 1);
        let same = candidates.iter().find(|it| is_migration && it.broker == self.queue.broker);
        let Some(queues) =
            same.or(candidates.get(((spread + self.queue.id as u64) % candidates.len().max(1) as u64) as usize))
        else {
            let missing = "does not exist, and no broker creates topics automatically; create it, or start its broker";
            let problem = if existing.brokers.is_empty() { missing } else { "is read-only; give it write permission" };
            return Err(paused(side, &destination.topic, problem));
        };
        let slot = match &destination.lite {
            Some(name) => java_hash(name).unsigned_abs().into(),
            // Queue ids are kept, unless many small sources would then crowd the first queues of a large topic.
            None if same.is_some() || queues.write_queues <= source_queues => self.queue.id as u64,
            None => (spread >> 16) + self.queue.id as u64,
        };
        let target = Target { broker: queues.broker.clone(), queue_id: (slot % queues.write_queues as u64) as i32 };
        let mut brokers = masters(&existing);
        brokers.retain(|(name, _)| *name != target.broker);
        self.placement.candidate = Some(target);
        self.take_step(cx, Step { action: Action::Survey, brokers });
        Ok(())
    }

    /// Sends the step's request to its first broker, or finishes the step if no broker is left.
    pub(super) fn take_step(&mut self, cx: &mut Context, step: Step) {
        let Some((broker, address)) = step.brokers.first() else {
            match step.action {
                Action::Recall => {
                    self.set_origin(cx, mix_text(0, &self.queue.broker));
                    // A backup that is taken before the first connection must have the origin too.
                    self.placement.is_dirty = self.queue.side == Side::Local;
                }
                Action::Survey => {
                    (self.placement.target, self.placement.is_dirty) = (self.placement.candidate.take(), true);
                }
                Action::PrepareSave | Action::Save(_) => self.placement.is_dirty = false,
            }
            self.phase = Phase::Waiting(Instant(0));
            return self.start(cx);
        };
        let (topic, lane, writer) = (cx.dead_letter_topic.clone(), self.choice_lane(cx), cx.writer.clone());
        let (topic, lane) = (&*topic, &*lane);
        let position = self.choice(cx, broker).encode();
        let (side, request) = match step.action {
            Action::Survey => {
                let (topic, lane) = (&*self.names.destination, &*self.placement.name);
                (self.queue.side.other(), LaneRequest::Read { topic, lane, from: 0, max: 1 })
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
        mut step: Step,
        response: &Response<'_>,
    ) -> Result<(), Fault> {
        let broker = step.brokers.first().map(|(name, _)| name.clone()).unwrap_or_default();
        let state = || LaneState::decode(response.body).map_err(|_| self.malformed("an invalid lane state"));
        match (response.code, step.action) {
            // The limit on lanes applies only to a lane that does not exist.
            (Code::REQUEST_CODE_NOT_SUPPORTED, _) | (Code::LMQ_QUOTA_EXCEEDED, Action::Recall) => {}
            (Code::SUCCESS, Action::Recall) => {
                if let Some(choice) = state()?.last.as_ref().and_then(|entry| Choice::parse(&entry.position)) {
                    self.set_origin(cx, choice.origin);
                    let is_current =
                        self.queue.side == Side::Remote || choice.remote == mix_text(0, &cx.config.remote_label);
                    let broker = if choice.broker == THIS_BROKER { broker } else { choice.broker.into() };
                    self.placement.target =
                        (is_current && !broker.is_empty()).then_some(Target { broker, queue_id: choice.queue_id });
                    (self.placement.is_saved, self.phase) = (true, Phase::Waiting(Instant(0)));
                    return Ok(());
                }
            }
            (Code::SUCCESS, Action::Survey) => {
                let entries = decode_entries(response.body).map_err(|_| self.malformed("invalid lane entries"))?;
                if let (Some(candidate), false) = (&mut self.placement.candidate, entries.is_empty()) {
                    candidate.broker = broker;
                    step.brokers.truncate(1);
                }
            }
            (Code::SUCCESS, Action::PrepareSave) => {
                step.action = Action::Save(state()?.end);
                self.take_step(cx, step);
                return Ok(());
            }
            (Code::SUCCESS, Action::Save(_)) => self.placement.is_saved = true,
            (Code::SERVICE_NOT_AVAILABLE, Action::Save(_)) | (Code::LMQ_QUOTA_EXCEEDED, Action::PrepareSave) => {
                self.placement.is_deferred = true;
            }
            (_, Action::Survey) => {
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

    /// Derives the lane's id and name. They are stored in both clusters, so the derivation must not change.
    fn set_origin(&mut self, cx: &Context, origin: u64) {
        let id = mix(self.mapping_hash(cx), origin);
        (self.placement.origin, self.placement.id) = (Some(origin), id);
        self.placement.name = format!("{}:{id:016X}", cx.config.name);
    }

    /// Returns the name of the lane that stores the choice. It does not depend on a local broker's name.
    fn choice_lane(&self, cx: &Context) -> String {
        let broker = if self.queue.side == Side::Remote { &*self.queue.broker } else { "" };
        format!("{}:{:016X}:choice", cx.config.name, mix_text(self.mapping_hash(cx), broker))
    }

    fn mapping_hash(&self, cx: &Context) -> u64 {
        let texts = [&*cx.config.name, self.queue.side.name(), &self.queue.topic, &self.names.destination];
        texts.into_iter().fold(self.queue.id as u64, mix_text)
    }

    /// Returns the choice as it is saved on the local broker `saved_on`.
    fn choice(&self, cx: &Context, saved_on: &str) -> Choice<'_> {
        let (broker, queue_id) = self.placement.target.as_ref().map_or(("", 0), |to| (&*to.broker, to.queue_id));
        Choice {
            origin: self.placement.origin.unwrap_or(0),
            remote: mix_text(0, &cx.config.remote_label),
            queue_id,
            broker: if self.queue.side == Side::Remote && broker == saved_on { THIS_BROKER } else { broker },
        }
    }
}

impl<'a> Choice<'a> {
    fn encode(&self) -> String {
        format!("{:016X}:{:016X}:{}:{}", self.origin, self.remote, self.queue_id, self.broker)
    }

    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.splitn(4, ':');
        let mut hash = || u64::from_str_radix(parts.next()?, 16).ok();
        let (origin, remote) = (hash()?, hash()?);
        Some(Self { origin, remote, queue_id: parts.next()?.parse::<u16>().ok()?.into(), broker: parts.next()? })
    }
}

fn route<'a>(cx: &'a Context, side: Side, topic: &str) -> Result<&'a TopicRoute, Blocked> {
    let routes = &cx.cluster(side).routes;
    routes.get(topic).ok_or_else(|| Blocked::Pending(routes.fault(topic).cloned()))
}

fn master(cx: &Context, side: Side, broker: &str) -> Result<Arc<str>, Blocked> {
    cx.cluster(side).routes.master(broker).cloned().ok_or_else(|| away(side, broker))
}

fn masters(route: &TopicRoute) -> Vec<(String, Arc<str>)> {
    route.brokers.iter().filter_map(|broker| Some((broker.name.clone(), broker.master()?.into()))).collect()
}

fn queues_on<'a>(route: &'a TopicRoute, broker: &str) -> Option<&'a QueueData> {
    route.queues.iter().find(|queues| queues.broker == broker && !is_absent(route, broker))
}

fn is_writable(queues: &QueueData) -> bool {
    queues.perm & WRITE != 0 && queues.write_queues > 0
}

fn away(side: Side, broker: &str) -> Blocked {
    let message = format!(
        "{side} broker '{broker}' has no master for the topic; its lanes wait until you start it, or rename the bridge if the broker was retired"
    );
    Blocked::Fault(Fault::new(BridgeState::Offline, message))
}

fn paused(side: Side, topic: &str, problem: &str) -> Blocked {
    Blocked::Fault(Fault::new(BridgeState::Paused, format!("the {side} topic '{topic}' {problem}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_matches_its_golden_vector() {
        let (choice, text) =
            (Choice { origin: 10, remote: 11, queue_id: 3, broker: "a:b" }, "000000000000000A:000000000000000B:3:a:b");
        assert_eq!((&*choice.encode(), Choice::parse(text).as_ref()), (text, Some(&choice)));
        assert_eq!(["", "A:B:-1:a", "A:B:3"].map(Choice::parse), [None, None, None]);
    }
}
