//! `skylark dlq`: lists, exports and dismisses dead letters, and resends them to their consumer group.

mod select;

use std::cell::Cell as Counter;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value, json};
use skylark_admin::operator::{
    ConsumerMode, DeadLetter, DeadLetterCount, DeadLetterQueue, ResendProgress, Selection, Unrecorded,
};
use skylark_core::record::failure::{DLQ_CAUSE, DLQ_CONSUMER, DLQ_ERROR};
use skylark_core::record::properties::{self, KEYS, TAGS};
use skylark_core::wire::names::BRIDGE_GROUP_PREFIX;

use self::select::{Filter, Targets};
use super::group::GroupName;
use super::scope::{BrokerScope, Cluster, check_complete, print_notes, print_sentence, with_progress};
use crate::shutdown::ShutdownSignal;
use crate::terminal::confirm::Confirmation;
use crate::terminal::table::{Cell, Table};
use crate::terminal::{CommandError, escape, pluralize, print_line};

/// The number of bytes of a body that JSON output includes.
const JSON_BODY_BYTES: usize = 4096;
/// The number of characters of a body or an error that a table shows.
const TABLE_BODY_CHARS: usize = 40;

/// Options for `skylark dlq`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Examples:\n  skylark dlq list\n  skylark dlq list billing\n  skylark dlq resend billing --all"
)]
pub struct Dlq {
    #[command(subcommand)]
    command: DlqCommand,
}

#[derive(Debug, Subcommand)]
enum DlqCommand {
    /// List a group's pending dead letters, oldest first. Without a group, count the dead letters of all groups.
    #[command(after_help = "Examples:\n  skylark dlq list\n  skylark dlq list billing --limit 10 --json")]
    List(ListDeadLetters),
    /// Deliver dead letters again, to their own group only. Skips those already resent. Asks for confirmation.
    #[command(
        after_help = "Examples:\n  skylark dlq resend billing --all\n  skylark dlq resend billing --id 7F000001000018B4AAC2000000000001"
    )]
    Resend(Resend),
    /// Mark dead letters as handled without delivering them. They stay stored. Asks for confirmation.
    #[command(after_help = "Example:\n  skylark dlq dismiss billing --key order-4711")]
    Dismiss(Dismiss),
    /// Print a group's pending dead letters as JSON Lines, with their whole bodies.
    #[command(after_help = "Example:\n  skylark dlq export billing --reason timeout > timeouts.jsonl")]
    Export(Export),
}

#[derive(Debug, Args)]
struct ListDeadLetters {
    /// Consumer group name.
    #[arg(value_name = "GROUP")]
    group_argument: Option<String>,
    /// Consumer group name, as an alternative to the argument.
    #[arg(long, short, conflicts_with = "group_argument")]
    group: Option<String>,
    /// Maximum number of dead letters to list.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
    #[command(flatten)]
    filter: Filter,
    /// Also list dead letters that have been resent or dismissed.
    #[arg(long)]
    include_resent: bool,
    #[command(flatten)]
    scope: BrokerScope,
}

#[derive(Debug, Args)]
struct Export {
    #[command(flatten)]
    group: GroupName,
    #[command(flatten)]
    filter: Filter,
    /// Also export dead letters that have been resent or dismissed.
    #[arg(long)]
    include_resent: bool,
    #[command(flatten)]
    scope: BrokerScope,
}

#[derive(Debug, Args)]
struct Dismiss {
    #[command(flatten)]
    group: GroupName,
    #[command(flatten)]
    targets: Targets,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: BrokerScope,
}

