//! The diagnosis of a cluster, which `skylark status` and the console present.
//!
//! [`survey::collect`] asks the servers through a [`Transport`](crate::Transport), and [`diagnose`] is a pure function of the result. The alert
//! rules judge the same broker figures, and `tests/tests/incidents` checks that they agree.
//!
//! Invariant: a survey changes nothing. In particular, it never asks for one consumer group's settings, because a broker
//! creates a missing group for that request.

mod activity;
pub mod bridges;
mod catalog;
pub mod certificates;
mod differences;
mod group;
mod group_json;
mod groups;
mod problem;
pub mod replication;
pub mod servers;
mod settings;
pub mod stop;
pub mod survey;
#[cfg(test)]
mod tests;
mod undelivered;

use self::replication::RaftGroup;
use self::servers::{check_broker, check_clusters, check_namesrvs};
use self::survey::{Survey, SurveyedBroker};
pub use catalog::{describe_override, override_remedy};
pub use group::{Cause, GroupDiagnosis};
pub use problem::{Health, Problem};

pub struct Diagnosis {
    pub health: Health,
    pub raft_groups: Vec<RaftGroup>,
    /// The worst problems come first.
    pub problems: Vec<Problem>,
    /// The findings that a healthy cluster can have. Warnings come first.
    pub notes: Vec<Problem>,
}

pub fn diagnose(survey: &Survey) -> Diagnosis {
    let mut problems = Vec::new();
    let mut raft_groups = Vec::new();
    check_namesrvs(&survey.namesrvs, &mut problems);
    if survey.namesrvs.iter().any(|namesrv| namesrv.brokers.is_ok()) {
        check_clusters(survey, &mut problems);
    }
    for set in &survey.sets {
        let mut down_members = 0;
        let first = problems.len();
        if let Some(group) = RaftGroup::from_set(set) {
            group.check(set, &mut problems);
            down_members = group.members.iter().filter(|member| member.is_down()).count();
            raft_groups.push(group);
        } else {
            replication::check_master_and_slaves(set, &survey.expected, &mut problems);
        }
        // An unreachable Raft node is already listed as a member that is down.
        let is_unreachable =
            |broker: &&SurveyedBroker| broker.details.as_ref().is_err_and(crate::CommandError::is_outage);
        let are_listed = set.brokers.iter().filter(is_unreachable).count() <= down_members;
        for broker in set.brokers.iter().filter(|broker| !(are_listed && is_unreachable(broker))) {
            check_broker(set, broker, &mut problems);
        }
        for problem in &mut problems[first..] {
            problem.facts.insert("broker".into(), set.name.as_str().into());
        }
    }
    bridges::check(survey, &mut problems);
    bridges::check_edges(survey, &mut problems);
    groups::check(survey, &mut problems);
    for (cluster, comparison) in &survey.comparisons {
        let mut comparison = comparison.clone();
        // A drain changes the permissions of topics on purpose.
        if problems.iter().any(|problem| problem.kind == "draining") {
            comparison.differences.retain(|difference| difference.property != "perm");
        }
        differences::check(cluster, &comparison, survey, &mut problems);
    }
    settings::check(survey, &mut problems);
    for found in survey.catalogs.values() {
        catalog::check(found, &mut problems);
    }
    problems.extend(survey.missing_catalogs.iter().cloned());
    problems.sort_by_key(|problem| std::cmp::Reverse((problem.health, problem.is_warning)));
    let mut notes: Vec<_> = problems.extract_if(.., |problem| problem.health == Health::Healthy).collect();
    rank_by_count(&mut notes);
    Diagnosis { health: problems.first().map_or(Health::Healthy, |worst| worst.health), raft_groups, problems, notes }
}

/// Puts the largest counts of each kind first, because a report shows only the first few. Each kind keeps its places.
fn rank_by_count(notes: &mut [Problem]) {
    for kind in ["group-lagging", "dead-letters"] {
        let places: Vec<usize> = (0..notes.len()).filter(|at| notes[*at].kind == kind).collect();
        let mut ranked: Vec<Problem> = places.iter().map(|at| notes[*at].clone()).collect();
        ranked.sort_by_key(|note| std::cmp::Reverse(note.facts.get("count").and_then(serde_json::Value::as_u64)));
        places.into_iter().zip(ranked).for_each(|(at, note)| notes[at] = note);
    }
}

/// Joins the first three items, and counts the rest.
fn abbreviate(items: &[String]) -> String {
    match items.split_at_checked(3) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => items.join(", "),
    }
}
