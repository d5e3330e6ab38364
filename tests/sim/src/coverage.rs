//! Coverage points: counters for rare code paths (SIM-7). With `--marks`, a suite of seeds fails if it never hits one
//! of the points in [`REQUIRED`] or, with `--edge`, in [`REQUIRED_WITH_EDGES`].

use std::collections::BTreeMap;

/// Hit count per coverage point.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(pub BTreeMap<&'static str, u64>);

impl Coverage {
    /// Records one hit of `point`.
    pub fn hit(&mut self, point: &'static str) {
        self.add(point, 1);
    }

    /// Records one hit of `point` if `condition` is true.
    pub fn hit_if(&mut self, condition: bool, point: &'static str) {
        if condition {
            self.hit(point);
        }
    }

    /// Records that the simulation reached the coverage point named `point` another `count` times.
    pub fn add(&mut self, point: &'static str, count: u64) {
        *self.0.entry(point).or_default() += count;
    }

    /// Adds the hit counts of another simulator run to these counts.
    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(point, count)| self.add(point, *count));
    }

    /// Returns the coverage points in `required` that never occurred.
    pub fn missing(&self, required: &[&'static str]) -> Vec<&'static str> {
        required.iter().copied().filter(|point| self.0.get(point).is_none_or(|count| *count == 0)).collect()
    }
}

/// The events that must each occur at least once across 200 simulation runs with different seeds.
pub const REQUIRED: &[&str] = &[
    "job killed its consumer",
    "members with different filters",
    "NameServer removed a broker",
    "broker shut down cleanly",
    "combined request blocked",
    "combined request partly refused",
    "combined retry to a Raft group",
    "connection reset",
    "corrupt record repaired",
    "dial failed",
    "disk full",
    "flush timed out",
    "frame split",
    "frames combined in one write",
    "Raft group elected a new leader",
    "half message discarded",
    "link congested",
    "log has multiple segments",
    "Raft node lost its disk",
    "message redelivered",
    "message nacked",
    "log tail replayed in recovery",
    "producer received a transaction check",
    "popped message redelivered",
    "interrupted job redelivered",
    "worker lost a lease",
    "broker registration failed",
    "send refused",
    "send outcome unknown",
    "idle connection closed",
    "slave started replicating",
    "slave promoted to master",
    "replica log diverged",
    "store failed",
    "store opened after clean shutdown",
    "torn tail truncated",
    "bytes delayed by partition",
    "flush failed",
    "killed during a disk operation",
    "killed during recovery",
    "messages lost within the loss window",
    "queues reassigned",
    "queues rebuilt",
    "short read",
    "cache miss loaded from disk",
    "stale ConsumeQueue entries cleared",
    "write failed",
    "message of the maximum size delivered",
    "more than 16 MiB sent to a Raft group at once",
    "frame delayed by limited bandwidth",
    "write dropped on a half-open connection",
    "Raft connection became half-open",
    "Raft node moved to a new address",
    "dial to an abandoned address",
    "Raft node's log deleted",
    "Raft node's log tail zeroed",
    "Raft node detected a lost log tail",
    "broker bound to the wildcard address",
    "recall confirmed",
    "queue lock changed holder in a Raft group",
    "admin change verified",
    "deleted user verified",
    "deferred message checked for duplicates",
    "pop ack confirmed in a Raft group",
    "expired pop retried in a Raft group",
    "batch acked in light queues",
    "deferred message read from a light queue",
    "message read from one of its two light queues",
    "light queue read after a restart",
    "light queue read from a slave",
    "light queue read from a Raft follower",
    "light queue read from a new Raft leader",
    "light queue on a promoted slave",
    "light queue lost its tail",
    "light queue emptied by retention",
    "light queue gap after retention",
    "light queue gap after expiry",
    "light queue gap after topic deletion",
    "lite topic created above offset 0",
    "lite topic popped",
    "lite topic popped in a Raft group",
    "backup restored",
    "loss reported",
    "records kept beyond their segment",
    "kept records copied to a replica",
    "kept history checked",
    "catalog changed while it had two owners",
    "catalog converged after a store was lost",
    "catalog moved between Raft groups",
    "change on one broker verified",
    "cluster-wide change verified",
    "lockout without the owner verified",
    "restored owner changed the catalog",
];

/// The events that must each occur at least once across 100 runs with edges.
pub const REQUIRED_WITH_EDGES: &[&str] = &[
    "Raft group elected a new leader",
    "backup restored",
    "bridge dead-lettered a message",
    "bridge stepped back to a reused offset",
    "broker lost its disk",
    "bytes delivered after their sender disconnected",
    "center has no lanes",
    "center moved",
    "center renamed",
    "center shrunk",
    "conditional append refused",
    "disk full",
    "held message dropped",
    "lane carried past retention",
    "large message copied",
    "lite topic copied",
    "loop ended",
    "message copied again after its destination lost it",
    "message without a hold expired before it was copied",
    "resent message recognized by its origin",
    "send refused at the cap",
    "uplink failed inside a frame",
    "uplink went silent",
];
