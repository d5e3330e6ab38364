//! Reports the servers that lack the catalog or lag behind it, and the catalog's overrides.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use skylark_admin::CatalogView;
use skylark_admin::operator::{CatalogCopy, Server};
use skylark_core::wire::body::BrokerData;
use skylark_core::wire::body::catalog::{Kind, Row};

use super::diagnosis::{Health, Problem, abbreviate};
use super::differences::{CHANGE_DELAY, servers_by_cluster};
use super::probe::Prober;
use super::survey::{Namesrv, ReplicaSet};
use crate::cli::commands::catalog::{OVERRIDE_REMEDY, describe_override};

pub(super) struct CatalogSurvey {
    pub view: CatalogView,
    copies: Vec<CatalogCopy>,
    overrides: Result<Vec<Arc<Row>>, skylark_admin::CommandError>,
}

/// Returns the state of each cluster that has a catalog.
pub(super) async fn collect(
    prober: &Prober,
    namesrvs: &[Namesrv],
    sets: &[ReplicaSet],
) -> BTreeMap<String, CatalogSurvey> {
    let (invocation, mut surveys) = (prober.invocation(), BTreeMap::new());
    for (cluster, servers) in servers_by_cluster(namesrvs, sets) {
        let read = async |server: &Server| CatalogCopy {
            server: server.clone(),
            status: invocation.catalog_status(&server.address, cluster, None).await,
        };
        let mut copies = join_all(servers.iter().map(read)).await;
        let statuses = || copies.iter().flat_map(|copy| &copy.status).filter(|it| !it.stamp.head.id.is_empty());
        // The NameServers come last, and their cluster ID counts.
        let id = statuses().next_back().map(|status| &status.stamp.head.id);
        let own = statuses().filter(|status| Some(&status.stamp.head.id) == id);
        let Some(status) = own.max_by_key(|it| (it.stamp.head.epoch, it.stamp.version)).cloned() else { continue };
        if copies.iter().any(|copy| copy.problem(&status).is_some()) {
            tokio::time::sleep(CHANGE_DELAY).await;
            copies = join_all(servers.iter().map(read)).await;
        }
        let broker = |set: &ReplicaSet| BrokerData {
            name: set.name.clone(),
            addresses: set.master().map(|(master, _)| (0, master.address.clone())).into_iter().collect(),
            ..BrokerData::default()
        };
        let brokers = sets.iter().filter(|set| set.cluster == cluster).map(broker).collect();
        let view = CatalogView { cluster: cluster.into(), status, brokers };
        let overrides = invocation.catalog_rows(&view, None).await;
        surveys.insert(cluster.into(), CatalogSurvey { view, copies, overrides });
    }
    surveys
}

pub(super) fn check(CatalogSurvey { view, copies, overrides }: &CatalogSurvey, problems: &mut Vec<Problem>) {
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
