//! Applies the state of a drain to sends, reads and registrations; see docs/internals/drain.md.
//!
//! The state is in the attributes of [`DRAIN_TOPIC`], so it is saved and replicated with the topic table.

use skylark_core::ids::QueueOffset;
use skylark_core::prelude::*;
use skylark_core::wire::body::drain::{DrainState, LITE_INCOMING, LITE_MOVED, MOVED_QUEUE};
use skylark_core::wire::body::placement::{LITE_SINCE, REPLACED_BROKERS, parse_replaced};
use skylark_core::wire::body::transfer::{HistoryOrigin, IncomingQueue};
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::names::{DRAIN_TOPIC, READER_GROUP, TOOLS_GROUP};
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::{PullMessage, SendMessage, pull_flag};
use skylark_store::Store;

use super::topics::{AUTO_CREATE, DLQ, RETRY, Topics};
use crate::Broker;
use crate::state::refusals::unavailable;

pub(crate) const STATE: &str = "state";
pub(crate) const SEALED_AT: &str = "sealedAt";
/// The last value of [`SEALED_AT`], which outlasts an undo.
pub(crate) const RECALL_EPOCH: &str = "recallEpoch";
pub(crate) const PAUSED: &str = "paused";
/// The broker that has all messages of the paused lite topics, and must become their home.
#[cfg(not(target_family = "wasm"))]
pub(crate) const NEXT_HOME: &str = "nextHome";
/// Set once the other brokers may serve the history, so that the drain cannot be undone.
#[cfg(not(target_family = "wasm"))]
pub(crate) const COMMITTED: &str = "committed";
/// The brokers whose lite topics this broker has adopted, separated by semicolons.
pub(crate) const FORMER_HOMES: &str = "formerHomes";
/// Followed by a parent's name.
pub(crate) const FLOOR_PREFIX: &str = "floor.";

impl Topics {
    pub fn drain_state(&self) -> DrainState {
        self.drain_value(STATE).and_then(DrainState::parse).unwrap_or_default()
    }

    #[inline]
    pub fn drain_value(&self, key: &str) -> Option<&str> {
        self.state_attribute(DRAIN_TOPIC, key)
    }

    /// Returns a topic's attribute, or `None` without a lookup if this broker has never taken part in a drain.
    #[inline]
    fn state_attribute(&self, topic: &str, key: &str) -> Option<&str> {
        if !self.has_drain_topic() {
            return None;
        }
        self.get(topic)?.config.attributes.iter().find(|(name, _)| name == key).map(|(_, value)| &**value)
    }
}

#[cold]
pub(crate) fn lite_moving(parent: &str) -> Refusal {
    unavailable(&format!("the lite topics of [{parent}] are moving between brokers; refresh the route, then retry"))
}

impl<S: Store> Broker<S> {
    /// Returns whether this broker is active, draining or retired.
    pub fn drain_state(&self) -> DrainState {
        self.tables.topics.drain_state()
    }

    /// Returns whether this broker is retired, and was not started to be read.
    pub fn is_out_of_service(&self) -> bool {
        self.drain_state() == DrainState::Retired && !self.config.read_retired
    }

    /// Returns the brokers whose lite topics have moved to this one with their offsets.
    pub fn former_lite_homes(&self) -> impl Iterator<Item = &str> {
        self.tables.topics.drain_value(FORMER_HOMES).unwrap_or_default().split_terminator(';')
    }

    /// Returns the retired brokers that may have had a topic.
    pub fn replaced_brokers(&self, topic: &str) -> impl Iterator<Item = &str> {
        let attributes = self.topic_config(topic).into_iter().flat_map(|config| &config.attributes);
        let entries = attributes.filter(|(name, _)| name == REPLACED_BROKERS).flat_map(|(_, value)| value.split(';'));
        entries.filter_map(parse_replaced).map(|(name, _)| name)
    }

    /// Returns the origins of a topic's read-only queues that have the history of a drained broker.
    pub fn history_origins(&self, topic: &str) -> Vec<HistoryOrigin> {
        self.topic_config(topic).map_or_default(|config| {
            HistoryOrigin::list(&config.attributes).filter(|it| it.id as i32 >= config.write_queues).collect()
        })
    }

