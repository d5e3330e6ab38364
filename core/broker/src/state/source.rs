//! Identifies the queue that a request reads.

use skylark_store::consume_queue::{ConsumeQueues, TopicKey};

use skylark_core::prelude::*;

/// A queue that can be read by offset.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// A queue of a topic, by queue id.
    Queue(TopicKey, u32),
    /// A light queue, by name. The queue may not exist yet.
    Light(Box<str>),
}

impl Source {
    /// Returns the topic name under which requests address the queue.
    pub fn topic_name<'a>(&'a self, queues: &'a ConsumeQueues) -> &'a str {
        match self {
            Self::Queue(topic, _) => queues.topic_name(*topic),
            Self::Light(name) => name,
        }
    }

    /// Returns the queue id under which requests address the queue.
    pub fn queue_id(&self) -> u32 {
        match self {
            Self::Queue(_, id) => *id,
            Self::Light(_) => 0,
        }
    }
}
