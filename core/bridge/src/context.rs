//! The parts of the bridge that its lanes share.

use alloc::collections::VecDeque;

use skylark_core::prelude::*;
use skylark_core::time::{Now, Unix};

use crate::cluster::Cluster;
use crate::config::{BridgeConfig, Side};
use crate::event::BridgeEvent;
use crate::pacer::Pacer;
use crate::received::Received;
use crate::saved::Saved;
use crate::sources::Sources;
use crate::window::{Budget, Window};

#[derive(Debug)]
pub struct Context {
    /// The time of the current input.
    pub now: Now,
    pub started_at: Unix,
    pub config: BridgeConfig,
    pub group: String,
    pub dead_letter_topic: String,
    /// Identifies this run of the bridge to the brokers that store its lanes.
    pub writer: String,
    /// The local and the remote cluster.
    pub clusters: [Cluster; 2],
    pub saved: Saved,
    /// The source brokers and the received messages of each mapping.
    pub sources: Vec<Sources>,
    pub received: Vec<Received>,
    /// The windows of the lanes that read the local and the remote cluster.
    pub windows: [Window; 2],
    /// One pacer for each send quota that has recently caused a refusal.
    pub pacers: Vec<Pacer>,
    /// The limits for the lane that is running.
    pub budget: Budget,
    pub is_stopping: bool,
    pub events: VecDeque<BridgeEvent>,
    /// A buffer for the properties in a send's header.
    pub scratch: Vec<u8>,
}

impl Context {
    pub fn cluster(&self, side: Side) -> &Cluster {
        &self.clusters[side as usize]
    }

    pub fn cluster_mut(&mut self, side: Side) -> &mut Cluster {
        &mut self.clusters[side as usize]
    }
}
