//! Reports servers that disagree on users, topics or consumer groups.

use std::time::Duration;

use skylark_core::ordered::OrdMap;
use skylark_core::wire::codes::Code;

use super::catalog::shell_word;
use super::survey::{Namesrv, ReplicaSet, Survey};
use super::{Health, Problem, abbreviate};
use crate::CommandError::Refused;
use crate::operator::{Comparison, Difference, ObjectKind, Server};
use crate::{Invocation, pluralize};

/// Time for a change that is in progress to reach every server.
pub const CHANGE_DELAY: Duration = Duration::from_millis(500);
/// The number of differences of one kind that are printed. The JSON output lists all.
const MAX_LISTED: usize = 5;
const REMEDY: &str = "repeat the change for the servers that missed it";

/// Compares the responding servers of each cluster. The diagnosis reports the other servers.
pub async fn collect(cmd: &Invocation, namesrvs: &[Namesrv], sets: &[ReplicaSet]) -> OrdMap<String, Comparison> {
    let mut comparisons = OrdMap::new();
    for (cluster, servers) in servers_by_cluster(namesrvs, sets) {
        let mut comparison = cmd.compare(&servers).await;
        if comparison.differences.iter().any(|difference| difference.is_fault) {
            cmd.transport.sleep(CHANGE_DELAY).await;
            comparison = cmd.compare(&servers).await;
        }
        comparisons.insert(cluster.into(), comparison);
    }
    comparisons
}

/// Returns each cluster's responding brokers, followed by the responding NameServers.
pub fn servers_by_cluster<'a>(namesrvs: &[Namesrv], sets: &'a [ReplicaSet]) -> OrdMap<&'a str, Vec<Server>> {
    let mut clusters: OrdMap<&str, Vec<Server>> = OrdMap::new();
    for set in sets {
        let brokers = set.responding().map(|(broker, _)| Server::broker(&set.name, broker.id, &broker.address));
        clusters.entry(&set.cluster).or_default().extend(brokers);
    }
    let is_shared = clusters.len() > 1;
    for servers in clusters.values_mut() {
        let namesrvs = namesrvs.iter().filter(|namesrv| namesrv.brokers.is_ok());
        servers.extend(namesrvs.map(|namesrv| Server::namesrv(&namesrv.address, is_shared)));
    }
    clusters
}

pub fn check(cluster: &str, comparison: &Comparison, survey: &Survey, problems: &mut Vec<Problem>) {
    let missing = survey.missing_catalogs.iter().find(|note| note.subject == cluster);
    let remedy = |first: &Difference| match (first.partial_guarantee(), survey.catalogs.get(cluster), missing) {
        (Some(value), ..) => {
            let topic = shell_word(&first.name);
            let value = shell_word(value);
            format!(
                "to use {value} on all brokers, run: skylark topic update {topic} --attribute {}={value}",
                first.property
            )
        }
        (_, Some(catalog), _) => catalog.remedy(first),
        (_, None, Some(note)) => format!("to keep all servers the same, {}", note.remedy),
        (None, None, None) => REMEDY.into(),
    };
    check_missing_users(comparison, &remedy, problems);
    if !comparison.paused_topics.is_empty() {
        let topics: Vec<_> = comparison.paused_topics.iter().cloned().collect();
        let message = format!("keyed sends are paused while keys move to other queues: {}", abbreviate(&topics));
        let remedy = format!(
            "if the command that moves them was interrupted, repeat it, or run: skylark topic update {} --attribute keys.moving=",
            shell_word(&topics[0])
        );
        problems.push(Problem::degraded("keys-paused", cluster, message, remedy));
    }
    for (object, kind) in
        [(ObjectKind::User, "users-differ"), (ObjectKind::Topic, "topics-differ"), (ObjectKind::Group, "groups-differ")]
    {
        for (is_fault, health) in [(true, Health::Degraded), (false, Health::Healthy)] {
            let found = comparison.differences.iter().filter(|it| (it.kind, it.is_fault) == (object, is_fault));
            let mut found = found.filter(|difference| !is_fault || difference.missing_on().is_none());
            let Some(first) = found.clone().next() else { continue };
            let mut lines: Vec<_> = found.by_ref().take(MAX_LISTED).map(ToString::to_string).collect();
            if let rest @ 1.. = found.count() {
                lines.push(format!("--json lists {rest} more"));
            }
            problems.push(Problem::degraded(kind, cluster, lines.join("; "), remedy(first)).with_health(health));
        }
        problems.extend(not_compared(cluster, comparison, object));
    }
}

fn check_missing_users(comparison: &Comparison, remedy: &dyn Fn(&Difference) -> String, problems: &mut Vec<Problem>) {
    let mut by_server: OrdMap<&str, Vec<&Difference>> = OrdMap::new();
    for difference in comparison.differences.iter().filter(|difference| difference.is_fault) {
        for server in difference.missing_on().unwrap_or_default() {
            by_server.entry(server).or_default().push(difference);
        }
    }
    for (server, missing) in by_server {
        let users: Vec<_> = missing.iter().map(|difference| difference.name.clone()).collect();
        let count = pluralize(users.len(), "user");
        let message = format!("{server} lacks {count} that another server has: {}", abbreviate(&users));
        problems.push(Problem::degraded("users-missing", server, message, remedy(missing[0])));
    }
}

/// Returns a note, not a problem, because the other checks need no permission on the NameServers.
fn not_compared(cluster: &str, comparison: &Comparison, object: ObjectKind) -> Option<Problem> {
    let failures = || comparison.unknown.iter().filter(|(kind, _)| *kind == object).map(|(_, failure)| failure);
    let error = &failures().next()?.error;
    let servers: Vec<_> = failures().map(|failure| failure.server.clone()).collect();
    let message = format!("the {}s of {} are unknown, and may differ: {error}", object.name(), abbreviate(&servers));
    let remedy = match error {
        Refused(Code::NO_PERMISSION, ..) => {
            "run the command as a user with the Get permission on the cluster on every server"
        }
        _ => "repeat the command with a longer --timeout",
    };
    Some(Problem::degraded("not-compared", cluster, message, remedy).with_health(Health::Healthy))
}
