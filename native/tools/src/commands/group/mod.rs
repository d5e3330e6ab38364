//! `skylark group`: creates and changes consumer groups, shows their lag, resets their offsets and deletes them.

mod remedies;

use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Value, json};
use skylark_admin::diagnosis::{Cause, GroupDiagnosis};
use skylark_admin::json::Json as _;
use skylark_admin::operator::{
    DeadLetterQueue, Difference, GroupChange, GroupState, GroupUpdate, QueueLag, QueueReset,
};
use skylark_client::StartFrom;
use skylark_core::ordered::OrdMap;
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::lite::LiteLag;
use skylark_core::wire::light::LiteTopic;

use super::scope::{BrokerScope, Cluster, Scope, parse_attribute, print_notes, print_sentence};
use crate::args::delivery::{DeliverySettings, format_retry_policy};
use crate::args::time;
use crate::terminal::confirm::Confirmation;
use crate::terminal::table::{Cell, Table, Tone};
use crate::terminal::{CommandError, pluralize};

/// Options for `skylark group`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Examples:\n  skylark group list\n  skylark group describe billing\n  skylark group reset billing --to 2h --dry-run"
)]
pub struct Group {
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    /// List consumer groups with their members, lag and pending dead letters.
    #[command(after_help = "Example:\n  skylark group list --topic orders")]
    List(ListGroups),
    /// Create a group on each broker that lacks it. An existing group keeps its settings.
    #[command(
        after_help = "Examples:\n  skylark group create billing\n  skylark group create shipping --orderly true --retry-max-times 5 --retry-policy 1s,5s,30s"
    )]
    Create(CreateGroup),
    /// Change the given settings of a group, and keep the others.
    #[command(after_help = "Example:\n  skylark group update billing --retry-max-times 3")]
    Update(UpdateGroup),
    /// Show a group's members, subscriptions, and lag in each queue.
    #[command(after_help = "Example:\n  skylark group describe billing")]
    Describe(DescribeGroup),
    /// Move a group's offsets, to replay or skip messages. Consumers can keep running. Asks for confirmation.
    #[command(
        after_help = "Examples:\n  skylark group reset billing --to earliest --topic orders\n  skylark group reset billing --to 2030-01-31T08:00:00Z --dry-run"
    )]
    Reset(Reset),
    /// Show the message that blocks a queue, and move it to the group's dead letters. Asks for confirmation.
    #[command(
        after_help = "Example:\n  skylark group skip billing --topic orders --broker broker-a --queue 3 --dry-run"
    )]
    Skip(remedies::Skip),
    /// Remove a group's offsets in a topic that it no longer reads. Asks for confirmation.
    #[command(after_help = "Example:\n  skylark group unsubscribe billing --topic orders-v1")]
    Unsubscribe(remedies::Unsubscribe),
    /// Delete a group with its offsets, retries and dead letters. Asks for confirmation.
    #[command(after_help = "Example:\n  skylark group delete billing --dry-run")]
    Delete(DeleteGroup),
}

/// A consumer group's name, given as `GROUP` or `--group GROUP`.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(super) struct GroupName {
    /// Consumer group name.
    #[arg(value_name = "GROUP")]
    group_argument: Option<String>,
    /// Consumer group name, as an alternative to the argument.
    #[arg(long = "group", short = 'g', value_name = "GROUP")]
    group_flag: Option<String>,
}

impl GroupName {
    pub(super) fn get(&self) -> &str {
        self.group_argument.as_deref().or(self.group_flag.as_deref()).unwrap_or_default()
    }
}

#[derive(Debug, Args)]
struct ListGroups {
    /// List only the groups that consume this topic.
    #[arg(long, short)]
    topic: Option<String>,
    #[command(flatten)]
    scope: BrokerScope,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("settings").multiple(true))]
