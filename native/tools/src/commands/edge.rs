//! `skylark edge`: shows the edges that report to a center, and forgets retired ones.

use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};
use skylark_admin::operator::EdgeState;
use skylark_core::wire::body::bridge::BridgeStatus;
use skylark_core::wire::body::edge::EdgeHealth;

use super::scope::{Cluster, Scope, print_notes, print_sentence};
use super::status::bridges;
use crate::args::time;
use crate::terminal::confirm::Confirmation;
use crate::terminal::table::{Cell, Table, Tone};
use crate::terminal::{CommandError, escape, pluralize};

/// The number of characters of an error that the list shows.
const ERROR_CHARS: usize = 60;

/// Options for `skylark edge`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Examples:\n  skylark edge list --unhealthy\n  skylark edge describe shop-17\n  skylark edge forget shop-17"
)]
pub struct Edge {
    #[command(subcommand)]
    command: EdgeCommand,
}

#[derive(Debug, Subcommand)]
enum EdgeCommand {
    /// List the edges with their health, last contact and last reported lag.
    #[command(after_help = "Examples:\n  skylark edge list\n  skylark edge list --unhealthy --json")]
    List(ListEdges),
    /// Show an edge's last report, with its mappings and errors.
    #[command(after_help = "Example:\n  skylark edge describe shop-17")]
    Describe(DescribeEdge),
    /// Remove retired edges from the list. Their messages and progress stay. Asks for confirmation.
    #[command(
        after_help = "Examples:\n  skylark edge forget shop-17\n  skylark edge forget --offline-for 30d --dry-run"
    )]
    Forget(Forget),
}

#[derive(Debug, Args)]
struct ListEdges {
    /// List only the edges that are offline, failing or behind.
    #[arg(long)]
    unhealthy: bool,
    #[command(flatten)]
    owner: Owner,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, Args)]
struct DescribeEdge {
    /// Name of the edge's bridge.
    name: String,
    #[command(flatten)]
    owner: Owner,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("selection").args(["name", "offline_for"]).required(true))]
struct Forget {
    /// Name of the edge's bridge.
    name: Option<String>,
    /// Forget every offline edge whose last contact is at least this old, such as 30d.
    #[arg(long, value_name = "DURATION", value_parser = time::parse_duration)]
    offline_for: Option<i64>,
    #[command(flatten)]
    owner: Owner,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: Scope,
}

/// Selects edges by their credentials.
#[derive(Debug, Args)]
struct Owner {
    /// Select only the edges of this user or token role.
    #[arg(long)]
    user: Option<String>,
    /// Select only the edges of this token subject.
    #[arg(long)]
    subject: Option<String>,
}

impl Edge {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        match self.command {
            EdgeCommand::List(list) => list.run().await,
            EdgeCommand::Describe(describe) => describe.run().await,
            EdgeCommand::Forget(forget) => forget.run().await,
        }
    }
}

impl ListEdges {
    async fn run(self) -> Result<(), CommandError> {
        let cluster = self.scope.discover_all(&[], None).await?;
        let mut edges = self.owner.select(&cluster, None).await?;
        let summary = format!("{} {}", pluralize(edges.len(), "edge"), health_summary(&edges));
        edges.retain(|state| !self.unhealthy || state.edge.health.is_unhealthy());
        self.scope.report(&cluster, json!({ "edges": to_json(&edges) }), || {
            if !cluster.brokers().is_empty() {
                table(&edges).print();
                print_notes(vec![summary.trim_end().into()]);
            }
        })
    }
}

impl DescribeEdge {
    async fn run(self) -> Result<(), CommandError> {
        let cluster = self.scope.discover_all(&[], None).await?;
        let state = self.owner.select(&cluster, Some(&self.name)).await?.remove(0);
        self.scope.report(&cluster, state.to_json(), || {
            let edge = &state.edge;
            let report = &state.edge.report;
            let mut fields = Table::default();
            fields.field("Edge", &report.name);
            fields.field("Owner", owner_name(&state));
            fields.field("Health", health_cell(edge.health));
            fields.field("Last contact", time::format_timestamp(edge.last_contact_at));
            fields.field("Version", &report.version);
            fields.field("Brokers", state.brokers.join(", "));
            fields.field("Last error", report.error.as_ref());
            for topic in report.topics.iter().filter(|topic| topic.error.is_some() && topic.error != report.error) {
                fields.field("", topic.error.as_ref());
            }
            fields.print();
            let status = BridgeStatus { name: self.name, remote: String::new(), topics: report.topics.clone() };
            bridges::table(&[&status]).print_section();
            let shown = report.topics.len();
            let total = report.topic_count as usize;
            if shown < total {
                let note = format!("listed {shown} of {total} mappings; run `skylark status` at the edge to see all");
                print_notes(vec![note]);
            }
        })
    }
}