#[derive(Debug, Args)]
struct Resend {
    #[command(flatten)]
    group: GroupName,
    #[command(flatten)]
    targets: Targets,
    /// Also resend dead letters that have been resent or dismissed before.
    #[arg(long)]
    include_resent: bool,
    /// Consumption mode of the group: `pull` (push and ordered consumers) or `pop`. Detected by default.
    #[arg(long)]
    mode: Option<Mode>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: BrokerScope,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Mode {
    Pull,
    Pop,
}

impl Dlq {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        match self.command {
            DlqCommand::List(list) => list.run().await,
            DlqCommand::Resend(resend) => resend.run().await,
            DlqCommand::Dismiss(dismiss) => dismiss.run().await,
            DlqCommand::Export(export) => export.run().await,
        }
    }
}

/// Returns a group's dead-letter queues. Fails if the group does not exist, so that a typo does not look like success.
async fn group_queues(cluster: &Cluster, group: &str) -> Result<Vec<DeadLetterQueue>, CommandError> {
    let queues = cluster.dead_letter_queues(Some(group)).await;
    if queues.is_empty() && !cluster.group(group).await.exists() {
        return Err(cluster.not_found("group", group).into());
    }
    Ok(queues)
}

fn count_json(group: &str, count: DeadLetterCount) -> Value {
    json!({ "group": group, "pending": count.pending, "resent": count.resent(), "dismissed": count.dismissed })
}

impl ListDeadLetters {
    async fn run(self) -> Result<(), CommandError> {
        let cluster = self.scope.discover_all(&self.scope.brokers, None).await?;
        match self.group_argument.as_ref().or(self.group.as_ref()) {
            Some(group) => self.list_messages(&cluster, group).await,
            None if self.filter.is_set() => Err(CommandError::Usage("a filter needs a group; name one".into())),
            None => self.summarize(&cluster).await,
        }
    }

    async fn summarize(&self, cluster: &Cluster) -> Result<(), CommandError> {
        let mut groups = Vec::new();
        let mut table = Table::new(&["GROUP", "PENDING", "RESENT", "NEWEST"]);
        for (group, count) in DeadLetterCount::by_group(&cluster.dead_letter_queues(None).await) {
            let mut json = count_json(&group, count);
            json["newest"] = Some(count.last_stored_at).filter(|at| *at > 0).into();
            groups.push(json);
            table.row([
                group.into(),
                Cell::backlog(count.pending),
                count.resent().into(),
                Cell::age(count.last_stored_at),
            ]);
        }
        self.scope.report(cluster, json!({ "groups": groups, "brokers": cluster.broker_names() }), || table.print())
    }

    async fn list_messages(&self, cluster: &Cluster, group: &str) -> Result<(), CommandError> {
        let queues = group_queues(cluster, group).await?;
        let selections = self.filter.select(cluster, &queues, self.include_resent).await?;
        let limit = self.limit as usize;
        let total = selections.iter().map(Selection::count).sum::<u64>();
        let mut messages = Vec::new();
        let read = Counter::new(0);
        let reading = async {
            for selection in &selections {
                let end = messages.len() + limit;
                let visit = |message: DeadLetter<'_>| {
                    read.set(read.get() + 1);
                    messages.push(message_json(&message, JSON_BODY_BYTES));
                    messages.len() < end
                };
                cluster.read_dead_letters(selection, visit).await;
            }
        };
        with_progress(reading, || format!("read {}", pluralize(read.get(), "dead letter"))).await;
        messages.sort_by_key(|message| message["storedAt"].as_i64());
        messages.truncate(limit);
        let mut json = count_json(group, DeadLetterCount::of(&queues));
        json["messages"] = json!(messages);
        json["brokers"] = cluster.broker_names().into();
        json["selected"] = total.into();
        self.scope.report(cluster, json, || {
            self.print_messages(&messages);
            if messages.len() == limit && total > u64::from(self.limit) {
                eprint_line!("showing the oldest {limit} of {total} dead letters; raise --limit to see more");
            }
        })
    }

    fn print_messages(&self, messages: &[Value]) {
        let columns =
            ["RESENT", "ID", "TOPIC", "TAG", "KEYS", "DEAD-LETTERED", "ATTEMPTS", "CONSUMER", "REASON", "BODY"];
        let skipped = usize::from(!self.include_resent);
        let mut table = Table::new(&columns[skipped..]);
        for message in messages {
            let text = |key: &str| Cell::from(message[key].as_str());
            let short = |text: &str| match text.char_indices().nth(TABLE_BODY_CHARS) {
                Some((end, _)) => format!("{}...", &text[..end]),
                None => text.into(),
            };
            let body = message["body"].as_str().map_or_else(|| "(binary)".into(), short);
            let reason = message["cause"].as_str().map(|cause| match message["error"].as_str() {
                Some(error) => format!("{cause}: {}", short(error)),
                None => cause.into(),
            });
            let resent = if message["dismissed"] == true { "dismissed".into() } else { message["resent"].to_string() };
            let age = Cell::age(message["storedAt"].as_i64().unwrap_or(0));
            let attempts = message["attempts"].as_u64().unwrap_or(0).into();
            let reason = reason.as_deref().into();
            let cells = [resent.into(), text("id"), text("topic"), text("tag"), text("keys"), age];
            let cells = cells.into_iter().chain([attempts, text("consumer"), reason, body.into()]);
            table.row(cells.skip(skipped));
        }
        table.print();
    }
}

