//! Checks Raft groups, and masters with their slaves.
//!
//! NameServers drop a broker as soon as it stops, so a missing replica shows only in what the remaining brokers expect:
//! the membership of a Raft group, or a master's `haSlaves`.

use std::fmt::Write as _;

use serde_json::Value;
use skylark_core::ordered::OrdSet;

use super::Problem;
use super::survey::{Details, Expected, ReplicaSet, SurveyedBroker};
use crate::discovery::fan_out::{MISSING_SLAVE_REMEDY, missing_slaves};
use crate::pluralize;

/// The state of a Raft group, as its best-informed node reports it.
pub struct RaftGroup {
    pub name: String,
    /// The leader's member ID, if the leader responds and is in the routes.
    pub leader: Option<String>,
    /// `None` for Apache's DLedger, which does not report it.
    pub term: Option<u64>,
    pub tolerated_failures: u64,
    pub members: Vec<RaftPeer>,
    /// Whether a majority of the members is up. A leader keeps its role for a few seconds after it loses the majority.
    pub has_quorum: bool,
    /// The number of members that are up, and of all members, without the known learners.
    attendance: (usize, usize),
    /// Whether the registered master denied the request, so that the absence of `leader` proves nothing.
    is_leader_unchecked: bool,
    max_lag: u64,
}

pub struct RaftPeer {
    pub id: String,
    /// The address of the member's Raft port.
    pub address: String,
    /// A state that `haStatus` reports, or `missing` for a member that is not among the responding brokers.
    pub state: String,
    pub lag_bytes: Option<u64>,
    pub last_contact_ms: Option<u64>,
    /// Whether the member votes, is ready and is up to date.
    pub is_available: bool,
}

impl RaftPeer {
    pub fn is_down(&self) -> bool {
        matches!(&*self.state, "unreachable" | "missing")
    }

    fn is_voting(&self) -> bool {
        matches!(&*self.state, "leader" | "follower")
    }
}

impl RaftGroup {
    /// Returns `None` unless a responding broker of `set` is a Raft node.
    pub fn from_set(set: &ReplicaSet) -> Option<Self> {
        let nodes = set.responding().filter(|(_, details)| details.is_raft());
        let term = |details: &Details| details.replication["raft"]["term"].as_u64();
        let (_, view) = nodes.max_by_key(|(broker, details)| (broker.is_master(), term(details)))?;
        let leader: Option<String> = set.master().and_then(|(_, details)| member_id(details));
        let raft = &view.replication["raft"];
        let mut members = match raft["members"].as_array() {
            Some(members) => members.iter().map(reported_member).collect(),
            None => configured_members(view, leader.as_deref()),
        };
        let tolerated = raft["toleratedFailures"].as_u64().unwrap_or(members.len().saturating_sub(1) as u64 / 2);
        let reported_voting = members.iter().filter(|member| member.is_voting()).count() as u64;
        let may_vote =
            |(at, member): (usize, &RaftPeer)| member.state != "learner" && raft["members"][at]["learner"] != true;
        let may_vote: Vec<bool> = members.iter().enumerate().map(may_vote).collect();
        // The nodes notice a failed peer only after several seconds. A broker that denied the request could be any
        // member, so no member counts as missing in that case.
        if !set.brokers.iter().any(is_unchecked) {
            for member in members.iter_mut().filter(|member| !member.is_down()) {
                if !set.responding().any(|(_, details)| member_id(details).as_ref() == Some(&member.id)) {
                    member.state = "missing".into();
                }
            }
        }
        // The leader learns of a catch-up's progress only at its end.
        for member in members.iter_mut().filter(|member| !member.is_voting()) {
            let node = set.responding().find(|(_, details)| member_id(details).as_ref() == Some(&member.id));
            let own_lag = node.and_then(|(broker, _)| lag_bytes(set, broker));
            member.lag_bytes = own_lag.or(member.lag_bytes);
        }
        let details_of = |member: &RaftPeer| {
            set.responding().map(|(_, details)| details).find(|details| member_id(details).as_ref() == Some(&member.id))
        };
        let unready_reason = |member: &RaftPeer| details_of(member)?.unready_reason.as_deref();
        // A follower can know before its leader does that it is cut off.
        if members.iter().any(|member| member.state == "leader") {
            for member in members.iter_mut().filter(|member| member.state == "follower") {
                if details_of(member).is_some_and(Details::lacks_leader) {
                    member.state = "unreachable".into();
                }
            }
        }
        for member in &mut members {
            member.is_available = member.is_voting()
                && member.lag_bytes < Some(max_lag(view))
                && unready_reason(member).is_none()
                && !details_of(member).is_some_and(|it| set.is_locked_out(it));
        }
        let available = members.iter().filter(|member| member.is_available).count() as u64;
        let voters = || members.iter().zip(&may_vote).filter_map(|(member, may_vote)| may_vote.then_some(member));
        let up = voters().filter(|member| !member.is_down()).count();
        let all = voters().count();
        // An unreachable member may be a learner. In a tie, a leader that knows of every failure is therefore trusted.
        let is_leader_informed = leader.is_some() && voters().all(|member| member.state != "missing");
        Some(Self {
            name: set.name.clone(),
            has_quorum: 2 * up > all || (2 * up == all && is_leader_informed),
            attendance: (up, all),
            leader,
            term: term(view),
            tolerated_failures: tolerated.saturating_sub(reported_voting - available),
            members,
            is_leader_unchecked: set.brokers.iter().any(|broker| broker.is_master() && is_unchecked(broker)),
            max_lag: max_lag(view),
        })
    }

