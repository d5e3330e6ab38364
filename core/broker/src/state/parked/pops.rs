//! Long polling for pop and notification requests.
//!
//! A new message wakes one pop per consumer group: the oldest pop that matches the message. It also wakes the group's
//! notification requests that arrived before that pop. If that pop may leave the message to another filter, the oldest pop of
//! each other filter wakes too.

use alloc::sync::Arc;

use super::reads::{ParkedReads, Read};
use crate::state::clients::filter::Filter;
use crate::state::clients::readers::Selector;
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_store::consume_queue::TopicKey;

/// The kind of a pop-mode request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PopKind {
    /// Pops messages with this invisible time in milliseconds.
    Pop(u64),
    /// Reads messages without popping them.
    Peek,
    /// Only reports whether messages are available.
    Notification,
}

/// The position at which a pop starts in a queue in which the consumer group has no offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PopStart {
    /// At the oldest retained message.
    First,
    /// At the last message, as in Java. If the queue's first message is still near the end of the log, the queue counts
    /// as new, and the pop starts at that message.
    Recent,
    /// After the last message.
    End,
}

/// The form in which a consumer gets a batch.
#[derive(Clone, Debug)]
pub enum Protocol {
    Remoting,
    #[cfg(feature = "grpc")]
    Grpc(crate::state::parked::pops::ReceiveOptions),
}

/// A pop, peek or notification request in owned form, so that it can be suspended and run again.
#[derive(Clone, Debug)]
pub struct HeldPop {
    pub call: Call,
    pub group: String,
    pub topic: TopicKey,
    /// The queue id, or `None` for any queue.
    pub queue: Option<u32>,
    /// The group's pop retry topic for this topic, as of the latest run.
    pub retry: Option<TopicKey>,
    pub kind: PopKind,
    /// Maximum number of messages to return.
    pub max: usize,
    pub filter: Filter,
    /// The filter's entry in `clients::readers`, if it has one.
    pub selector: Option<Arc<Selector>>,
    /// Whether the request has the field `lease`, which only Skylark's clients send.
    pub is_skylark: bool,
    /// The client's attempt id for an orderly pop, which may be an empty string. `None` if the pop is not orderly.
    pub order: Option<String>,
    pub start: PopStart,
    /// The field `lease` of an unordered pop.
    pub lease_ms: Option<i64>,
    /// The time at which the request arrived or was last woken.
    pub started_at: Instant,
    /// The latest time to respond.
    pub deadline: Instant,
    pub protocol: Protocol,
}

impl HeldPop {
    /// Returns whether the request is from a worker of Skylark's clients or of the HTTP API.
    pub fn is_worker(&self) -> bool {
        match &self.protocol {
            Protocol::Remoting => self.lease_ms > Some(0),
            #[cfg(feature = "grpc")]
            Protocol::Grpc(receiver) => receiver.is_worker,
        }
    }

    /// Returns whether a response may have messages of only one queue. The Java and Node.js push consumers process an
    /// ordered response in sequence, so one failing message would block every queue in it.
    pub fn takes_one_queue(&self) -> bool {
        match &self.protocol {
            Protocol::Remoting => false,
            #[cfg(feature = "grpc")]
            Protocol::Grpc(receiver) => receiver.renew && self.order.is_some(),
        }
    }
}

impl Read for HeldPop {
    /// A topic or retry topic, and the consumer group.
    type Key = (TopicKey, String);

    fn call(&mut self) -> &mut Call {
        &mut self.call
    }

    fn keys(&self) -> impl Iterator<Item = Self::Key> {
        self.retry.into_iter().chain([self.topic]).map(|topic| (topic, self.group.clone()))
    }
}

impl ParkedReads<HeldPop> {
    /// Removes and returns the requests to wake for a new message in a queue.
    ///
    /// - If `group` is set, returns only the requests of that consumer group.
    /// - If `tags` is set, returns only the requests whose filter may match that tag hash.
    pub fn take_matching(
        &mut self,
        (topic, queue_id): (TopicKey, u32),
        group: Option<&str>,
        tags: Option<i64>,
    ) -> Vec<HeldPop> {
        let is_match = |pop: &HeldPop| {
            (pop.retry == Some(topic) || pop.queue.is_none_or(|id| id == queue_id))
                && tags.is_none_or(|tags| pop.filter.matches(tags))
        };
        let mut woken = Vec::new();
        let keys = self.keys_from((topic, String::new())).take_while(|key| key.0 == topic);
        for key in keys.filter(|key| group.is_none_or(|group| group == key.1)) {
            let mut served = Vec::new();
            for (id, pop) in self.waiting(key).filter(|(_, pop)| is_match(pop)) {
                let reader = pop.selector.as_ref().map(|selector| selector.id);
                if served.contains(&reader) {
                    continue;
                }
                woken.push(id);
                match pop.filter {
                    _ if pop.kind == PopKind::Notification => {}
                    Filter::All => break,
                    Filter::Tags(_) if tags.is_some() => break,
                    _ => served.push(reader),
                }
            }
        }
        woken.into_iter().filter_map(|id| self.take(id)).collect()
    }
}

/// The parameters of a receive.
#[cfg(feature = "grpc")]
#[derive(Clone, Debug)]
pub struct ReceiveOptions {
    pub group: String,
    pub topic: String,
    pub client: String,
    pub attempt: Option<String>,
    pub invisible_ms: u64,
    pub renew: bool,
    pub is_worker: bool,
    pub max: i32,
    pub poll_ms: i64,
    /// The tag expression, unless it matches every message.
    pub tags: Option<String>,
}