impl Forget {
    async fn run(self) -> Result<(), CommandError> {
        let cluster = self.scope.discover(&[], None).await?;
        let mut edges = self.owner.select(&cluster, self.name.as_deref()).await?;
        self.scope.check_plan(&cluster, false)?;
        if let Some(before) = self.offline_for.map(|ms| time::now_ms().saturating_sub(ms)) {
            edges.retain(|state| state.edge.health == EdgeHealth::Offline && state.edge.last_contact_at <= before);
        }
        let target = self.name.as_ref().map_or_else(|| pluralize(edges.len(), "edge"), |name| format!("edge {name}"));
        let dry_run = self.confirmation.dry_run;
        if !edges.is_empty() && !dry_run {
            let effect = format!("This removes {target} from the list, the metrics and the alerts.");
            self.confirmation.ask(&effect, self.name.as_deref().unwrap_or("forget"))?;
            // Concurrent requests share a save of the broker's table.
            for batch in edges.chunks(32) {
                futures::future::join_all(batch.iter().map(async |state| cluster.forget_edge(&state.edge.id()).await))
                    .await;
            }
        }
        self.scope.report(&cluster, json!({ "dryRun": dry_run, "edges": to_json(&edges) }), || {
            if cluster.failures().is_empty() {
                print_sentence(&format!("{} {target}", if dry_run { "Would forget" } else { "Forgot" }));
                table(&edges).print_section();
            }
            if edges.iter().any(|state| state.edge.health.is_connected()) {
                print_notes(vec![format!("{target} is connected, so its next report will list it again")]);
            }
        })
    }
}

impl Owner {
    /// Returns the owner's edges. With a `name`, fails unless exactly one edge matches.
    async fn select(&self, cluster: &Cluster, name: Option<&str>) -> Result<Vec<EdgeState>, CommandError> {
        let mut edges = cluster.edges(name).await;
        edges.retain(|EdgeState { edge, .. }| {
            self.user.iter().all(|user| *user == edge.user) && self.subject.iter().all(|id| *id == edge.subject)
        });
        match (name, edges.len()) {
            (Some(name), 0) => Err(cluster.not_found("edge", name).into()),
            (Some(name), count @ 2..) => Err(CommandError::Usage(escape::line(&format!(
                "{count} owners have an edge named {name}; select one from `skylark edge list` with --user or --subject"
            )))),
            _ => Ok(edges),
        }
    }
}

/// Returns the number of edges with each health.
pub(super) fn health_counts(edges: &[EdgeState]) -> [(&'static str, usize); 5] {
    EdgeHealth::ALL.map(|health| (health.name(), edges.iter().filter(|state| state.edge.health == health).count()))
}

/// Returns a text such as `(85 healthy, 10 offline)`, which is empty without edges.
pub(super) fn health_summary(edges: &[EdgeState]) -> String {
    let counts = health_counts(edges).into_iter().filter(|(_, count)| *count > 0);
    let parts: Vec<_> = counts.map(|(health, count)| format!("{count} {health}")).collect();
    if parts.is_empty() { String::new() } else { format!("({})", parts.join(", ")) }
}

fn to_json(edges: &[EdgeState]) -> Value {
    edges.iter().map(EdgeState::to_json).collect()
}

fn table(edges: &[EdgeState]) -> Table {
    let mut table = Table::new(&[
        "EDGE",
        "OWNER",
        "HEALTH",
        "LAST-CONTACT",
        "LAG",
        "AGE",
        "DEAD-LETTERS",
        "LOST",
        "VERSION",
        "ERROR",
    ]);
    let shorten = |error: &String| {
        error.char_indices().nth(ERROR_CHARS).map_or_else(|| error.clone(), |(end, _)| format!("{}...", &error[..end]))
    };
    for state @ EdgeState { edge, .. } in edges {
        let report = &edge.report;
        table.row([
            (&report.name).into(),
            owner_name(state).into(),
            health_cell(edge.health),
            Cell::age(edge.last_contact_at),
            report.lag.into(),
            report.age_ms.map(|ms| Cell::number(bridges::format_age(ms))).into(),
            Cell::backlog(report.dead_lettered),
            Cell::backlog(report.lost),
            (&report.version).into(),
            report.error.as_ref().map(shorten).into(),
        ]);
    }
    table
}

/// Returns `USER` or `ROLE:SUBJECT`. A username cannot contain a colon.
fn owner_name(EdgeState { edge, .. }: &EdgeState) -> Option<String> {
    let separator = if edge.subject.is_empty() { "" } else { ":" };
    (!edge.user.is_empty()).then(|| format!("{}{separator}{}", edge.user, edge.subject))
}

fn health_cell(health: EdgeHealth) -> Cell {
    Cell::from(health.name()).tone(match health {
        EdgeHealth::Healthy => Tone::Good,
        EdgeHealth::Unknown => Tone::Muted,
        EdgeHealth::Behind => Tone::Warning,
        EdgeHealth::Failing | EdgeHealth::Offline => Tone::Bad,
    })
}