    pub(super) fn check(&self, set: &ReplicaSet, problems: &mut Vec<Problem>) {
        let name = &self.name;
        let mut report = |kind, message, remedy: &str| problems.push(Problem::degraded(kind, name, message, remedy));
        let (up, all) = self.attendance;
        // Apache's DLedger reports no term.
        let recovery =
            self.term.map(|_| format!("; if their stores are lost, see `skylark peers recover {name} --dry-run`"));
        let quorum_remedy = &format!("start a majority of its members{}", recovery.unwrap_or_default());
        if self.leader.is_none() && !self.is_leader_unchecked {
            let remedy = if self.has_quorum {
                "wait a few seconds for the election, then read the nodes' logs"
            } else {
                quorum_remedy
            };
            report("no-leader", format!("Raft group {name} has no leader, with {up} of {all} members up"), remedy);
        } else if !self.has_quorum {
            let message = format!("Raft group {name} has lost its quorum, with {up} of {all} members up");
            report("no-quorum", message, quorum_remedy);
        }
        for member @ RaftPeer { id, address, .. } in &self.members {
            let subject = format!("member {id} ({address}) of Raft group {name}");
            if member.is_down() {
                let fault = if member.state == "missing" {
                    "has left the routes or does not respond"
                } else {
                    "is unreachable"
                };
                let mut remedy = "start it, read its log, or restore its network".to_owned();
                let mut nodes = set.responding().filter(|(_, details)| member_id(details).as_ref() == Some(id));
                if nodes.any(|(_, details)| !seems_healthy(details)) {
                    remedy = "it is running, but not ready; resolve that problem in this list".into();
                // Apache's DLedger, which reports no term, cannot remove a member at runtime.
                } else if self.term.is_some() && self.leader.is_some() && self.has_quorum {
                    let _ = match listed_peers(set) {
                        Some(_) => write!(remedy, "; if its host is lost, run `skylark peers replace`"),
                        None => write!(remedy, "; if its host is lost, remove {id} with `skylark admin removeMember`"),
                    };
                }
                problems.push(
                    Problem::degraded("member-down", name, format!("{subject} {fault}"), remedy).with("member", &**id),
                );
            } else if !member.is_voting() || member.lag_bytes >= Some(self.max_lag) {
                let lag = member.lag_bytes.map(|bytes| format!(", with a lag of {}", pluralize(bytes, "byte")));
                let message = format!("{subject} is catching up{}", lag.unwrap_or_default());
                problems.push(Problem::degraded("member-lagging", name, message, LAG_REMEDY).with("member", &**id));
            }
        }
        self.check_size(set, problems);
        // A node that was down during its removal does not learn of it.
        for (broker, details) in set.responding().filter(|(_, it)| self.leader.is_some() && seems_healthy(it)) {
            if let Some(id) = member_id(details).filter(|id| self.members.iter().all(|member| member.id != *id)) {
                let message = format!("node {id} at {} is not a member of Raft group {name}", broker.address);
                problems.push(Problem::degraded(
                    "not-a-member",
                    &broker.address,
                    message,
                    "if it was removed, stop it",
                ));
            }
        }
    }

