//! Follows an outward lane's destination through changes of the remote cluster.
//!
//! The destination is the log that has the lane's entries, whatever its broker is called. The lane follows that log to
//! a new name, waits for it while it is down, and leaves it only in a [`Handover`].

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::placement::{is_absent, lite_broker, recorded_home};
use skylark_core::wire::body::{QueueData, TopicRoute};

use super::Lane;
use super::choice::Target;
use super::floor::Handover;
use super::place::{Blocked, PlacementStep, away, is_writable, masters, queues_on, route};
use crate::config::Side;
use crate::context::Context;
use crate::position::mix_text;
use crate::record::LiteRule;
use crate::routes::TEMPLATE_TOPIC;

/// Maximum number of peers in a choice, which must fit in a marker.
const MAX_PEERS: usize = 32;

impl Lane {
    /// Acts on a remote target that the route omits. Returns `false` if the lane should keep trying its last address.
    pub(super) fn follow_log(&mut self, cx: &mut Context, target: &Target) -> Result<bool, Blocked> {
        cx.cluster_mut(Side::Remote).routes.track(TEMPLATE_TOPIC);
        let mut others = masters(route(cx, Side::Remote, TEMPLATE_TOPIC)?);
        let mut brokers = self.destination_masters(cx);
        let choice = &self.placement.choice;
        if brokers.is_empty() || brokers.iter().any(|(name, _)| *name == target.broker) {
            return Ok(false);
        }
        // A restored log may lack the topic.
        others.retain(|other| other.0 != target.broker && !brokers.contains(other));
        brokers.append(&mut others);
        brokers.retain(|(name, _)| !choice.peers.contains(&short_hash(name)));
        if !core::mem::replace(&mut self.placement.has_located, true) {
            // An empty route may date from a restart, and would hide that these brokers have replaced the target.
            if route(cx, Side::Remote, &self.names.mapping.destination.topic)?.brokers.is_empty() {
                self.require_current_route(cx);
            }
            self.take_step(cx, PlacementStep::locate(brokers));
            return Ok(true);
        }
        let routes = &cx.cluster(Side::Remote).routes;
        let new_name = routes.new_name(&target.broker);
        let at_address = routes.name_at(|at| mix_text(0, at) == choice.address);
        let heir = brokers.iter().find(|(name, _)| new_name == Some(name) || at_address == Some(name));
        let current = route(cx, Side::Remote, &self.names.mapping.destination.topic)?;
        let listed = &current.queues;
        let is_down = listed.iter().any(|queues| queues.broker == target.broker);
        if self.is_replaced(cx) && !is_down {
            self.require_all_brokers(cx)?;
            self.placement.handover = Some(Handover::Retired);
            self.has_lanes = Some(true);
            self.destination = None;
            self.search_by_key(cx);
            return Ok(true);
        } else if let Some((name, _)) = heir {
            self.rename_target(cx, name);
        } else if choice.remote != mix_text(0, &cx.config.remote_label) && !is_down {
            // Only the topic's brokers know whether they have replaced the target.
            if let Some(absent) = listed.first().filter(|_| current.brokers.is_empty()) {
                return Err(away(Side::Remote, &absent.broker));
            }
            self.placement.choice.target = None;
        } else {
            self.placement.has_located = false;
            return Ok(false);
        }
        self.try_start(cx).map(|()| true)
    }

    pub(super) fn rename_target(&mut self, cx: &mut Context, name: &str) {
        if let Some(target) = &mut self.placement.choice.target {
            cx.cluster_mut(Side::Remote).routes.record_rename(&target.broker, name);
            target.broker = name.into();
            self.destination = None;
            self.placement.is_dirty = true;
        }
        self.record_destination(cx);
    }

    /// Handles a remote broker without the entries that the lane may have written: it has lost them, or it is another
    /// log. Only a current route tells which.
    pub(super) fn on_entries_missing(&mut self, cx: &mut Context) {
        if self.placement.stale_routes.take().is_none() {
            self.require_current_route(cx);
            return self.restart(Instant(0));
        }
        if let Err(Blocked::Fault(fault)) = self.require_all_brokers(cx) {
            return self.pause(cx, fault);
        }
        let handover = if self.is_replaced(cx) { Handover::Replaced } else { Handover::Unknown };
        self.placement.handover = self.placement.handover.max(Some(handover));
        self.search_by_key(cx);
    }

