//! Decides whether the servers on one host can stop without a loss of availability.
//!
//! Invariant: a server that could not be checked never counts as available.

use super::replication::{RaftGroup, RaftPeer, is_unchecked, member_id};
use super::survey::{Namesrv, ReplicaSet, Survey, all_brokers};

/// Tells whether an address is on the host.
type OnHost<'a> = &'a dyn Fn(&str) -> bool;

/// Returns the reasons why the host cannot stop now, or `None` if the cluster has no server on it.
pub fn obstacles(survey: &Survey, is_on_host: OnHost<'_>) -> Option<Vec<String>> {
    let mut has_server = survey.namesrvs.iter().any(|namesrv| is_on_host(&namesrv.address));
    let mut obstacles = Vec::from_iter(namesrv_obstacle(&survey.namesrvs, is_on_host));
    for set in &survey.sets {
        let group = RaftGroup::from_set(set);
        let is_member = group.iter().flat_map(|group| &group.members).any(|member| is_on_host(&member.address));
        if !is_member && !set.brokers.iter().any(|broker| is_on_host(&broker.address)) {
            continue;
        }
        has_server = true;
        obstacles.extend(match group {
            _ if set.brokers.iter().any(is_unchecked) => {
                Some(format!("broker {} cannot be checked; see `skylark status`", set.name))
            }
            Some(group) => raft_obstacle(set, &group, is_on_host),
            None => master_obstacle(set, is_on_host),
        });
    }
    (has_server || !obstacles.is_empty()).then_some(obstacles)
}

fn namesrv_obstacle(namesrvs: &[Namesrv], is_on_host: OnHost<'_>) -> Option<String> {
    let remaining: Vec<_> = all_brokers(namesrvs).into_iter().filter(|broker| !is_on_host(&broker.address)).collect();
    let mut others = namesrvs.iter().filter(|namesrv| !is_on_host(&namesrv.address)).flat_map(|it| &it.brokers);
    let has_complete = others.any(|listed| remaining.iter().all(|broker| listed.contains(*broker)));
    (!has_complete).then(|| "no other NameServer in --namesrv responds and lists all brokers".into())
}

fn raft_obstacle(set: &ReplicaSet, group: &RaftGroup, is_on_host: OnHost<'_>) -> Option<String> {
    let name = &group.name;
    if group.leader.is_none() {
        return Some(format!("Raft group {name} has no leader"));
    }
    let stops = |member: &RaftPeer| {
        let mut nodes = set.responding().filter(|(_, details)| member_id(details).as_ref() == Some(&member.id));
        is_on_host(&member.address) || nodes.any(|(broker, _)| is_on_host(&broker.address))
    };
    let left = group.members.iter().filter(|member| member.is_available && !stops(member)).count();
    let majority = group.members.iter().filter(|member| member.state != "learner").count() / 2 + 1;
    (left < majority)
        .then(|| format!("Raft group {name} needs {majority} members that are up to date, and would have {left}"))
}

fn master_obstacle(set: &ReplicaSet, is_on_host: OnHost<'_>) -> Option<String> {
    let name = &set.name;
    let Some((broker, master)) = set.master() else { return Some(format!("broker {name} has no responding master")) };
    if is_on_host(&broker.address) {
        return Some(format!("the master of broker {name} is on it, and only a Raft group fails over by itself"));
    }
    let connections = master.replication["haConnectionInfo"].as_array().into_iter().flatten();
    let in_sync = connections.filter(|connection| connection["inSync"] == true).count();
    let stopping = set.brokers.iter().filter(|broker| is_on_host(&broker.address)).count();
    let left = in_sync.saturating_sub(stopping);
    let required = master.required_slaves();
    (left < required).then(|| format!("broker {name} needs {required} of its slaves in sync, and would have {left}"))
}