struct CreateGroup {
    #[command(flatten)]
    group: GroupName,
    #[command(flatten)]
    delivery: DeliverySettings,
    /// Set an attribute of the new group, such as lite.bind.topic=sessions; can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_attribute)]
    attribute: Vec<(String, String)>,
    #[command(flatten)]
    scope: BrokerScope,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("settings").required(true).multiple(true))]
struct UpdateGroup {
    #[command(flatten)]
    group: GroupName,
    /// Whether the group may consume.
    #[arg(long, value_name = "BOOL", group = "settings")]
    consume_enable: Option<bool>,
    /// Whether the group may consume in broadcast mode.
    #[arg(long, value_name = "BOOL", group = "settings")]
    broadcast_enable: Option<bool>,
    #[command(flatten)]
    delivery: DeliverySettings,
    /// Number of queues in the group's retry topic.
    #[arg(long, value_name = "N", group = "settings", value_parser = clap::value_parser!(i32).range(0..=65_535))]
    retry_queues: Option<i32>,
    /// Time limit for consuming one message, in minutes.
    #[arg(long, value_name = "N", group = "settings", value_parser = clap::value_parser!(i32).range(1..))]
    consume_timeout_minutes: Option<i32>,
    /// Set an attribute, such as lite.sub.model=Exclusive, or remove it with `NAME=`; can be repeated.
    #[arg(long, value_name = "NAME=VALUE", group = "settings", value_parser = parse_attribute)]
    attribute: Vec<(String, String)>,
    #[command(flatten)]
    scope: BrokerScope,
}

#[derive(Debug, Args)]
struct DescribeGroup {
    #[command(flatten)]
    group: GroupName,
    #[command(flatten)]
    scope: BrokerScope,
}

#[derive(Debug, Args)]
struct Reset {
    #[command(flatten)]
    group: GroupName,
    /// New position: `earliest`, `latest`, a time such as 2030-01-31T08:00:00Z, or an age such as 15m.
    #[arg(long, value_name = "POSITION", value_parser = time::parse_position)]
    to: StartFrom,
    /// Reset only this topic instead of all topics that the group consumes; can be repeated.
    #[arg(long, short)]
    topic: Vec<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: BrokerScope,
}

#[derive(Debug, Args)]
struct DeleteGroup {
    #[command(flatten)]
    group: GroupName,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: Scope,
}

impl Group {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        match self.command {
            GroupCommand::List(list) => list.run().await,
            GroupCommand::Create(create) => create.run().await,
            GroupCommand::Update(update) => update.run().await,
            GroupCommand::Describe(describe) => describe.run().await,
            GroupCommand::Reset(reset) => reset.run().await,
            GroupCommand::Skip(skip) => skip.run().await,
            GroupCommand::Unsubscribe(unsubscribe) => unsubscribe.run().await,
            GroupCommand::Delete(delete) => delete.run().await,
        }
    }
}

/// HTTP workers are not members, so only a diagnosis knows of them.
fn state(group: &GroupState, diagnosis: Option<&GroupDiagnosis>) -> (&'static str, Tone) {
    if group.configs.values().any(|config| !config.consume_enable) {
        ("disabled", Tone::Bad)
    } else if group.members.is_empty() && diagnosis.is_none_or(|it| it.activity.consumers == 0) {
        ("offline", Tone::Muted)
    } else {
        ("online", Tone::Good)
    }
}

/// Returns the state for a table, in which a fault takes precedence.
fn shown_state(group: &GroupState, diagnosis: &GroupDiagnosis) -> (&'static str, Tone) {
    match diagnosis.cause() {
        cause @ (Cause::Failing | Cause::Blocked) => (cause.name(), Tone::Bad),
        _ => state(group, Some(diagnosis)),
    }
}

/// Formats a total, which is only a minimum if a broker is missing.
fn total(cluster: &Cluster, count: u64) -> String {
    if cluster.failures().is_empty() { count.to_string() } else { format!(">={count}") }
}

