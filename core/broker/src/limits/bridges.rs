//! Decides which claims pause a bridge when space is short: holds, and unread messages of the bridge's own topics. For
//! all other claims, the bridge is an ordinary producer.

use skylark_core::ids::LogPos;
use skylark_core::prelude::*;
use skylark_core::wire::body::bridge::{BridgedTopic, Direction};
use skylark_store::Store;

use crate::Broker;
use crate::limits::state::{Blocker, Claim};
use crate::state::tables::topics::RETRY;

/// A bridge, and the topic of its send.
#[derive(Clone, Copy)]
pub(crate) struct BridgeSend<'a> {
    pub name: &'a str,
    pub topic: &'a str,
}

impl<S: Store> Broker<S> {
    /// Returns whether retention is blocked below `needed`, but by no claim that pauses this bridge. Starts another
    /// retention run if the last one's findings are outdated.
    pub(crate) fn may_bridge_pass(&mut self, send: BridgeSend<'_>, needed: LogPos) -> bool {
        if self.limits.blocker.as_ref().is_none_or(|blocker| blocker.is_released) {
            return false;
        }
        match self.obstacle_of(send) {
            Some(obstacle) if self.is_claimed(obstacle) => {}
            None if needed <= self.limits.obstacles_end => return true,
            _ => self.release_blocker(),
        }
        false
    }

    /// Returns the message that pauses a bridge, as of the last retention run.
    pub(crate) fn obstacle_of(&self, send: BridgeSend<'_>) -> Option<&Blocker> {
        let found = self.limits.obstacles.iter().find(|obstacle| {
            let Claim { group, topic, is_hold, .. } = &obstacle.message.claim;
            // A retry can be a message of any topic that its group consumes.
            let topics = if topic.starts_with(RETRY) { self.tables.offsets.topics(group) } else { vec![&**topic] };
            let is_own = |topic| topic == send.topic || self.is_destination(send.name, topic);
            *is_hold || obstacle.bridge == send.name || topics.into_iter().any(is_own)
        });
        found.map(|obstacle| &obstacle.message)
    }

    /// Returns whether the bridge `name` has reported that it copies to `topic` in this cluster.
    fn is_destination(&self, name: &str, topic: &str) -> bool {
        let lists = |mappings: &[BridgedTopic], direction| {
            mappings.iter().any(|it| it.direction == direction && it.destination.split('/').next() == Some(topic))
        };
        let mut remote = self.tables.edges.rows.values().map(|edge| &edge.report);
        let mut local = self.bridges.0.values().map(|report| &report.status);
        remote.any(|report| report.name == name && lists(&report.topics, Direction::Out))
            || local.any(|status| status.name == name && lists(&status.topics, Direction::In))
    }
}
