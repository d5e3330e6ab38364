//! `skylark topic create`, `update` and `delete`.

use clap::Args;
use serde_json::{Value, json};
use skylark_admin::operator::{TopicChange, TopicUpdate, retains_dead_letters};
use skylark_admin::topic_attributes::{
    MESSAGE_TYPES, named_attributes, parse_minutes, parse_retention, parse_retention_size,
};
use skylark_admin::unreadable_queues_warning;
use skylark_core::wire::types::TopicConfig;

use super::keep_order::KeepOrder;
use super::show::{config_json, format_attributes, format_perm, total_messages};
use crate::args::name::TopicName;
use crate::commands::scope::{BrokerScope, Cluster, Scope, parse_attribute, print_notes, print_sentence};
use crate::terminal::confirm::Confirmation;
use crate::terminal::table::{Cell, Table, Tone};
use crate::terminal::{CommandError, pluralize};

#[derive(Debug, Args)]
pub(super) struct Change {
    #[command(flatten)]
    topic: TopicName,
    /// Number of read and write queues on each broker.
    #[arg(long, value_name = "N", value_parser = queue_count(), conflicts_with_all = ["read_queues", "write_queues"])]
    queues: Option<i32>,
    /// Number of queues that consumers read on each broker.
    #[arg(long, value_name = "N", value_parser = queue_count())]
    read_queues: Option<i32>,
    /// Number of queues that producers write to on each broker.
    #[arg(long, value_name = "N", value_parser = queue_count())]
    write_queues: Option<i32>,
    /// Topic permission: `rw` (read and write), `r` (read-only) or `w` (write-only).
    #[arg(long, value_parser = parse_perm)]
    perm: Option<i32>,
    /// Whether the topic is marked as ordered.
    #[arg(long, value_name = "BOOL")]
    order: Option<bool>,
    /// Message type (attribute message.type). A LITE topic stays on one broker, and each message names a lite topic. A PRIORITY topic has one priority level per queue.
    #[arg(long = "type", value_name = "TYPE", value_parser = MESSAGE_TYPES, ignore_case = true)]
    message_type: Option<String>,
    /// Keep messages for this long, in whole hours such as 12h, 30d, 2w or 7y, or `forever` (attribute reserve.time). `default` unsets it: the broker's fileReservedTime then applies, unless the topic has a retention size. A shorter retention can be undone for a day, unless you pass --yes.
    #[arg(long, value_name = "DURATION", value_parser = parse_retention)]
    retention: Option<i64>,
    /// Keep about this much of the newest messages on each broker, such as 500M or 10G (attribute reserve.bytes). It is no upper bound, because the log's segments stay whole. Without --retention, the messages have no age limit. `default` unsets it.
    #[arg(long, value_name = "SIZE", value_parser = parse_retention_size)]
    retention_size: Option<i64>,
    /// Delete a lite topic after this time without a new message, such as 30m or 7d (attribute lite.topic.expiration); `never` turns it off.
    #[arg(long, value_name = "DURATION", value_parser = parse_minutes)]
    lite_expiration: Option<i64>,
    /// Set an attribute, such as message.type=FIFO, or remove it with `NAME=`; can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_attribute)]
    attribute: Vec<(String, String)>,
    #[command(flatten)]
    keys: KeepOrder,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: BrokerScope,
}

#[derive(Debug, Args)]
pub(super) struct DeleteTopic {
    #[command(flatten)]
    topic: TopicName,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: Scope,
}

fn queue_count() -> clap::builder::RangedI64ValueParser<i32> {
    clap::value_parser!(i32).range(1..=65_535)
}

fn parse_perm(text: &str) -> Result<i32, String> {
    match text {
        "rw" => Ok(6),
        "r" => Ok(4),
        "w" => Ok(2),
        _ => Err(format!("invalid permission {text:?}; expected rw, r or w")),
    }
}

