//! `skylark catalog`: shows the cluster's catalog, and chooses its owner.

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use skylark_admin::CatalogView;
use skylark_admin::diagnosis::{describe_override, override_remedy};
use skylark_admin::operator::CatalogCopy;
use skylark_core::wire::body::catalog::{CatalogStatus, Row};

use super::scope::{Cluster, Scope, print_sentence};
use crate::terminal::CommandError;
use crate::terminal::confirm::Confirmation;
use crate::terminal::table::{Cell, Table, Tone};

/// Options for `skylark catalog`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    skylark catalog show\n  \
    skylark catalog move broker-b\n  \
    skylark catalog unify user alice --from broker-b\n\n\
    One broker name owns the catalog, and every other server copies it. Changing its owner or members\n\
    requires a super user. See docs/operate/catalog.md.")]
pub struct Catalog {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the owner, each server's version, and the items that differ between brokers.
    Show(Scope),
    /// Make another broker the owner, even if the current one is lost.
    Move {
        /// Broker name of the new owner.
        broker: String,
        #[command(flatten)]
        scope: Scope,
    },
    /// Make a broker that has another cluster's catalog follow this cluster's.
    Join {
        /// Broker name.
        broker: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        scope: Scope,
    },
    /// Give all brokers the user, group or setting that one of them has.
    Unify {
        /// Kind of the item.
        #[arg(value_parser = ["user", "group", "setting"])]
        kind: String,
        /// Name of the item.
        name: String,
        /// Broker name whose value all brokers get.
        #[arg(long, value_name = "BROKER")]
        from: String,
        #[command(flatten)]
        scope: Scope,
    },
}

impl Catalog {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let (Action::Show(scope)
        | Action::Move { scope, .. }
        | Action::Join { scope, .. }
        | Action::Unify { scope, .. }) = &self.action;
        let cluster = scope.discover(&[], None).await?;
        match &self.action {
            Action::Show(_) => {}
            Action::Move { broker, .. } => cluster.assign_catalog(&find(&cluster).await?, broker).await?,
            Action::Join { broker, confirmation, .. } => {
                let view = find(&cluster).await?;
                let mut effect = format!(
                    "{broker} gets the cluster's users, groups and runtime settings, which replace its own with the same names."
                );
                let copies = cluster.catalog_copies(None).await?;
                if copies.iter().any(|copy| copy.server.name == *broker && copy.has_foreign_store(&view)) {
                    effect += " The messages in the store that it had in this cluster are then reported as lost.";
                }
                confirmation.ask(&effect, broker)?;
                if confirmation.dry_run {
                    let json = json!({ "broker": broker, "dryRun": true });
                    return scope.report(&cluster, json, || print_sentence(&format!("Dry run: {effect}")));
                }
                cluster.join_catalog(&view, broker).await?;
            }
            Action::Unify { kind, name, from, .. } => cluster.unify(&find(&cluster).await?, kind, name, from).await?,
        }
        cluster.skip_brokers_without_master();
        show(scope, &cluster).await
    }
}

async fn find(cluster: &Cluster) -> Result<CatalogView, CommandError> {
    if let Some(view) = cluster.catalog().await {
        return Ok(view);
    }
    let copies = cluster.catalog_copies(None).await?;
    let problem =
        |copy: &CatalogCopy| Some(format!("{}: {}", copy.server.name, copy.problem(&CatalogStatus::default())?));
    let cause = copies.iter().find_map(problem);
    let cause = cause.as_deref().unwrap_or("a master creates it within seconds once it reaches every NameServer");
    Err(CommandError::Failed(format!("the cluster has no catalog; {cause}")))
}

async fn show(scope: &Scope, cluster: &Cluster) -> Result<(), CommandError> {
    let view = find(cluster).await?;
    let stamp = &view.status.stamp;
    let overrides = cluster.cmd.catalog_rows(&view, None).await?;
    let copies = cluster.catalog_copies(Some(stamp.version)).await?;
    let server = |copy: &CatalogCopy| {
        json!({
            "server": copy.server.name,
            "version": copy.status.as_ref().ok().map(|status| status.stamp.version),
            "pending": copy.status.as_ref().ok().map(|status| status.pending),
            "problem": copy.problem(&view.status),
        })
    };
    let item = |row: &Row| {
        let brokers: Value = row.overrides().map(|entry| &*entry.broker).collect();
        json!({ "kind": row.kind.name(), "name": row.name, "brokers": brokers })
    };
    let json = json!({
        "clusterId": stamp.head.id,
        "epoch": stamp.head.epoch,
        "owner": stamp.head.owner,
        "version": stamp.version,
        "brokers": view.status.brokers.iter().cloned().collect::<Value>(),
        "servers": copies.iter().map(server).collect::<Value>(),
        "overrides": overrides.iter().map(|row| item(row)).collect::<Value>(),
    });
    scope.report(cluster, json, || {
        let head = &stamp.head;
        print_sentence(&format!("{} owns the catalog (cluster ID {}, epoch {}).", head.owner, head.id, head.epoch));
        let mut table = Table::new(&["SERVER", "VERSION", "STATE"]);
        for copy in &copies {
            let version = copy.status.as_ref().map_or("unknown".into(), |status| status.stamp.version.to_string());
            let state =
                copy.problem(&view.status).map_or("current".into(), |text| Cell::from(text).tone(Tone::Warning));
            table.row([(&copy.server.name).into(), version.into(), state]);
        }
        for name in view.absent() {
            table.row([name.into(), "unknown".into(), Cell::from("down").tone(Tone::Warning)]);
        }
        table.print();
        for row in &overrides {
            print_sentence(&format!("Override: {}", describe_override(row)));
            print_sentence(&format!("Remedy: {}", override_remedy(&view, row)));
        }
    })
}