fn message_json(message: &DeadLetter<'_>, max_body: usize) -> Value {
    let record = &message.record;
    let body = message.body();
    let text = body.as_deref().and_then(|body| std::str::from_utf8(body).ok());
    json!({
        "id": message.id(),
        "topic": message.topic(),
        "tag": message.property(TAGS),
        "keys": message.property(KEYS),
        "broker": message.queue.broker.name,
        "offset": record.queue_offset,
        "bornAt": record.born_at.0,
        "storedAt": message.dead_lettered_at(),
        "reconsumeTimes": record.reconsume_times,
        "attempts": record.reconsume_times,
        "cause": message.property(DLQ_CAUSE),
        "consumer": message.property(DLQ_CONSUMER),
        "error": message.property(DLQ_ERROR),
        "resent": message.is_resent(),
        "dismissed": message.is_dismissed(),
        "properties": properties::iter(record.properties).collect::<Value>(),
        "bodySize": body.as_ref().map(Vec::len),
        "body": text.map(|text| &text[..text.floor_char_boundary(max_body)]),
    })
}

impl Export {
    async fn run(self) -> Result<(), CommandError> {
        let cluster = self.scope.discover_all(&self.scope.brokers, None).await?;
        let queues = group_queues(&cluster, self.group.get()).await?;
        let written = Counter::new(0_u64);
        let write = |message: DeadLetter<'_>| {
            let mut json = message_json(&message, usize::MAX);
            if json["body"].is_null() {
                json["bodyBase64"] =
                    BASE64_STANDARD.encode(message.body().as_deref().unwrap_or(message.record.body)).into();
            }
            written.set(written.get() + 1);
            print_line(&escape::json(&json))
        };
        let status = || format!("exported {}", pluralize(written.get(), "dead letter"));
        for selection in self.filter.select(&cluster, &queues, self.include_resent).await? {
            with_progress(cluster.read_dead_letters(&selection, write), status).await;
        }
        print_notes(vec![status()]);
        check_complete(&cluster)
    }
}

impl Dismiss {
    async fn run(self) -> Result<(), CommandError> {
        let group = self.group.get();
        let dry_run = self.confirmation.dry_run;
        let cluster = self.scope.discover(&self.scope.brokers, None).await?;
        let queues = group_queues(&cluster, group).await?;
        let selections = self.targets.select(&self.scope, &cluster, (group, "dismissed"), &queues, false).await?;
        let selected = selections.iter().map(Selection::count).sum();
        let mut dismissed = 0;
        let effect = |count: u64| format!("{} of group {group}", pluralize(count, "dead letter"));
        if selected > 0 && !dry_run {
            self.confirmation.ask(&format!("This dismisses {}, without delivery.", effect(selected)), group)?;
            dismissed = cluster.dismiss(&selections).await;
        }
        let json = json!({ "group": group, "dryRun": dry_run, "selected": selected, "dismissed": dismissed });
        let (verb, count) = if dry_run { ("Would dismiss", selected) } else { ("Dismissed", dismissed) };
        self.scope.report(&cluster, json, || print_sentence(&format!("{verb} {}.", effect(count))))
    }
}

