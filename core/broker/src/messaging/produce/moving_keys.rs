//! Refuses the sends that could overtake earlier messages of their key while a topic's queues change.
//!
//! An admin tool first pauses keyed sends with the attribute [`KEYS_MOVING`], and finally sets it to the new queues. Until
//! every producer has refreshed its route, the broker then accepts a keyed send only if it provably uses those queues.

use crate::Broker;
use crate::state::tables::topics::Topic;
use skylark_core::catalog::HAS_CATALOG;
use skylark_core::prelude::*;
use skylark_core::record::properties::{self, SHARDING_KEY, SystemProperties};
use skylark_core::record::{batch, java_hash};
use skylark_core::time::Unix;
use skylark_core::topic_attributes::TopicType;
use skylark_core::wire::body::placement::{KEYS_MOVING, MAX_KEY_ROUTE_AGE_MS, PAUSED, key_queue, parse_key_queues};
use skylark_core::wire::body::transfer::add_fences;
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::BRIDGE_GROUP_PREFIX;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::SendMessage;
use skylark_core::wire::types::TopicConfig;
use skylark_store::Store;

/// Time for which the new queues are enforced, in ms. Apache's clients refresh their routes every 30 s.
const ENFORCE_MS: i64 = MAX_KEY_ROUTE_AGE_MS + 5_000;

/// Appends the deadline to newly set queues in [`KEYS_MOVING`], and records the move as a fence.
pub fn record_move(config: &mut TopicConfig, now: Unix) {
    let is_new = |value: &str| value != PAUSED && !value.contains('@');
    if let Some((_, value)) = config.attributes.iter_mut().find(|(name, value)| name == KEYS_MOVING && is_new(value)) {
        *value = format!("{value}@{}", now.0 + ENFORCE_MS);
        if HAS_CATALOG {
            add_fences(&mut config.attributes, [now]);
        }
    }
}

impl<S: Store> Broker<S> {
    /// Returns whether the broker refuses some or all keyed sends to a topic, because its queues are changing.
    pub fn is_moving_keys(&self, now: Unix, topic: &str) -> bool {
        self.tables.topics.get(topic).is_some_and(|topic| now.0 < topic.policy.keys_moving_until)
    }

    /// Returns the topics whose moved keys still make the broker refuse Apache's producers, separated by commas.
    pub(crate) fn paused_topics(&self) -> String {
        let paused = self.clients.paused_topics.iter().filter(|topic| self.is_moving_keys(self.now.wall, topic));
        paused.map(String::as_str).collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn expire_paused_topics(&mut self) {
        let mut topics = core::mem::take(&mut self.clients.paused_topics);
        topics.retain(|topic| self.is_moving_keys(self.now.wall, topic));
        self.clients.paused_topics = topics;
    }

    /// Checks a send to a topic whose keys are moving.
    #[cold]
    pub(super) fn check_moving_keys(&mut self, send: &SendMessage<'_>) -> Result<(), Refusal> {
        let Some(Topic { config, policy, .. }) = self.tables.topics.get(send.topic) else { return Ok(()) };
        let Some((_, value)) = config.attributes.iter().find(|(name, _)| name == KEYS_MOVING) else { return Ok(()) };
        let shares = value.split_once('@').map(|(queues, _)| parse_key_queues(queues));
        // Apache's remoting clients select a queue without revealing the key.
        let may_hide_key = (config.order || policy.message_type == Some(TopicType::Fifo))
            && send.queue_id >= 0
            && send.attempt.is_none();
        let is_allowed = |text: &str| {
            let props = SystemProperties::parse(text);
            let key = properties::get(text, SHARDING_KEY);
            match &shares {
                _ if props.has_lite || props.timer || props.delay > 0 || key.is_none() && !may_hide_key => true,
                None => false,
                // A bridge stays with its queue for as long as that is writable.
                Some(_) if send.group.starts_with(BRIDGE_GROUP_PREFIX) => true,
                // A gRPC client chooses only the broker, with a hash function of its own.
                Some(shares) if send.default_topic.is_empty() => shares.len() == 1,
                Some(shares) => {
                    key.and_then(|key| key_queue(shares, java_hash(key))) == Some((&self.config.name, send.queue_id))
                }
            }
        };
        let mut entries = batch::entries(send.body).map_while(Result::ok);
        let are_allowed =
            if send.batch { entries.all(|entry| is_allowed(entry.properties)) } else { is_allowed(send.properties) };
        if are_allowed {
            return Ok(());
        }
        if shares.is_some()
            && send.attempt.is_none()
            && (may_hide_key && properties::get(send.properties, SHARDING_KEY).is_none()
                || send.default_topic.is_empty())
        {
            self.clients.paused_topics.insert(send.topic.into());
        }
        let reason = if shares.is_some() {
            "have moved to other queues, and the producer's route may be outdated; retry"
        } else {
            "are paused while they move to other queues; retry later, or repeat the command that moves them if it was interrupted"
        };
        Err(Refusal::new(Code::SYSTEM_BUSY, format!("the sharding keys of topic [{}] {reason}", send.topic))
            .with_reason(Reason::KeysMoving))
    }
}
