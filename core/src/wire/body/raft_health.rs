//! One node's view of its Raft group, as reported by `haStatus`, the metrics and the readiness check.

use core::fmt;

use crate::prelude::*;
use crate::wire::json::{self, Object};

/// One node's view of its Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftHealth {
    pub term: u64,
    /// The leader's id, such as `n1`, if this node knows of a leader.
    pub leader: Option<String>,
    /// The number of further voters that can fail before the available voters no longer form a majority.
    pub tolerated_failures: u64,
    /// All members, including the reporting node.
    pub members: Vec<MemberHealth>,
}

/// The state of one member of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberHealth {
    /// The member's id, such as `n1`.
    pub id: String,
    /// The member's Raft address.
    pub address: String,
    pub state: MemberState,
    /// The time in ms since the member last responded. `None` for the reporting node.
    pub last_contact_ms: Option<u64>,
    /// The number of log bytes that the member has not acknowledged. Only the leader knows this.
    pub lag_bytes: Option<u64>,
    /// Whether the member does not vote yet, which the state of an unreachable one does not show.
    pub is_learner: bool,
}

crate::named_enum! {
    /// A member's role, or the reason that it cannot fill its role.
    pub enum MemberState {
        Leader = "leader",
        Follower = "follower",
        Learner = "learner",
        /// The member responds, but is still joining the group or lacks part of the log.
        Recovering = "recovering",
        Unreachable = "unreachable",
    }
}

impl RaftHealth {
    /// Writes the `raft` object of a `GET_BROKER_HA_STATUS` response, which is Skylark's own addition.
    pub(super) fn write(&self, o: &mut Object<'_>) {
        o.put("leader", &self.leader);
        o.int("term", self.term as i64);
        o.int("toleratedFailures", self.tolerated_failures as i64);
        o.list("members", &self.members, |out, member| {
            json::object(out, |o| {
                o.str("id", &member.id);
                o.str("address", &member.address);
                o.str("state", member.state.name());
                o.put("lastContactMs", &member.last_contact_ms);
                o.put("learner", &member.is_learner.then_some(true));
                o.put("lagBytes", &member.lag_bytes);
            });
        });
    }
}

/// Formats the group on one line, followed by one line per member.
impl fmt::Display for RaftHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leader = self.leader.as_deref().unwrap_or("none");
        writeln!(f, "leader: {leader}, term: {}, tolerated failures: {}", self.term, self.tolerated_failures)?;
        self.members.iter().try_for_each(|member| writeln!(f, "{member}"))
    }
}

impl fmt::Display for MemberHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.id, self.state.name())?;
        if let Some(ms) = self.last_contact_ms {
            write!(f, ", last contact {ms} ms ago")?;
        }
        self.lag_bytes.map_or(Ok(()), |bytes| write!(f, ", lag {bytes} bytes"))
    }
}