impl Resend {
    async fn run(self) -> Result<(), CommandError> {
        let group = self.group.get();
        let cluster = self.scope.discover(&self.scope.brokers, None).await?;
        let queues = group_queues(&cluster, group).await?;
        let selections =
            self.targets.select(&self.scope, &cluster, (group, "resent"), &queues, self.include_resent).await?;
        let selected: u64 = selections.iter().map(Selection::count).sum();
        let dry_run = self.confirmation.dry_run;
        let progress = ResendProgress::default();
        let effect = |count: u64| format!("{} to group {group}", pluralize(count, "dead letter"));
        if selected > 0 && !dry_run {
            let audience = if group.starts_with(BRIDGE_GROUP_PREFIX) {
                "They go to the bridge's local topics, so local consumers receive outbound messages a second time."
            } else {
                "No other group receives them."
            };
            self.confirmation.ask(&format!("This resends {}. {audience}", effect(selected)), group)?;
            self.resend(&cluster, &selections, &progress, selected).await?;
        }
        let resent = progress.total();
        let is_interrupted = progress.stop.get() && progress.total() < selected;
        let json = json!({
            "group": group,
            "dryRun": dry_run,
            "selected": selected,
            "resent": resent,
            "retryTopics": Value::from_iter(progress.resent.borrow().clone()),
            "interrupted": is_interrupted,
        });
        self.scope.report(&cluster, json, || {
            let topics = progress.resent.borrow().keys().cloned().collect::<Vec<_>>().join(", ");
            print_sentence(&match (selected, resent) {
                (0, _) if self.targets.filter.is_set() => "No pending dead letter matches.".into(),
                (0, _) if self.targets.id.is_empty() => format!("Group {group} has no pending dead letters."),
                (0, _) => "Already resent; to resend again, pass --include-resent.".into(),
                _ if dry_run => format!("Would resend {}.", effect(selected)),
                (_, 0) => format!("Resent 0 of {}.", effect(selected)),
                _ if resent < selected => format!("Resent {resent} of {}, through {topics}.", effect(selected)),
                _ => format!("Resent {}, through {topics}.", effect(selected)),
            });
        })?;
        if is_interrupted {
            return Err(CommandError::Failed("interrupted; repeat the command to resend the rest".into()));
        }
        if resent < selected && !dry_run {
            print_notes(vec![format!("{} expired during the resend", pluralize(selected - resent, "dead letter"))]);
        }
        Ok(())
    }

    /// Resends the selection. A signal stops the resend once its progress is recorded.
    async fn resend(
        &self,
        cluster: &Cluster,
        selections: &[Selection<'_>],
        progress: &ResendProgress,
        selected: u64,
    ) -> Result<(), CommandError> {
        let mode = self.mode.map(|mode| match mode {
            Mode::Pull => ConsumerMode::Pull,
            Mode::Pop => ConsumerMode::Pop,
        });
        let mut signal = ShutdownSignal::install()?;
        let resend = cluster.resend(selections, mode, progress);
        let mut resend = std::pin::pin!(with_progress(resend, || format!("resent {} of {selected}", progress.total())));
        tokio::select! {
            () = &mut resend => {}
            () = signal.wait() => {
                progress.stop.set(true);
                resend.await;
            }
        }
        for Unrecorded { broker, offsets, .. } in progress.unrecorded.take() {
            let count = pluralize(offsets.len() as u64, "message");
            print_notes(vec![format!("{broker} did not record {count} as resent, so the next resend repeats them")]);
        }
        Ok(())
    }
}
