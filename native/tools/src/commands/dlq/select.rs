//! The options that select dead letters.

use std::cell::Cell;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use skylark_admin::operator::{DeadLetterCount, DeadLetterFilter, DeadLetterQueue, Selection};
use skylark_core::ordered::OrdSet;
use skylark_core::time::Unix;

use crate::commands::query::parse_bound;
use crate::commands::scope::{Cluster, Scope, with_progress};
use crate::terminal::{CommandError, escape};

#[derive(Debug, Args, Default, PartialEq)]
pub(super) struct Filter {
    /// Select the dead letters with this key.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// Select the dead letters whose cause or error contains this text.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    reason: Option<String>,
    /// Select those that became dead letters at or after a time such as 2030-01-31T08:00:00Z, or an age such as 15m.
    #[arg(long, value_name = "TIME", value_parser = parse_bound)]
    from: Option<Unix>,
    /// Select those that became dead letters at or before this time.
    #[arg(long, value_name = "TIME", value_parser = parse_bound)]
    to: Option<Unix>,
}

/// The dead letters that a change applies to.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("selection").args(["all", "id", "key", "reason", "from", "to"]).required(true).multiple(true))]
pub(super) struct Targets {
    /// Select all pending dead letters.
    #[arg(long, conflicts_with = "id")]
    all: bool,
    /// Select the dead letter with this message ID; can be repeated or comma-separated.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["key", "reason", "from", "to"])]
    pub id: Vec<String>,
    #[command(flatten)]
    pub filter: Filter,
}

impl Filter {
    pub(super) fn is_set(&self) -> bool {
        *self != Self::default()
    }

    pub(super) async fn select<'a>(
        &self,
        cluster: &Cluster,
        queues: &'a [DeadLetterQueue],
        include_resent: bool,
    ) -> Result<Vec<Selection<'a>>, CommandError> {
        if self.to.is_some() && self.from > self.to {
            return Err(CommandError::Usage("--from must not be later than --to".into()));
        }
        let [since, until] = [self.from, self.to].map(|time| time.map(|at| at.0));
        let filter = DeadLetterFilter { key: self.key.clone(), reason: self.reason.clone(), since, until };
        let read = Cell::new(0);
        let total = queues.iter().map(|queue| queue.select(include_resent).count()).sum::<u64>();
        let mut selections = Vec::new();
        let search = async {
            for queue in queues {
                selections.push(
                    cluster
                        .filter_dead_letters(queue.select(include_resent), &filter, &|| read.set(read.get() + 1))
                        .await,
                );
            }
        };
        with_progress(search, || format!("searched {} of {total}", read.get())).await;
        Ok(selections)
    }
}

impl Targets {
    /// `verb` is the past participle of the change.
    pub(super) async fn select<'a>(
        &self,
        scope: &Scope,
        cluster: &Cluster,
        (group, verb): (&str, &str),
        queues: &'a [DeadLetterQueue],
        include_resent: bool,
    ) -> Result<Vec<Selection<'a>>, CommandError> {
        scope.check_plan(cluster, true)?;
        if self.id.is_empty() {
            let selections = self.filter.select(cluster, queues, include_resent).await?;
            scope.check_plan(cluster, true)?;
            // The change proceeds without a broker that is down, but its result is incomplete.
            cluster.require_absent().await;
            return Ok(selections);
        }
        let ids: OrdSet<String> = self.id.iter().map(|id| id.trim().into()).collect();
        let read = Cell::new(0);
        let total = DeadLetterCount::of(queues).total;
        let search = cluster.find_dead_letters(queues, &ids, include_resent, || read.set(read.get() + 1));
        let (selections, found) = with_progress(search, || format!("searched {} of {total}", read.get())).await;
        scope.check_plan(cluster, true)?;
        let missing: Vec<_> = ids.difference(&found).map(String::as_str).collect();
        if missing.is_empty() {
            return Ok(selections);
        }
        cluster.require_absent().await;
        scope.check_plan(cluster, false)?;
        let missing = missing.join(", ");
        Err(CommandError::Failed(escape::line(&format!(
            "group {group} has no dead letter with ID {missing}, so nothing was {verb}; see `skylark dlq list {group}`"
        ))))
    }
}
