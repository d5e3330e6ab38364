//! Destroys flushed log data of a Raft node, but leaves `config/replica.json` intact.
//!
//! A node can detect such a loss only up to the minimum entry that it has saved (see docs/internals/raft.md). The
//! simulator therefore waits until that entry is the last entry of the node's log.

use skylark_core::record::Record;
use skylark_core::record::raft_marker::{RAFT_TOPIC, index};

use super::{Event, World};
use crate::disk::SimFs;
use crate::node::{self, STORE};

/// Interval between attempts, in microseconds.
const RETRY_US: u64 = 1_100_000;
/// Time after which the simulator gives up the fault, in microseconds.
const MAX_WAIT_US: u64 = 10_000_000;

/// A pending loss of log data.
#[derive(Clone, Copy, Debug)]
pub struct TailLoss {
    node: usize,
    /// The node's downtime, in microseconds.
    down: u64,
    /// Number of bytes to zero at the end of the log, or 0 to delete the log.
    bytes: u64,
    deadline: u64,
}

impl TailLoss {
    pub(super) fn new(time: u64, node: usize, down: u64, bytes: u64) -> Self {
        Self { node, down, bytes, deadline: time + MAX_WAIT_US }
    }
}

impl World {
    /// Destroys the log data if a correct Raft group survives that now, and otherwise schedules another attempt.
    pub(super) fn lose_log_tail(&mut self, loss: TailLoss) {
        let TailLoss { node, down, bytes, deadline } = loss;
        let Some(of) = self.logical_broker(node).filter(|_| self.plan.cluster.members > 0) else { return };
        // A peer with a corrupt log may be unable to send the lost entries.
        if self.members(of).iter().any(|member| self.nodes[*member].corrupted) {
            return;
        }
        let disk = self.nodes[node].disk.clone();
        let Some((name, segment)) = node::log_segments(&disk).pop_last() else { return };
        if !is_loss_detectable(&disk, &segment) || !self.has_complete_peer(of, node) {
            if self.time < deadline {
                self.push(self.time + RETRY_US, Event::LoseTail(loss));
            }
            return;
        }
        self.log(|| format!("node {node} loses log data"));
        self.kill(node, false, down);
        disk.make_durable();
        if bytes == 0 {
            self.cover("Raft node's log deleted");
            disk.erase(&format!("{STORE}/commitlog"));
        } else {
            self.cover("Raft node's log tail zeroed");
            let (path, end) = (format!("{STORE}/commitlog/{name}"), segment.len() as u64);
            // The flush trailer follows the last record.
            disk.zero(&path, end.saturating_sub(bytes)..self.plan.cluster.segment << 10);
        }
    }
}

/// Returns whether the minimum entry that is saved on `disk` covers all entries up to the end of `last_segment`.
fn is_loss_detectable(disk: &SimFs, mut last_segment: &[u8]) -> bool {
    let mut last_index = None;
    while let Ok((record, rest)) = Record::parse(last_segment) {
        if record.topic == RAFT_TOPIC {
            last_index = Some(index(record.queue_offset as u64));
        }
        last_segment = rest;
    }
    node::raft_meta(disk).is_some_and(|meta| Some(meta.min_vote_entry.1) == last_index)
}