    /// Returns a value that changes whenever this broker's timer messages may move.
    pub(crate) fn recall_epoch(&self) -> Option<&str> {
        self.tables.topics.drain_value(RECALL_EPOCH)
    }

    /// Refuses a send to a sealed broker. Consumers and tools may still store retries and dead letters.
    #[inline]
    pub(crate) fn check_not_sealed(&self, send: &SendMessage<'_>) -> Result<(), Refusal> {
        if self.is_sealed_for(send.topic) && send.group != TOOLS_GROUP { Err(self.drain_refusal()) } else { Ok(()) }
    }

    /// Returns whether a drain keeps producers from sending to `topic` on this broker.
    #[inline]
    pub(crate) fn is_sealed_for(&self, topic: &str) -> bool {
        self.drain_state() != DrainState::Active
            && (topic == AUTO_CREATE
                || self.tables.topics.drain_value(SEALED_AT).is_some()
                    && !topic.starts_with(RETRY)
                    && !topic.starts_with(DLQ))
    }

    #[cold]
    pub(crate) fn drain_refusal(&self) -> Refusal {
        let state = self.drain_state().name();
        unavailable(&format!("broker [{}] is {state}; refresh the route, and use another broker", self.config.name))
    }

    /// Returns whether another broker is the home of a parent's lite topics, although this one may have copies.
    pub(crate) fn is_lite_elsewhere(&self, parent: &str) -> bool {
        matches!(self.tables.topics.state_attribute(parent, LITE_SINCE), Some(LITE_INCOMING | LITE_MOVED))
    }

    /// Returns whether a parent's lite topics accept neither messages nor pops.
    pub(crate) fn is_lite_frozen(&self, parent: &str) -> bool {
        self.is_lite_elsewhere(parent) || self.tables.topics.drain_value(PAUSED) == Some(parent)
    }

    /// Makes a reader look up the route if it must read elsewhere. Skylark's readers use only the home of a lite topic,
    /// whereas bridges and Apache's clients read every broker of its parent.
    pub(crate) fn check_reader_stays(&self, pull: &PullMessage<'_>, name: &str) -> Result<(), Refusal> {
        if self.drain_state() == DrainState::Retired {
            if self.config.read_retired {
                return Ok(());
            } else if pull.group == READER_GROUP {
                return Err(self.drain_refusal());
            }
        }
        let uses_home = pull.sys_flag & pull_flag::FOLLOW != 0 || pull.last_read.is_some();
        match self.tables.topics.has_drain_topic().then(|| LiteTopic::from_queue(name)).flatten() {
            Some(LiteTopic { parent, .. }) if uses_home && self.is_lite_elsewhere(parent) => Err(lite_moving(parent)),
            _ => Ok(()),
        }
    }

    /// Returns the offset of a light queue's next message. A new lite topic reuses no offset of a former home (ORD-1).
    pub(crate) fn next_light_offset(&self, name: &str) -> QueueOffset {
        let floor = || {
            self.tables.topics.drain_value(&[FLOOR_PREFIX, LiteTopic::from_queue(name)?.parent].concat())?.parse().ok()
        };
        let has_floor = self.tables.topics.has_drain_topic() && self.light_end(name).is_none();
        self.log.light_next_offset(name).max(has_floor.then(floor).flatten().unwrap_or(0))
    }

    /// Returns the offset after the last record of a light queue, visible or not.
    pub(crate) fn light_end(&self, name: &str) -> Option<QueueOffset> {
        let exists = self.log.light_state(name).is_some() || self.log.has_invisible_light(name);
        exists.then(|| self.log.light_next_offset(name))
    }

    /// Returns whether a queue has only moved lite messages or incoming history, on which no group has a claim.
    pub(crate) fn is_moved_queue(&self, topic: &str, id: u32) -> bool {
        self.tables.topics.has_drain_topic()
            && self.topic_config(topic).is_some_and(|it| {
                it.read_queues.max(it.write_queues) as u32 <= id
                    && (id == MOVED_QUEUE || IncomingQueue::list(&it.attributes).any(|queue| queue.id == id))
            })
    }
}
