//! Reports the servers that lack the catalog or lag behind it, and the catalog's overrides.

use std::sync::Arc;

use skylark_core::config::shared::is_shared;
use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::BrokerData;
use skylark_core::wire::body::catalog::{CatalogStatus, Kind, PASSWORDS_DIFFER, Row};
use skylark_core::wire::reason::Reason;

use super::differences::{CHANGE_DELAY, servers_by_cluster};
use super::survey::{Namesrv, ReplicaSet};
use super::{Health, Problem, abbreviate};
use crate::discovery::catalog::prevailing;
use crate::operator::{CatalogCopy, Difference, Server, ServerRole, join_all};
use crate::{CatalogView, Invocation};

const DIRECTORY_REMEDY: &str = "restart each server that has the wrong data directory with its own or an empty one";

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
    let mut surveys = OrdMap::new();
    let mut notes = Vec::new();
    for (cluster, servers) in servers_by_cluster(namesrvs, sets) {
        let read = async |server: &Server| CatalogCopy {
            server: server.clone(),
            status: cmd.catalog_status(&server.address, cluster, None).await,
        };
        let mut copies = join_all(servers.iter().map(read)).await;
        let on_namesrvs = copies.iter().filter(|copy| is_namesrv(&copy.server)).flat_map(|copy| &copy.status);
        let id = prevailing(&on_namesrvs.collect::<Vec<_>>()).map(|status| &status.stamp.head.id);
        let own = copies.iter().flat_map(|copy| &copy.status).filter(|it| id.is_none_or(|id| it.stamp.head.id == *id));
        let Some(status) = prevailing(&own.collect::<Vec<_>>()).cloned() else {
            notes.extend(missing_catalog(cluster, &copies));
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

fn is_namesrv(server: &Server) -> bool {
    matches!(server.role, ServerRole::Namesrv | ServerRole::SharedNamesrv)
}

/// Returns the note for a cluster without a catalog, unless a server does not support one.
fn missing_catalog(cluster: &str, copies: &[CatalogCopy]) -> Option<Problem> {
    let statuses: Vec<_> = copies.iter().map(|copy| copy.status.as_ref().ok()).collect::<Option<_>>()?;
    let message = format!("cluster {cluster} has no catalog, so new and returning servers miss its users and settings");
    let note = |remedy| Problem::degraded("no-catalog", cluster, message, remedy).with_health(Health::Healthy);
    Some(match statuses.iter().find_map(|status| status.error.as_deref()) {
        Some(error) => note(error).into_warning(),
        None => {
            note("start and upgrade every NameServer and one master, which then creates the catalog within seconds")
        }
    })
}

pub fn check(CatalogSurvey { view, copies, overrides }: &CatalogSurvey, problems: &mut Vec<Problem>) {
    for copy in copies {
        let Some(problem) = copy.problem(&view.status) else { continue };
        if copy.has_foreign_store(view) {
            let message = format!("{} has the store of another cluster instead of its own", copy.server.name);
            problems.push(Problem::degraded("foreign-store", &copy.server.address, message, join_remedy(view, copy)));
            continue;
        }
        if is_namesrv(&copy.server) && copy.status.as_ref().is_ok_and(|status| view.is_foreign(status)) {
            let message = format!("{} has the catalog of another cluster", copy.server.name);
            problems.push(Problem::degraded("foreign-store", &copy.server.address, message, DIRECTORY_REMEDY));
            continue;
        }
        let message = format!("{} does not follow the catalog: {problem}", copy.server.name);
        let remedy = "if this lasts, read the brokers' logs, and check their namesrvAddr and inner credentials";
        // Commands still reach a server that cannot follow a catalog, and the comparison shows what it lacks.
        let follows =
            copy.status.as_ref().is_ok_and(|it| it.error.is_none() && it.stamp.head.id == view.status.stamp.head.id);
        let health = if follows { Health::Degraded } else { Health::Healthy };
        problems.push(Problem::degraded("catalog-behind", &copy.server.address, message, remedy).with_health(health));
    }
    // A broker that has refused the user may be the master.
    let are_roles_known = !problems.iter().any(|problem| problem.kind == "unchecked");
    let mut note = |kind, message, remedy: &str| {
        problems.push(Problem::degraded(kind, &view.cluster, message, remedy).with_health(Health::Healthy));
    };
    // Another problem names the cause.
    if are_roles_known && view.owner_address().is_err() {
        let message = format!("{}, which owns the catalog, has no master, so cluster-wide changes fail", view.owner());
        let other = view.successor(None).map(|name| format!(", or run: skylark catalog move {}", shell_word(name)));
        note("catalog-owner-down", message, &format!("start it{}", other.unwrap_or_default()));
    }
    match overrides {
        Ok(rows) => {
            // The comparison describes topics and groups in detail, but cannot see passwords and revocations.
            let rows = rows.iter().filter(|row| matches!(row.kind, Kind::User | Kind::Setting));
            let (faults, others): (Vec<_>, Vec<_>) = rows.partition(|row| has_different_passwords(row));
            for (kind, rows, health) in
                [("users-differ", faults, Health::Degraded), ("catalog-overrides", others, Health::Healthy)]
            {
                let Some(first) = rows.first() else { continue };
                let lines: Vec<_> = rows.iter().map(|row| describe_override(row)).collect();
                let problem = Problem::degraded(kind, &view.cluster, abbreviate(&lines), override_remedy(view, first));
                problems.push(problem.with_health(health));
            }
        }
        Err(_) if view.owner_address().is_err() => {}
        Err(error) => {
            note("not-compared", format!("the catalog's overrides are unknown: {error}"), "repeat the command");
        }
    }
}

impl CatalogSurvey {
    /// Returns the remedy for a difference between servers.
    pub(super) fn remedy(&self, difference: &Difference) -> String {
        // The catalog cannot unify the items of a broker that has yet to join it.
        let must_join = |status: &CatalogStatus| {
            status.stamp.head.id != self.view.status.stamp.head.id
                && status.error.as_ref().and_then(|text| Reason::named_or_from_text(status.reason.as_deref(), text))
                    == Some(Reason::MustJoin)
        };
        let mut masters = self.copies.iter().filter(|copy| copy.server.role == ServerRole::Master);
        if let Some(copy) = masters.find(|copy| copy.status.as_ref().is_ok_and(must_join)) {
            return join_remedy(&self.view, copy);
        }
        let Difference { kind, name, .. } = difference;
        let kind = Kind::parse(kind.name()).unwrap_or_default();
        let row = self.overrides.iter().flatten().find(|row| row.kind == kind && row.name == *name);
        // The user has no override and no definition, so it comes from outside the catalog.
        if row.is_none()
            && difference.missing_on().is_some_and(|servers| servers.iter().any(|it| it == self.view.owner()))
        {
            return format!("if this lasts, {DIRECTORY_REMEDY}, or delete the user on the servers that have it");
        }
        override_remedy(&self.view, row.map_or(&Row::new(kind, name), |row| row))
    }
}

fn join_remedy(view: &CatalogView, copy: &CatalogCopy) -> String {
    let name = &copy.server.name;
    let condition = if copy.has_foreign_store(view) {
        "or restart the NameServers if their cluster no longer exists; only to replace its own store with this one"
    } else {
        "unless this store should join the cluster; if it should"
    };
    format!("restart {name} with the right data directory, {condition}, run: skylark catalog join {name}")
}

/// Returns the commands that make an item the same on all brokers.
pub fn override_remedy(view: &CatalogView, row: &Row) -> String {
    let kind = row.kind.name();
    let name = shell_word(&row.name);
    if row.kind == Kind::Topic {
        return format!(
            "unless this is deliberate, update the topic on all brokers; to compare them, run: skylark topic describe {name}"
        );
    }
    if row.kind == Kind::Setting && is_shared(&row.name) {
        return "upgrade all brokers, which then use the cluster's value".into();
    }
    if row.kind == Kind::Setting && row.name == "brokerPermission" {
        return "to return all brokers to service, run: skylark admin updateBrokerConfig -k brokerPermission -v 6"
            .into();
    }
    let unify = |broker: &str| format!("skylark catalog unify {kind} {name} --from {}", shell_word(broker));
    let hosts = view.members().filter(|broker| row.value(broker).is_some());
    let latest = hosts.max_by_key(|broker| row.entry(broker).map(|entry| (!entry.inherits, entry.report)));
    let latest = latest.unwrap_or(view.owner());
    let keep = unify(latest);
    let unchanged = view
        .members()
        .find(|it| *it != latest && row.definition.is_some() && row.entry(it).is_none_or(|entry| entry.inherits));
    match row.deletions().next().filter(|_| row.kind == Kind::User) {
        Some(entry) => {
            format!("to restore the user, run `{keep}`; to delete it everywhere, run: {}", unify(&entry.broker))
        }
        None if has_different_passwords(row) => format!("to use the latest password everywhere, run: {keep}"),
        None => match (unchanged, view.members().find(|it| *it != latest && row.value(it).is_some())) {
            (Some(other), _) => format!(
                "to give all brokers the {kind} of {latest}, run `{keep}`; to undo its change, run: {}",
                unify(other)
            ),
            (None, Some(other)) => format!(
                "to give all brokers the {kind} of {other}, run `{}`; only if all should get that of {latest}, run: {keep}",
                unify(other)
            ),
            (None, None) if row.kind == Kind::User => format!(
                "to delete the user everywhere, run `skylark user delete {name}`; only if all brokers should get the user of {latest}, run: {keep}"
            ),
            (None, None) => format!("only if all brokers should get the {kind} of {latest}, run: {keep}"),
        },
    }
}

/// Quotes `text` for a POSIX shell if necessary. A username can have any visible character.
pub(super) fn shell_word(text: &str) -> String {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"%+-.@_".contains(&byte));
    if is_plain { text.into() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

fn has_different_passwords(row: &Row) -> bool {
    row.kind == Kind::User && row.hosts().any(|(_, value)| &*value.0 == PASSWORDS_DIFFER)
}

pub fn describe_override(row: &Row) -> String {
    let places = row.overrides().map(|entry| match &entry.value {
        Some(value) if row.kind == Kind::Setting => format!("is {} on {}", value.0, entry.broker),
        Some(_) => format!("has its own settings on {}", entry.broker),
        None => format!("is missing on {}", entry.broker),
    });
    let rest = match row.deletions().next().filter(|_| row.kind == Kind::User) {
        _ if has_different_passwords(row) => ", so its password differs between brokers".into(),
        _ if row.definition.is_some() => String::new(),
        Some(entry) => format!(", but was deleted on {}", entry.broker),
        None => ", and other brokers do not get it".into(),
    };
    format!("{} {} {}{rest}", row.kind.name(), row.name, places.collect::<Vec<_>>().join(", and "))
}