impl Change {
    pub(super) async fn create(self) -> Result<(), CommandError> {
        let topic = self.topic.get();
        let cluster = self.scope.discover(&self.scope.brokers, None).await?;
        // Scripts rely on this command to succeed while a master is down.
        let has_skipped = !self.scope.json && cluster.skip_brokers_without_master();
        let has_skipped = has_skipped || !cluster.absent_brokers().await.is_empty();
        let plan = cluster.plan_topic_change(topic, &self.change(), true).await;
        let (updates, shortened) = self.apply(&cluster, plan).await?;
        self.scope.report(&cluster, self.json(&updates, &shortened), || {
            let Some(first) = updates.first() else { return };
            let queues = first.after.read_queues;
            let is_uniform = updates.iter().all(|at| (at.after.read_queues, at.after.write_queues) == (queues, queues));
            if self.confirmation.dry_run || !is_uniform {
                return self.print_updates(&updates);
            }
            let names: Vec<_> = updates.iter().map(|update| &*update.broker.name).collect();
            let is_everywhere = self.scope.brokers.is_empty()
                && updates.len() == cluster.brokers().len()
                && !has_skipped
                && cluster.failures().is_empty();
            let target = if is_everywhere { "each broker".into() } else { names.join(", ") };
            print_sentence(&format!("topic {topic} has {} on {target}", pluralize(queues, "queue")));
        })
    }

    pub(super) async fn update(self) -> Result<(), CommandError> {
        let topic = self.topic.get();
        let change = self.change();
        if change == TopicChange::default() {
            return Err(CommandError::Usage(
                "no setting given; pass --queues, --read-queues, --write-queues, --perm, --order, --type, --retention, --retention-size, --lite-expiration or --attribute".into(),
            ));
        }
        let spreads = retains_dead_letters(topic, &change.attributes);
        let cluster = self.scope.discover(&self.scope.brokers, (!spreads).then_some(topic)).await?;
        let plan = cluster.plan_topic_change(topic, &change, spreads).await;
        self.scope.check_plan(&cluster, true)?;
        if spreads && plan.iter().all(|update| update.before.is_none()) {
            return Err(CommandError::Failed(format!(
                "topic {} not found; before a group's first dead letter, set the retention with `skylark topic create`",
                topic.escape_debug()
            )));
        }
        if plan.is_empty() {
            return Err(cluster.not_found("topic", topic).into());
        }
        let (updates, shortened) = self.apply(&cluster, plan).await?;
        self.scope.report(&cluster, self.json(&updates, &shortened), || self.print_updates(&updates))
    }

    fn change(&self) -> TopicChange {
        let named =
            named_attributes(self.message_type.as_deref(), self.retention, self.retention_size, self.lite_expiration);
        TopicChange {
            read_queues: self.read_queues.or(self.queues),
            write_queues: self.write_queues.or(self.queues),
            perm: self.perm,
            order: self.order,
            attributes: self.attribute.iter().cloned().chain(named).collect(),
        }
    }

    /// Asks for confirmation if the plan makes messages unreadable, and applies it. Returns the updates that succeeded, or the
    /// plan in a dry run, and the effect of a shorter retention.
    async fn apply(
        &self,
        cluster: &Cluster,
        plan: Vec<TopicUpdate>,
    ) -> Result<(Vec<TopicUpdate>, Value), CommandError> {
        let topic = self.topic.get();
        cluster.check_topic_plan(&self.change(), &plan).await.map_err(CommandError::of_operation)?;
        self.keys.warn(cluster, &plan).await;
        let shortening = cluster.shortening(&plan).await;
        let is_final = self.confirmation.yes;
        print_notes(shortening.iter().map(|it| it.describe(is_final)).collect());
        let shortened = shortening.map_or(Value::Null, |it| it.to_json(is_final));
        if let Some(effect) = shrink_effect(&plan) {
            self.confirmation.ask(&format!("This removes {effect} from topic {topic}."), topic)?;
        }
        if self.confirmation.dry_run {
            return Ok((plan, shortened));
        }
        let updates = self.keys.apply(&self.scope, cluster, vec![plan.clone()]).await?;
        if is_final && self.change().sets_retention() {
            cluster.end_recovery(&updates).await;
        }
        cluster.warn_of_effects(&plan).await;
        let unreadable = updates.iter().map(|update| update.unreadable_messages).sum();
        print_notes(unreadable_queues_warning(topic, unreadable).into_iter().collect());
        Ok((updates, shortened))
    }

    fn json(&self, updates: &[TopicUpdate], shortened: &Value) -> Value {
        let broker = |update: &TopicUpdate| {
            json!({
                "broker": update.broker.name,
                "before": update.before.as_ref().map(config_json),
                "after": config_json(&update.after),
                "unreadableMessages": update.unreadable_messages,
            })
        };
        let brokers: Value = updates.iter().map(broker).collect();
        json!({ "topic": self.topic.get(), "dryRun": self.confirmation.dry_run, "brokers": brokers, "shortened": shortened })
    }

