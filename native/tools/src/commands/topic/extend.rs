//! `skylark topic extend`.

use clap::Args;
use serde_json::{Value, json};
use skylark_admin::operator::{TopicChange, TopicUpdate};
use skylark_core::ordered::OrdSet;

use super::keep_order::KeepOrder;
use super::show::{config_json, format_attributes, format_perm};
use crate::commands::scope::{Scope, print_notes, print_sentence};
use crate::terminal::confirm::{Confirmation, can_ask};
use crate::terminal::table::{Cell, Table};
use crate::terminal::{CommandError, escape, pluralize};

#[derive(Debug, Args)]
pub(super) struct Extend {
    /// Names of the topics.
    #[arg(value_name = "TOPIC", required_unless_present = "all", conflicts_with = "all")]
    topics: Vec<String>,
    /// Extend all topics, except system topics and those of type LITE. Dead-letter topics with a retention are included.
    #[arg(long)]
    all: bool,
    /// The broker that gets the topics.
    #[arg(long, short, value_name = "BROKER")]
    broker: String,
    #[command(flatten)]
    keys: KeepOrder,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: Scope,
}

impl Extend {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let target = self.scope.discover(std::slice::from_ref(&self.broker), None).await?;
        let mut plans = Vec::new();
        let mut reorders = false;
        for topic in self.selected_topics().await? {
            let plan = target.plan_topic_change(&topic, &TopicChange::default(), true).await;
            reorders |= self.keys.warn(&target, &plan).await;
            plans.push(plan);
        }
        self.scope.check_plan(&target, false)?;
        if reorders && can_ask() {
            self.confirmation.ask("This can reorder messages that have a sharding key.", &self.broker)?;
        }
        let dry_run = self.confirmation.dry_run;
        let updates = if dry_run { plans.concat() } else { self.keys.apply(&self.scope, &target, plans).await? };
        if !dry_run {
            target.warn_of_effects(&updates).await;
        }
        let topic = |it: &TopicUpdate| json!({ "topic": it.after.name, "added": it.before.is_none(), "after": config_json(&it.after) });
        let topics: Value = updates.iter().map(topic).collect();
        let json = json!({ "broker": self.broker, "dryRun": dry_run, "topics": topics });
        self.scope.report(&target, json, || self.print(&updates))
    }

    async fn selected_topics(&self) -> Result<OrdSet<String>, CommandError> {
        let cluster = self.scope.discover(&[], None).await?;
        let extensible = cluster.extensible_topics().await?;
        self.scope.check_plan(&cluster, false)?;
        if self.all {
            let warn = |name| format!("warning: {name} is down, so the topics that only it has are skipped");
            print_notes(OrdSet::from_iter(cluster.departed_brokers().await).into_iter().map(warn).collect());
            return Ok(extensible);
        }
        match self.topics.iter().find(|topic| !extensible.contains(*topic)) {
            None => Ok(self.topics.iter().cloned().collect()),
            Some(topic) if cluster.topic(topic).await.is_empty() => Err(cluster.not_found("topic", topic).into()),
            Some(topic) => Err(CommandError::Failed(escape::line(&format!(
                "cannot extend topic {topic}: system topics and topics of type LITE stay on their broker; omit it"
            )))),
        }
    }

    fn print(&self, updates: &[TopicUpdate]) {
        let added: Vec<_> = updates.iter().filter(|update| update.before.is_none()).map(|it| &it.after).collect();
        let mut table = Table::new(&["TOPIC", "READ-QUEUES", "WRITE-QUEUES", "PERM", "ATTRIBUTES"]);
        for config in &added {
            let read = config.read_queues.to_string();
            let write = config.write_queues.to_string();
            let cells = [config.name.clone(), read, write, format_perm(config.perm).into(), format_attributes(config)];
            table.row(cells.map(Cell::from));
        }
        if !added.is_empty() {
            table.print();
        }
        let verb = if self.confirmation.dry_run { "Would add" } else { "Added" };
        print_sentence(&format!("{verb} {} to {}.", pluralize(added.len(), "topic"), self.broker));
    }
}
