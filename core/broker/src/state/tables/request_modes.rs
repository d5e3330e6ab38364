//! The request mode, pull or pop, that an operator has set for a consumer group and topic. It applies to clients that
//! use server-side queue assignment.

use skylark_core::prelude::*;
use skylark_core::wire::body::MAX_ENTRIES;
use skylark_core::wire::body::pop::{ConsumeMode, ModeTable};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;

/// The configured request modes, by topic and consumer group.
#[derive(Clone, Debug, Default)]
pub struct RequestModes(ModeTable);

impl RequestModes {
    pub fn restore(table: ModeTable) -> Self {
        Self(table)
    }

    /// Encodes the table as JSON.
    pub fn encode(&self) -> Vec<u8> {
        self.0.encode()
    }

    /// Returns the (topic, group) pairs that have a mode.
    #[cfg(feature = "raft")]
    pub fn keys(&self) -> impl Iterator<Item = &(String, String)> {
        self.0.modes.keys()
    }

    /// Returns a consumer group's mode for a topic. The default is pull.
    pub fn get(&self, topic: &str, group: &str) -> ConsumeMode {
        self.0.modes.get(&(topic.into(), group.into())).copied().unwrap_or_default()
    }

    /// Sets a consumer group's mode for a topic. Fails if the table is full.
    pub fn set(&mut self, topic: String, group: String, mode: ConsumeMode) -> Result<(), Refusal> {
        let key = (topic, group);
        if self.0.modes.len() >= MAX_ENTRIES && !self.0.modes.contains_key(&key) {
            let reason = "cannot set the request mode: the table of request modes is full";
            return Err(Refusal::new(Code::SYSTEM_BUSY, reason));
        }
        self.0.modes.insert(key, mode);
        Ok(())
    }
}