    /// Reports a group that tolerates fewer failures than its list of peers promises, or that has only two members.
    fn check_size(&self, set: &ReplicaSet, problems: &mut Vec<Problem>) {
        let name = &self.name;
        let members = self.members.len();
        let tolerated = |count: usize| count.saturating_sub(1) / 2;
        if let Some(peers) = listed_peers(set).filter(|peers| tolerated(members) < tolerated(*peers)) {
            let message =
                format!("Raft group {name} has {}, but peers lists {peers} hosts", pluralize(members, "member"));
            let remedy =
                "start a listed host on an empty directory, replace it with `skylark peers replace`, or shorten peers";
            problems.push(Problem::degraded("too-few-members", name, message, remedy));
        } else if members < 3 && self.term.is_some() && configured_count(set) >= Some(3) {
            let message = format!("Raft group {name} has {}, but dLegerPeers lists more", pluralize(members, "member"));
            let remedy = "start a listed node on an empty directory, add one with `skylark admin addMember`, or shorten dLegerPeers";
            problems.push(Problem::degraded("too-few-members", name, message, remedy));
        } else if members == 2 {
            let message = format!("Raft group {name} has two members, and stops if either one fails");
            problems.push(Problem::degraded("two-members", name, message, "add a third member").into_warning());
        }
    }
}

/// Returns the number of hosts in the setting `peers`. The shortest list counts, because nodes get a new one in turn.
fn listed_peers(set: &ReplicaSet) -> Option<usize> {
    let lists = set.responding().filter_map(|(_, details)| details.settings.get("peers"));
    lists.filter(|list| !list.is_empty()).map(|list| list.split([',', ';']).count()).min()
}

/// Like [`listed_peers`], for `dLegerPeers`.
fn configured_count(set: &ReplicaSet) -> Option<usize> {
    let lists = set.responding().filter_map(|(_, details)| details.settings.get("dLegerPeers"));
    lists.map(|list| list.split_terminator(';').count()).min()
}

/// Returns whether a node is ready, or would be if it had a leader.
fn seems_healthy(details: &Details) -> bool {
    details.unready_reason.is_none() || details.lacks_leader()
}

const LAG_REMEDY: &str = "if the lag does not shrink, check the replica's disk and network";

pub fn member_id(details: &Details) -> Option<String> {
    details.setting("dLegerSelfId").filter(|_| details.is_raft())
}

pub(super) fn is_unchecked(broker: &SurveyedBroker) -> bool {
    broker.details.as_ref().is_err_and(|error| !error.is_outage())
}

/// Returns the lag in bytes at which a replica counts as out of sync.
fn max_lag(details: &Details) -> u64 {
    details.setting("haMaxGapNotInSync").unwrap_or(256 << 20)
}

fn reported_member(member: &Value) -> RaftPeer {
    let text = |key: &str| member[key].as_str().unwrap_or_default().to_owned();
    RaftPeer {
        id: text("id"),
        address: text("address"),
        state: text("state"),
        lag_bytes: member["lagBytes"].as_u64(),
        last_contact_ms: member["lastContactMs"].as_u64(),
        is_available: false,
    }
}

/// Returns the members in `dLegerPeers`, for Apache's DLedger, which does not report its members.
fn configured_members(details: &Details, leader: Option<&str>) -> Vec<RaftPeer> {
    let peers: String = details.setting("dLegerPeers").unwrap_or_default();
    let member = |(id, address): (&str, &str)| RaftPeer {
        id: id.to_owned(),
        address: address.to_owned(),
        state: if leader == Some(id) { "leader" } else { "follower" }.into(),
        lag_bytes: None,
        last_contact_ms: None,
        is_available: false,
    };
    peers.split(';').filter_map(|peer| peer.trim().split_once('-')).map(member).collect()
}

