//! The options and output that `topic`, `group`, `dlq` and `user` share.
//!
//! Invariant: a result that lacks a server names that server and has exit code 1. In JSON, `complete` is then `false`.

use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use skylark_admin::Invocation;
pub use skylark_admin::operator::Cluster;
use skylark_admin::operator::{Failure, UNCHANGED};

use crate::args::cluster::ClusterArgs;
use crate::terminal::{CommandError, escape, print_line};

/// The cluster that a command applies to, and its output format.
#[derive(Debug, Args)]
pub struct Scope {
    /// Apply only to this cluster, if several clusters share the NameServers.
    #[arg(long, short, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Print the result as one line of JSON.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connection: ClusterArgs,
}

/// A [`Scope`] that can be limited to some brokers.
#[derive(Debug, Args)]
pub struct BrokerScope {
    /// Apply only to this broker (name or HOST:PORT) instead of all brokers; can be repeated.
    #[arg(long = "broker", short = 'b', value_name = "BROKER")]
    pub brokers: Vec<String>,
    #[command(flatten)]
    scope: Scope,
}

impl std::ops::Deref for BrokerScope {
    type Target = Scope;

    fn deref(&self) -> &Scope {
        &self.scope
    }
}

impl Scope {
    pub fn invocation(&self) -> Result<Invocation, CommandError> {
        let mut invocation = self.connection.invocation(None)?;
        invocation.flags.extend(self.cluster.clone().map(|name| ("clusterName".into(), name)));
        Ok(invocation)
    }

    /// Finds the `selected` brokers. If none is selected, finds the brokers that host `topic`, or else all brokers.
    pub async fn discover(&self, selected: &[String], topic: Option<&str>) -> Result<Cluster, CommandError> {
        Ok(Cluster::discover(self.invocation()?, selected, topic).await?)
    }

    /// Like [`Self::discover`], but a known broker that is down makes the result incomplete.
    pub async fn discover_all(&self, selected: &[String], topic: Option<&str>) -> Result<Cluster, CommandError> {
        let cluster = self.discover(selected, topic).await?;
        cluster.require_absent().await;
        Ok(cluster)
    }

    /// Warns about the brokers that are down, for a command that reads through the client.
    pub async fn warn_absent(&self, topic: Option<&str>) {
        if let Ok(cluster) = self.discover(&[], topic).await {
            cluster.warn_absent().await;
            print_notes(cluster.take_notes());
        }
    }

    /// Prints the object `json` or calls `print_text`, depending on `--json`. Fails if the result is incomplete.
    pub fn report(&self, cluster: &Cluster, mut json: Value, print_text: impl FnOnce()) -> Result<(), CommandError> {
        let failures = cluster.failures();
        if self.json {
            let error = |failure: &Failure| json!({ "server": failure.server, "error": failure.error.to_string() });
            json["complete"] = failures.is_empty().into();
            json["errors"] = failures.iter().map(error).collect();
            print_line(&escape::json(&json));
        } else {
            print_text();
        }
        check_complete(cluster)
    }

    /// Like [`check_plan`], but `--json` also prints the failures.
    pub fn check_plan(&self, cluster: &Cluster, has_broker_flag: bool) -> Result<(), CommandError> {
        check_plan(cluster, has_broker_flag).inspect_err(|_| drop(self.report(cluster, json!({}), || {})))
    }
}

/// Parses the value of `--attribute`.
pub fn parse_attribute(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() && !text.contains(',') => Ok((name.into(), value.into())),
        _ => Err(format!("invalid attribute {text:?}; expected one NAME=VALUE, or NAME= to remove the attribute")),
    }
}

/// Prints the warnings, and fails if a server is missing from the result.
pub fn check_complete(cluster: &Cluster) -> Result<(), CommandError> {
    check(cluster, if cluster.brokers().is_empty() { "" } else { "the result is incomplete. " }, "")
}

/// Fails if a broker could not be read, because the effect of a change on that broker is then unknown.
pub fn check_plan(cluster: &Cluster, has_broker_flag: bool) -> Result<(), CommandError> {
    let can_skip = has_broker_flag && !cluster.brokers().is_empty();
    check(
        cluster,
        UNCHANGED,
        if can_skip { ". To change only the other brokers, select them with --broker" } else { "" },
    )
}

fn check(cluster: &Cluster, consequence: &str, remedy: &str) -> Result<(), CommandError> {
    print_notes(cluster.take_notes());
    cluster
        .require_complete(consequence)
        .map_err(|error| CommandError::Failed(escape::line(&format!("{error}{remedy}"))))
}

pub fn print_notes(notes: Vec<String>) {
    for note in notes {
        eprint_line!("{}", escape::line(&note));
    }
}

/// Prints a sentence that contains names from the user or from a server.
pub fn print_sentence(text: &str) {
    print_line(&escape::line(text));
}

/// Runs `work` and reports `status` on stderr: in one updated line on a terminal, and every 5 seconds otherwise.
pub async fn with_progress<T>(work: impl Future<Output = T>, status: impl Fn() -> String) -> T {
    let is_terminal = std::io::stderr().is_terminal();
    let interval = Duration::from_millis(if is_terminal { 250 } else { 5000 });
    let (start, end) = if is_terminal { ("\r\x1b[K", "") } else { ("", "\n") };
    let mut work = std::pin::pin!(work);
    loop {
        let result = tokio::time::timeout(interval, &mut work).await;
        let line = if result.is_ok() { String::new() } else { status() + end };
        let _ = write!(std::io::stderr(), "{start}{line}");
        if let Ok(value) = result {
            return value;
        }
    }
}
