//! Destroys flushed log data of a Raft node, but leaves `config/replica.json` intact.
//!
//! A tail that is zeroed during a power failure looks like an interrupted write (see docs/internals/raft.md), so the
//! simulator deletes the whole last segment of such a node instead.

use super::{Event, World};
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
    /// Number of bytes to zero at the end of the log, or 0 to delete the log. One more than a multiple of 4 deletes the
    /// last segment.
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
        if !self.has_complete_peer(of, node) {
            if self.time < deadline {
                self.push(self.time + RETRY_US, Event::LoseTail(loss));
            }
            return;
        }
        self.log(|| format!("node {node} loses log data"));
        self.kill(node, false, down);
        disk.make_durable();
        self.nodes[node].has_lost_log = true;
        if bytes == 0 {
            self.cover("Raft node's log deleted");
            disk.erase(&format!("{STORE}/commitlog"));
        } else if bytes % 4 == 1 || self.nodes[node].has_lost_power {
            self.cover("Raft node's last segment deleted");
            disk.erase(&format!("{STORE}/commitlog/{name}"));
        } else {
            self.cover("Raft node's log tail zeroed");
            let path = format!("{STORE}/commitlog/{name}");
            let end = segment.len() as u64;
            // The flush trailer follows the last record.
            disk.zero(&path, end.saturating_sub(bytes)..self.plan.cluster.segment << 10);
        }
    }
}
