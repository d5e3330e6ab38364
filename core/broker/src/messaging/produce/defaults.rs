//! The values that the broker fills in for incoming messages.

use crate::messaging::produce::light::LightBuffers;
use skylark_core::prelude::*;
use skylark_core::record::unique_key::UniqueKeys;

/// Values that the broker fills in for incoming messages.
#[derive(Debug)]
pub struct MessageDefaults {
    /// Encoded properties that the broker adds to every message. The send path temporarily takes this string, so that
    /// it can borrow the broker mutably without a copy.
    pub default_properties: String,
    pub unique_keys: UniqueKeys,
    /// The last queue chosen round-robin for a send that named no queue.
    pub last_queue: u32,
    /// The number of pops from priority topics, from which `consume::priority` derives its random choices.
    pub priority_pops: u32,
    pub light: LightBuffers,
}