fn pending_dead_letters(queues: &[DeadLetterQueue], group: &str) -> u64 {
    queues.iter().filter(|queue| queue.group == group).map(|queue| queue.select(false).count()).sum()
}

fn summary_json(group: &GroupState, diagnosis: Option<&GroupDiagnosis>, dead_letters: &[DeadLetterQueue]) -> Value {
    json!({
        "group": group.name,
        "state": state(group, diagnosis).0,
        "broadcasting": group.is_broadcasting,
        "members": group.members.len(),
        "lag": group.lag(),
        "deadLetters": pending_dead_letters(dead_letters, &group.name),
        "topics": Vec::from_iter(group.topics()),
    })
}

fn join<'a>(names: impl IntoIterator<Item = &'a str>) -> Option<String> {
    Some(names.into_iter().collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
}

impl ListGroups {
    async fn run(self) -> Result<(), CommandError> {
        let cluster = self.scope.discover_all(&self.scope.brokers, None).await?;
        let mut groups = cluster.groups().await;
        groups.retain(|group| self.topic.as_deref().is_none_or(|topic| group.topics().contains(topic)));
        let diagnoses = cluster.diagnose_groups(&groups).await;
        let dead_letters = cluster.dead_letter_queues(None).await;
        let mut summaries: Vec<_> =
            groups.iter().zip(&diagnoses).map(|(group, it)| summary_json(group, Some(it), &dead_letters)).collect();
        for (summary, diagnosis) in summaries.iter_mut().zip(&diagnoses) {
            summary["diagnosis"] = diagnosis.to_json();
        }
        self.scope.report(&cluster, json!({ "groups": summaries, "brokers": cluster.broker_names() }), || {
            let mut table = Table::new(&["GROUP", "STATE", "MEMBERS", "LAG", "DEAD-LETTERS", "TOPICS"]);
            let backlog = |count| {
                if cluster.failures().is_empty() { Cell::backlog(count) } else { Cell::number(total(&cluster, count)) }
            };
            for (group, diagnosis) in groups.iter().zip(&diagnoses) {
                let (state, tone) = shown_state(group, diagnosis);
                table.row([
                    (&group.name).into(),
                    Cell::from(state).tone(tone),
                    group.members.len().into(),
                    group.lag().map(backlog).into(),
                    backlog(pending_dead_letters(&dead_letters, &group.name)),
                    join(group.topics()).into(),
                ]);
            }
            table.print();
        })
    }
}

impl CreateGroup {
    async fn run(self) -> Result<(), CommandError> {
        let name = self.group.get();
        let cluster = self.scope.discover(&self.scope.brokers, None).await?;
        let change = GroupChange { attributes: self.attribute.clone(), ..self.delivery.change() };
        let mut plan = cluster.plan_group_change(name, &change, true).await;
        self.scope.check_plan(&cluster, true)?;
        let lacks_attribute =
            |before: &GroupConfig| self.attribute.iter().any(|pair| !before.attributes.contains(pair));
        if plan.iter().filter_map(|update| update.before.as_ref()).any(lacks_attribute) {
            return Err(CommandError::Failed(format!(
                "group {name} already exists with other attributes; change them with `skylark group update`"
            )));
        }
        let has_other_settings = |before: &GroupConfig| {
            GroupConfig { attributes: before.attributes.clone(), ..change.apply(before) } != *before
        };
        if plan.iter().filter_map(|update| update.before.as_ref()).any(has_other_settings) {
            return Err(CommandError::Failed(format!(
                "group {name} already exists with other settings; change them with `skylark group update`"
            )));
        }
        plan.retain(|update| update.before.is_none());
        let updates = cluster.update_group(plan).await;
        let created: Vec<_> = updates.iter().map(|update| &*update.broker.name).collect();
        let json = json!({ "group": name, "createdOn": created, "brokers": cluster.broker_names() });
        self.scope.report(&cluster, json, || {
            for broker in &created {
                print_sentence(&format!("Created group {name} on {broker}."));
            }
            if created.is_empty() && cluster.failures().is_empty() {
                print_sentence(&format!("Group {name} already exists on {}.", cluster.broker_names().join(", ")));
            }
        })
    }
}

impl UpdateGroup {
    async fn run(self) -> Result<(), CommandError> {
        let name = self.group.get();
        let cluster = self.scope.discover(&self.scope.brokers, None).await?;
        let plan = cluster.plan_group_change(name, &self.change(), false).await;
        self.scope.check_plan(&cluster, true)?;
        if plan.is_empty() {
            return Err(cluster.not_found("group", name).into());
        }
        let updates = cluster.update_group(plan).await;
        let broker = |GroupUpdate { broker, before, after }: &GroupUpdate| json!({ "broker": broker.name, "before": before.as_ref().map(settings_json), "after": settings_json(after) });
        let brokers: Value = updates.iter().map(broker).collect();
        self.scope.report(&cluster, json!({ "group": name, "brokers": brokers }), || {
            if let Some(brokers) = join(updates.iter().map(|update| &*update.broker.name)) {
                print_sentence(&format!("Updated group {name} on {brokers}."));
            }
        })
    }

    fn change(&self) -> GroupChange {
        GroupChange {
            consume_enable: self.consume_enable,
            broadcast_enable: self.broadcast_enable,
            retry_queues: self.retry_queues,
            consume_timeout_minute: self.consume_timeout_minutes,
            attributes: self.attribute.clone(),
            ..self.delivery.change()
        }
    }
}

fn settings_json(config: &GroupConfig) -> Value {
    let mut json = config.to_json();
    json["retryPolicy"] = json!(format_retry_policy(&config.retry_policy));
    json
}

impl DescribeGroup {
    async fn run(self) -> Result<(), CommandError> {
        let cluster = self.scope.discover_all(&self.scope.brokers, None).await?;
        let group = cluster.existing_group(self.group.get()).await?;
        let diagnosis = cluster.diagnose_groups(std::slice::from_ref(&group)).await.remove(0);
        let dead_letters = cluster.dead_letter_queues(Some(&group.name)).await;
        let mut json = summary_json(&group, Some(&diagnosis), &dead_letters);
        let members = group.members.iter();
        let settings = group.configs.iter().map(|(broker, config)| {
            json!({
                "broker": broker,
                "consumeEnable": config.consume_enable,
                "consumeMessageOrderly": config.orderly,
                "retryMaxTimes": config.retry_max,
                "retryPolicy": format_retry_policy(&config.retry_policy),
            })
        });
        json["brokers"] = json!(cluster.broker_names());
        json["diagnosis"] = diagnosis.to_json();
        json["settings"] = settings.collect();
        json["attributes"] = Value::from_iter(attributes(&group));
        json["differences"] = group.differences(&cluster.broker_names()).iter().map(Difference::to_json).collect();
        json["subscriptions"] = Value::from_iter(group.subscriptions.clone());
        json["conflict"] = json!(group.conflict);
        json["clients"] =
            members.map(|(id, at)| json!({ "clientId": id, "address": at.address, "language": at.language })).collect();
        json["queues"] = group.queues.iter().map(queue_json).collect();
        let mut lite_topics = Vec::new();
        if let Some(parent) = group.lite_parent() {
            match self.lite_lag(&group.name, parent).await {
                Ok(lags) => lite_topics = lags,
                Err(error) => print_notes(vec![format!("warning: cannot list the lagging lite topics: {error}")]),
            }
            let oldest = |at: &LiteLag| Some(at.oldest_unconsumed).filter(|at| *at > 0);
            let row = |at: &LiteLag| json!({ "name": at.lite, "lag": at.lag, "oldestUnconsumed": oldest(at) });
            json["liteTopics"] = lite_topics.iter().map(row).collect();
        }
        let warnings = diagnosis.topic_warnings().into_iter();
        let warnings = warnings.map(|(_, _, fault, _)| format!("warning: group {} {fault}", group.name));
        print_notes(group.conflict.iter().cloned().chain(warnings).collect());
        self.scope.report(&cluster, json, || {
            print_group(&cluster, &group, &diagnosis, &dead_letters);
            let mut table = Table::new(&["LITE-TOPIC", "LAG", "OLDEST-UNCONSUMED"]);
            for at in &lite_topics {
                table.row([(&at.lite).into(), Cell::backlog(at.lag as u64), Cell::age(at.oldest_unconsumed)]);
            }
            table.print_section();
        })
    }

    async fn lite_lag(&self, group: &str, parent: &str) -> Result<Vec<LiteLag>, CommandError> {
        let cluster = self.scope.discover(&self.scope.brokers, Some(parent)).await?;
        Ok(cluster.lite_group(group, None).await?.most_lagging)
    }
}

/// Returns the attributes that a group has on any broker.
fn attributes(group: &GroupState) -> OrdMap<&str, &str> {
    group.configs.values().flat_map(|config| &config.attributes).map(|(name, value)| (&**name, &**value)).collect()
}

/// Formats one setting of a group. If the brokers disagree, lists the value on each of them. A broker without the group
/// would create it with the defaults.
fn setting(cluster: &Cluster, group: &GroupState, format: fn(&GroupConfig) -> String) -> Option<String> {
    let brokers = cluster.broker_names();
    let defaults = GroupConfig::new(&group.name);
    let value = |broker: &&str| format(group.configs.get(*broker).unwrap_or(&defaults));
    let first = format(group.configs.values().next()?);
    if brokers.iter().all(|broker| value(broker) == first) {
        return Some(first);
    }
    Some(brokers.iter().map(|broker| format!("{} on {broker}", value(broker))).collect::<Vec<_>>().join("; "))
}

fn format_attributes(config: &GroupConfig) -> String {
    let attributes: Vec<_> = config.attributes.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if attributes.is_empty() { "none".into() } else { attributes.join(" ") }
}

fn queue_json(queue: &QueueLag) -> Value {
    json!({
        "topic": queue.topic,
        "broker": queue.broker,
        "queue": queue.queue,
        "offset": queue.offsets.consumer,
        "max": queue.offsets.broker,
        "lag": queue.lag(),
        "inFlight": queue.in_flight(),
        "lastConsumed": Some(queue.offsets.last_timestamp).filter(|at| *at > 0),
    })
}

fn print_group(cluster: &Cluster, group: &GroupState, diagnosis: &GroupDiagnosis, dead_letters: &[DeadLetterQueue]) {
    let (state, tone) = shown_state(group, diagnosis);
    let subscribed = group.topics().into_iter().map(|topic| match group.subscriptions.get(topic) {
        Some(filter) if !["", "*"].contains(&&**filter) => format!("{topic} ({filter})"),
        _ => topic.into(),
    });
    let subscribed: Vec<_> = subscribed.collect();
    let lag = group
        .lag()
        .map_or_else(|| "unknown (broadcasting consumers keep their own offsets)".into(), |lag| total(cluster, lag));
    let mut summary = Table::default();
    summary.field("Group", &group.name);
    summary.field("State", Cell::from(state).tone(tone));
    summary.field("Topics", join(subscribed.iter().map(String::as_str)));
    summary.field("Lag", lag);
    summary.field("Dead letters", total(cluster, pending_dead_letters(dead_letters, &group.name)));
    summary.field("Brokers", join(cluster.broker_names()));
    summary.field("Orderly", setting(cluster, group, |config| config.orderly.to_string()));
    summary.field("Max retries", setting(cluster, group, |config| config.retry_max.to_string()));
    summary.field("Retry policy", setting(cluster, group, |config| format_retry_policy(&config.retry_policy)));
    if !attributes(group).is_empty() {
        summary.field("Attributes", setting(cluster, group, format_attributes));
    }
    if let Some(names) = join(group.differences(&cluster.broker_names()).iter().map(|it| &*it.property)) {
        summary.field("Differs in", Cell::from(names).tone(Tone::Warning));
    }
    let activity = &diagnosis.activity;
    let (fault, remedy) = diagnosis.explain();
    for (label, count) in [("Failures", activity.failures), ("Retrying", activity.retrying)] {
        summary.field(label, count.map_or_else(|| "unknown".into(), |count| total(cluster, count)));
    }
    if !group.is_broadcasting || diagnosis.cause() != Cause::None {
        summary.field("Diagnosis", format!("the group {fault}"));
    }
    if !remedy.is_empty() {
        summary.field("Remedy", remedy);
    }
    summary.print();
    let mut errors = Table::new(&["FAILED", "CONSUMER", "ERROR"]);
    for error in &activity.errors {
        errors.row([Cell::age(error.at), (&error.consumer).into(), GroupDiagnosis::describe_error(error).into()]);
    }
    errors.print_section();
    let mut members = Table::new(&["CLIENT", "ADDRESS", "LANGUAGE"]);
    for (id, member) in &group.members {
        members.row([id, &member.address, &member.language].map(Cell::from));
    }
    members.print_section();
    let columns = ["TOPIC", "BROKER", "QUEUE", "OFFSET", "MAX-OFFSET", "LAG", "IN-FLIGHT", "LAST-CONSUMED"];
    let mut queues = Table::new(&columns);
    // A lite group's row has counters over all its lite topics, not the offsets of a queue.
    let is_shown = |queue: &&QueueLag| {
        group.lite_parent() != Some(&queue.topic) && (!queue.is_retry() || queue.offsets.broker > 0)
    };
    for queue in group.queues.iter().filter(is_shown) {
        queues.row([
            (&queue.topic).into(),
            (&queue.broker).into(),
            queue.queue.into(),
            queue.offsets.consumer.into(),
            queue.offsets.broker.into(),
            Cell::backlog(queue.lag()),
            queue.in_flight().into(),
            Cell::age(queue.offsets.last_timestamp),
        ]);
    }
    queues.print_section();
}

impl Reset {
    async fn run(self) -> Result<(), CommandError> {
        let name = self.group.get();
        let cluster = self.scope.discover(&self.scope.brokers, None).await?;
        let group = cluster.existing_group(name).await?;
        let timestamp = match self.to {
            StartFrom::First => 0,
            StartFrom::Time(at) => at.0.max(0),
            StartFrom::Last => -1,
        };
        cluster.warn_absent().await;
        let plan = cluster.plan_reset(&group, &self.topic, timestamp).await;
        self.scope.check_plan(&cluster, true)?;
        let plan = plan.map_err(CommandError::of_operation)?;
        let effect = |queues: &[QueueReset]| {
            let (replayed, skipped) = QueueReset::count_moves(queues);
            let queues = describe_queues(&group, queues);
            format!("{queues} of group {name}: {} to replay, {skipped} to skip", pluralize(replayed, "message"))
        };
        let Confirmation { yes, dry_run } = self.confirmation;
        if !self.scope.json && !yes && !dry_run {
            print_resets(&group, &plan.queues);
        }
        self.confirmation.ask(&format!("This resets {}.", effect(&plan.queues)), name)?;
        let queues = if dry_run { plan.queues } else { cluster.reset(&group, plan, false).await };
        let (replayed, skipped) = QueueReset::count_moves(&queues);
        let queue = |at: &QueueReset| json!({ "topic": at.topic, "broker": at.broker, "queue": at.queue, "from": at.from, "to": at.to });
        let moves: Value = queues.iter().map(queue).collect();
        let json =
            json!({ "group": name, "dryRun": dry_run, "replayed": replayed, "skipped": skipped, "queues": moves });
        self.scope.report(&cluster, json, || {
            if yes || dry_run {
                print_resets(&group, &queues);
            }
            print_sentence(&format!("{} {}.", if dry_run { "Would reset" } else { "Reset" }, effect(&queues)));
        })
    }
}

/// Returns whether a reset covers all lite topics of a lite group. Its `from` and `to` are then counters, not offsets.
fn covers_all_lite_topics(group: &GroupState, reset: &QueueReset) -> bool {
    group.lite_parent() == Some(&reset.topic)
}

/// Describes what a reset covers, such as `4 queues` or `all lite topics`.
fn describe_queues(group: &GroupState, queues: &[QueueReset]) -> String {
    let whole = queues.iter().filter(|at| covers_all_lite_topics(group, at)).count();
    let named = queues.iter().filter(|at| LiteTopic::from_queue(&at.topic).is_some()).count();
    let lite = if whole > 0 { "all lite topics".into() } else { pluralize(named, "lite topic") };
    match (whole + named, queues.len() - whole - named) {
        (0, ordinary) => pluralize(ordinary, "queue"),
        (_, 0) => lite,
        (_, ordinary) => format!("{lite} and {}", pluralize(ordinary, "queue")),
    }
}

fn print_resets(group: &GroupState, queues: &[QueueReset]) {
    let mut table = Table::new(&["TOPIC", "BROKER", "QUEUE", "OFFSET", "NEW-OFFSET", "REPLAY", "SKIP"]);
    for at in queues {
        let (replayed, skipped) = QueueReset::count_moves(std::slice::from_ref(at));
        let topic = (&at.topic).into();
        let broker = (&at.broker).into();
        let position = [at.queue.into(), at.from, at.to];
        let [queue, from, to] = position.map(|value| Cell::from((!covers_all_lite_topics(group, at)).then_some(value)));
        table.row([topic, broker, queue, from, to, replayed.into(), skipped.into()]);
    }
    table.print();
}

/// Runs `skylark group delete` for the group `name`.
pub async fn delete(name: String, confirmation: Confirmation, scope: Scope) -> Result<(), CommandError> {
    DeleteGroup { group: GroupName { group_argument: Some(name), group_flag: None }, confirmation, scope }.run().await
}

impl DeleteGroup {
    async fn run(self) -> Result<(), CommandError> {
        let name = self.group.get();
        let cluster = self.scope.discover(&[], None).await?;
        let group = cluster.existing_group(name).await?;
        let dead_letters = cluster.dead_letter_queues(Some(name)).await;
        cluster.warn_absent().await;
        let deletable = cluster.check_group_deletion(&group).await;
        self.scope.check_plan(&cluster, false)?;
        deletable?;
        let retries: u64 = group.queues.iter().filter(|queue| queue.is_retry()).map(QueueLag::lag).sum();
        let effect = format!(
            "group {name} on {}: its offsets in {} (lag {}), {} to retry and {}",
            pluralize(cluster.brokers().len(), "broker"),
            pluralize(group.topics().len(), "topic"),
            group.lag().unwrap_or(retries) - retries,
            pluralize(retries, "message"),
            pluralize(pending_dead_letters(&dead_letters, name), "pending dead letter"),
        );
        self.confirmation.ask(&format!("This deletes {effect}."), name)?;
        let dry_run = self.confirmation.dry_run;
        let mut json = summary_json(&group, None, &dead_letters);
        json["dryRun"] = dry_run.into();
        json["retries"] = retries.into();
        json["brokers"] = cluster.broker_names().into();
        if !dry_run {
            cluster.delete_group(name, true).await;
        }
        self.scope.report(&cluster, json, || {
            if cluster.failures().is_empty() {
                print_sentence(&format!("{} {effect}.", if dry_run { "Would delete" } else { "Deleted" }));
            } else if let Some(brokers) = join(cluster.broker_names()) {
                print_sentence(&format!(
                    "Deleted group {name} on {brokers}. The routes of %RETRY%{name} and %DLQ%{name} may remain; \
                     remove them with `skylark topic delete`."
                ));
            }
        })
    }
}