/// Returns the bytes of the log and of kept messages that a slave or follower lacks, compared with its master.
pub fn lag_bytes(set: &ReplicaSet, broker: &SurveyedBroker) -> Option<u64> {
    let end = |details: &Details| details.statistic::<u64>("commitLogMaxOffset");
    let details = broker.details.as_ref().ok().filter(|_| !broker.is_master())?;
    Some(
        end(set.master()?.1)?.saturating_sub(end(details)?) + details.statistic::<u64>("missingKeptBytes").unwrap_or(0),
    )
}

pub(super) fn check_master_and_slaves(set: &ReplicaSet, expected: &OrdSet<Expected>, problems: &mut Vec<Problem>) {
    let first = problems.len();
    check_replication(set, problems);
    if set.master().is_none() || problems[first..].iter().any(|problem| problem.kind == "slave-missing") {
        return;
    }
    // Nothing says that such a slave must return.
    for Expected { name, address } in expected.iter().filter(|it| it.name == set.name && !it.address.is_empty()) {
        if set.brokers.iter().all(|broker| broker.address != *address) {
            let message = format!("replica {address} of broker {name} has left the cluster");
            problems.push(
                Problem::degraded("slave-down", address, message, "start it, unless you have removed it")
                    .into_warning(),
            );
        }
    }
}

fn check_replication(set: &ReplicaSet, problems: &mut Vec<Problem>) {
    let name = &set.name;
    let mut report = |kind, message, remedy: &str| problems.push(Problem::degraded(kind, name, message, remedy));
    if !set.brokers.iter().any(SurveyedBroker::is_master) {
        let message = format!("broker {name} has no master, so its queues accept no messages");
        return report("no-master", message, "start the master, or promote the slave with the longest log");
    }
    let Some((_, master)) = set.master() else { return };
    let slaves: Vec<&SurveyedBroker> = set.brokers.iter().filter(|broker| !broker.is_master()).collect();
    let listed: String = master.setting("haSlaves").unwrap_or_default();
    if let Some(fault) = missing_slaves(&master.settings, slaves.len()) {
        report("slave-missing", format!("broker {name} {fault}"), MISSING_SLAVE_REMEDY);
    }
    for slave in &slaves {
        if let Some(lag) = lag_bytes(set, slave).filter(|lag| *lag >= max_lag(master)) {
            let message = format!(
                "slave {} of broker {name} lags by {} (haMaxGapNotInSync)",
                slave.address,
                pluralize(lag, "byte")
            );
            report("slave-lagging", message, LAG_REMEDY);
        }
    }
    let Some(connections) = master.replication["haConnectionInfo"].as_array() else { return };
    let running = slaves.iter().filter(|slave| slave.details.is_ok()).count();
    if connections.len() < running {
        let message = format!(
            "broker {name} has {}, but replicates to {}",
            pluralize(running, "running slave"),
            connections.len()
        );
        let remedy = "check the master's haSlaves and the network path to its haListenPort, and read the slave's log";
        report("slave-disconnected", message, remedy);
    }
    let in_sync = connections.iter().filter(|connection| connection["inSync"] == true).count();
    let is_semi_sync = master.settings.get("brokerRole").is_some_and(|role| role == "SEMI_SYNC_MASTER");
    if is_semi_sync && !listed.is_empty() && in_sync == 0 {
        let message = format!("broker {name} acknowledges sends without a second copy, because no slave is in sync");
        report("unreplicated", message, "restore a slave; promoting one before it has caught up loses messages");
    }
    let required = master.required_slaves();
    if in_sync < required {
        let message = format!(
            "sends to broker {name} are not confirmed: it needs {} and has {in_sync}",
            pluralize(required, "in-sync slave")
        );
        report("too-few-replicas", message, "restore the slaves, or lower inSyncReplicas");
    }
}