    /// Makes the lane wait for a new route of its remote topic before it connects.
    pub(super) fn require_current_route(&mut self, cx: &mut Context) {
        let routes = &mut cx.cluster_mut(Side::Remote).routes;
        let topic = &self.names.mapping.destination.topic;
        routes.refresh(topic);
        self.placement.stale_routes = Some(routes.count(topic));
    }

    pub(super) fn await_current_route(&self, cx: &Context) -> Result<(), Blocked> {
        let routes = &cx.cluster(Side::Remote).routes;
        let topic = &self.names.mapping.destination.topic;
        if self.placement.stale_routes == Some(routes.count(topic)) {
            return Err(Blocked::Pending(routes.fault(topic).cloned()));
        }
        Ok(())
    }

    /// Fails if the target was replaced and a broker is down that may have the migrated copies.
    fn require_all_brokers(&self, cx: &Context) -> Result<(), Blocked> {
        let route = route(cx, Side::Remote, &self.names.mapping.destination.topic)?;
        let absent = route.queues.iter().find(|queues| is_absent(route, &queues.broker) && self.is_replaced(cx));
        absent.map_or(Ok(()), |queues| Err(away(Side::Remote, &queues.broker)))
    }

    /// Returns whether an operator has retired or migrated the remote target since the lane last used it.
    fn is_replaced(&self, cx: &Context) -> bool {
        let routes = &cx.cluster(Side::Remote).routes;
        let choice = &self.placement.choice;
        let replaced_at = |to: &Target| routes.replaced_at(&self.names.mapping.destination.topic, &to.broker);
        choice.target.as_ref().map_or(0, replaced_at) > choice.replaced_at
    }

    /// Returns whether the remote target is read-only or replaced, and another broker can take the lane.
    pub(super) fn must_leave(&self, cx: &Context) -> bool {
        let route = cx.cluster(Side::Remote).routes.get(&self.names.mapping.destination.topic);
        let (Side::Local, Some(route), Some(target)) = (self.queue.side, route, &self.placement.choice.target) else {
            return false;
        };
        let can_take =
            |it: &QueueData| is_writable(it) && (!self.needs_home(route) || lite_broker(route) == Some(&it.broker));
        queues_on(route, &target.broker).map_or(self.is_replaced(cx), |queues| !is_writable(queues))
            && route.queues.iter().any(can_take)
    }

    /// Returns whether the copies must go to the home of the destination's lite topics.
    pub(super) fn needs_home(&self, route: &TopicRoute) -> bool {
        let keeps_lite = matches!(self.names.lite, LiteRule::Keep) && !route.brokers.is_empty();
        self.names.mapping.destination.lite.is_some() || keeps_lite && recorded_home(route).is_some()
    }

    /// Notes what identifies the remote target now. Returns whether the choice has to be saved.
    pub(super) fn record_destination(&mut self, cx: &Context) -> bool {
        let routes = &cx.cluster(Side::Remote).routes;
        let mut choice = self.placement.choice.clone();
        let (Side::Local, Some(Target { broker, .. })) = (self.queue.side, &self.placement.choice.target) else {
            return false;
        };
        choice.remote = mix_text(0, &cx.config.remote_label);
        choice.address = routes.master(broker).map_or(choice.address, |address| mix_text(0, address));
        // A list without the target may have the target under a new name.
        let masters =
            Some(self.destination_masters(cx)).filter(|masters| masters.iter().any(|(name, _)| name == broker));
        for (name, _) in masters.unwrap_or_default() {
            if name == *broker {
                let replaced_at = routes.replaced_at(&self.names.mapping.destination.topic, broker);
                choice.replaced_at = choice.replaced_at.max(replaced_at);
            } else if choice.peers.len() < MAX_PEERS && !choice.peers.contains(&short_hash(&name)) {
                choice.peers.push(short_hash(&name));
            }
        }
        self.placement.is_dirty |= choice != self.placement.choice;
        self.placement.choice = choice;
        self.placement.is_dirty
    }

    /// Returns the masters that have the remote topic, or else those that would create it.
    pub(super) fn destination_masters(&self, cx: &Context) -> Vec<(String, Arc<str>)> {
        let routes = &cx.cluster(Side::Remote).routes;
        let existing = routes.get(&self.names.mapping.destination.topic).filter(|route| !route.brokers.is_empty());
        existing.or(routes.get(TEMPLATE_TOPIC)).map_or_default(masters)
    }
}

fn short_hash(name: &str) -> u64 {
    mix_text(0, name) >> 44
}