    /// Prints the settings on each broker, with the previous value of those that change.
    fn print_updates(&self, updates: &[TopicUpdate]) {
        let values = |config: &TopicConfig| {
            let read = config.read_queues.to_string();
            let write = config.write_queues.to_string();
            [read, write, format_perm(config.perm).into(), config.order.to_string(), format_attributes(config)]
        };
        let mut table = Table::new(&["BROKER", "READ-QUEUES", "WRITE-QUEUES", "PERM", "ORDER", "ATTRIBUTES"]);
        for TopicUpdate { broker, before, after, .. } in updates {
            let cells = values(before.as_ref().unwrap_or(after)).into_iter().zip(values(after)).map(|(old, new)| {
                if old == new { new.into() } else { Cell::from(format!("{old} -> {new}")).tone(Tone::Warning) }
            });
            table.row([(&broker.name).into()].into_iter().chain(cells));
        }
        if !updates.is_empty() {
            table.print();
        }
        if self.confirmation.dry_run {
            let effect = shrink_effect(updates).map_or_default(|effect| format!(" It would remove {effect}."));
            print_sentence(&format!("Dry run: topic {} was not changed.{effect}", self.topic.get()));
        }
    }
}

/// Describes the read queues that a plan removes, if that makes messages unreadable.
fn shrink_effect(plan: &[TopicUpdate]) -> Option<String> {
    let removed = |update: &TopicUpdate| Some((update.before.as_ref()?.read_queues - update.after.read_queues).max(0));
    let queues: i32 = plan.iter().filter_map(removed).sum();
    let messages: u64 = plan.iter().map(|update| update.unreadable_messages).sum();
    (messages > 0).then(|| format!("{} with {}", pluralize(queues, "read queue"), pluralize(messages, "message")))
}

impl DeleteTopic {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let topic = self.topic.get();
        let cluster = self.scope.discover(&[], Some(topic)).await?;
        let states = cluster.plan_topic_deletion(topic).await;
        let groups = cluster.topic_lag(topic).await;
        self.scope.check_plan(&cluster, false)?;
        let states = states?;
        let queues: usize = states.iter().map(|state| state.queues.len()).sum();
        let messages = total_messages(&states);
        let lag = groups.values().sum::<u64>();
        let brokers: Vec<_> = states.iter().map(|state| &*state.broker.name).collect();
        let effect = format!(
            "topic {topic}: {} in {} on {}, and the offsets of {} (total lag {lag})",
            pluralize(messages, "message"),
            pluralize(queues, "queue"),
            pluralize(brokers.len(), "broker"),
            pluralize(groups.len(), "consumer group"),
        );
        self.confirmation.ask(&format!("This deletes {effect}."), topic)?;
        let dry_run = self.confirmation.dry_run;
        if !dry_run {
            cluster.delete_topics(&[topic]).await;
        }
        let groups: Value = groups.iter().map(|(group, lag)| json!({ "group": group, "lag": lag })).collect();
        let (deleted, remaining): (Vec<&str>, Vec<&str>) =
            brokers.iter().partition(|name| !dry_run && cluster.broker_names().contains(name));
        let json = json!({
            "topic": topic,
            "dryRun": dry_run,
            "messages": messages,
            "queues": queues,
            "brokers": brokers,
            "deletedOn": deleted,
            "groups": groups,
        });
        self.scope.report(&cluster, json, || {
            if cluster.failures().is_empty() {
                print_sentence(&format!("{} {effect}.", if dry_run { "Would delete" } else { "Deleted" }));
                return;
            }
            if !deleted.is_empty() {
                print_sentence(&format!("Deleted topic {topic} with its messages on {}.", deleted.join(", ")));
            }
            let rest = if remaining.is_empty() {
                let namesrvs: Vec<_> = cluster.failures().into_iter().map(|failure| failure.server).collect();
                format!("The topic's route remains on {}", namesrvs.join(", "))
            } else {
                format!("The topic remains on {}, and its route on the NameServers", remaining.join(", "))
            };
            print_sentence(&format!("{rest}. Resolve the error, then repeat the command."));
        })
    }
}
