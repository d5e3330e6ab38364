//! Reports the servers that lack the catalog or lag behind it, and the catalog's overrides.

use std::sync::Arc;

use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::BrokerData;
use skylark_core::wire::body::catalog::{Kind, Row};

use super::differences::{CHANGE_DELAY, servers_by_cluster};
use super::survey::{Namesrv, ReplicaSet};
use super::{Health, Problem, abbreviate};
use crate::operator::{CatalogCopy, Server, join_all};
use crate::{CatalogView, Invocation};

pub struct CatalogSurvey {
    pub view: CatalogView,
    copies: Vec<CatalogCopy>,
    overrides: Result<Vec<Arc<Row>>, crate::CommandError>,
}

/// Returns the state of each cluster that has a catalog, and a note for each that lacks one although its servers support it.
pub async fn collect(
    cmd: &Invocation,
    namesrvs: &[Namesrv],
    sets: &[ReplicaSet],
) -> (OrdMap<String, CatalogSurvey>, Vec<Problem>) {
    let (mut surveys, mut notes) = (OrdMap::new(), Vec::new());
    for (cluster, servers) in servers_by_cluster(namesrvs, sets) {
        let read = async |server: &Server| CatalogCopy {
            server: server.clone(),
            status: cmd.catalog_status(&server.address, cluster, None).await,
        };
        let mut copies = join_all(servers.iter().map(read)).await;
        let statuses = || copies.iter().flat_map(|copy| &copy.status).filter(|it| !it.stamp.head.id.is_empty());
        // The NameServers come last, and their cluster ID counts.
        let id = statuses().next_back().map(|status| &status.stamp.head.id);
        let own = statuses().filter(|status| Some(&status.stamp.head.id) == id);
        let Some(status) = own.max_by_key(|it| (it.stamp.head.epoch, it.stamp.version)).cloned() else {
            notes.extend(missing_catalog(cluster, &copies, sets));
            continue;
        };
        if copies.iter().any(|copy| copy.problem(&status).is_some()) {
            cmd.transport.sleep(CHANGE_DELAY).await;
            copies = join_all(servers.iter().map(read)).await;
        }
        let broker = |set: &ReplicaSet| BrokerData {
            name: set.name.clone(),
            addresses: set.master().map(|(master, _)| (0, master.address.clone())).into_iter().collect(),
            ..BrokerData::default()
        };
        let brokers = sets.iter().filter(|set| set.cluster == cluster).map(broker).collect();
        let view = CatalogView { cluster: cluster.into(), status, brokers };
        let overrides = cmd.catalog_rows(&view, None).await;
        surveys.insert(cluster.into(), CatalogSurvey { view, copies, overrides });
    }
    (surveys, notes)
}

/// Returns the note for a cluster without a catalog, unless a server does not support one.
fn missing_catalog(cluster: &str, copies: &[CatalogCopy], sets: &[ReplicaSet]) -> Option<Problem> {
    let statuses: Vec<_> = copies.iter().map(|copy| copy.status.as_ref().ok()).collect::<Option<_>>()?;
    let candidates = sets.iter().filter(|set| set.cluster == cluster && set.master().is_some());
    let owner = &candidates.rev().max_by_key(|set| set.brokers.len())?.name;
    let message = format!("cluster {cluster} has no catalog, so new and returning servers miss its users and settings");
    let first = if statuses.iter().any(|status| status.error.is_some()) {
        "set the same innerClientAuthenticationCredentials on all servers, then "
    } else if sets.iter().filter_map(ReplicaSet::master).any(|(_, it)| it.setting("createCatalog") == Some(true)) {
        "wait a few seconds for a broker with createCatalog=true to create it, or "
    } else {
        ""
    };
    let remedy = format!("{first}run: skylark catalog create {owner}");
    Some(Problem::degraded("no-catalog", cluster, message, remedy).with_health(Health::Healthy))
}

pub fn check(CatalogSurvey { view, copies, overrides }: &CatalogSurvey, problems: &mut Vec<Problem>) {
    for copy in copies {
        let Some(problem) = copy.problem(&view.status) else { continue };
        let message = format!("{} does not follow the catalog: {problem}", copy.server.name);
        let remedy = "if this lasts, read the brokers' logs, and check their namesrvAddr and inner credentials";
        // Commands still reach a server that cannot follow a catalog, and the comparison shows what it lacks.
        let follows =
            copy.status.as_ref().is_ok_and(|it| it.error.is_none() && it.stamp.head.id == view.status.stamp.head.id);
        let health = if follows { Health::Degraded } else { Health::Healthy };
        problems.push(Problem::degraded("catalog-behind", &copy.server.address, message, remedy).with_health(health));
    }
    let mut note = |kind, message, remedy: &str| {
        problems.push(Problem::degraded(kind, &view.cluster, message, remedy).with_health(Health::Healthy));
    };
    // Another problem names the cause.
    if view.owner_address().is_err() {
        let message = format!("{}, which owns the catalog, has no master, so cluster-wide changes fail", view.owner());
        note("catalog-owner-down", message, "start it, or run: skylark catalog move BROKER");
    }
    match overrides {
        Ok(rows) => {
            // The comparison describes topics and groups in detail, but cannot see passwords and revocations.
            let rows = rows.iter().filter(|row| matches!(row.kind, Kind::User | Kind::Setting));
            let lines: Vec<_> = rows.map(|row| describe_override(row)).collect();
            if !lines.is_empty() {
                note("catalog-overrides", abbreviate(&lines), OVERRIDE_REMEDY);
            }
        }
        Err(_) if view.owner_address().is_err() => {}
        Err(error) => {
            note("not-compared", format!("the catalog's overrides are unknown: {error}"), "repeat the command");
        }
    }
}

pub const OVERRIDE_REMEDY: &str = "unless this is deliberate, run `skylark catalog unify KIND NAME --from BROKER`, or `skylark topic update` for a topic";

pub fn describe_override(row: &Row) -> String {
    let places = row.overrides().map(|entry| match &entry.value {
        Some(value) if row.kind == Kind::Setting => format!("is {} on {}", value.0, entry.broker),
        Some(_) => format!("has its own settings on {}", entry.broker),
        None => format!("is missing on {}", entry.broker),
    });
    let rest = if row.definition.is_none() { ", and other brokers do not get it" } else { "" };
    format!("{} {} {}{rest}", row.kind.name(), row.name, places.collect::<Vec<_>>().join(", and "))
}
