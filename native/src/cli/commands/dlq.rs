//! `skylark dlq`: lists dead letters, and resends them to the consumer group that failed to process them.

use std::cell::Cell as Counter;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use serde_json::{Value, json};
use skylark_admin::operator::{ConsumerMode, DeadLetter, DeadLetterQueue, ResendProgress, Selection, Unrecorded};
use skylark_core::record::failure::{DLQ_CAUSE, DLQ_CONSUMER, DLQ_ERROR};
use skylark_core::record::properties::{self, KEYS, TAGS};
use skylark_core::wire::names::BRIDGE_GROUP_PREFIX;

use super::group::GroupName;
use super::scope::{BrokerFilter, Cluster, Scope, broker_names, check_plan, not_found, print_notes, print_sentence};
use crate::cli::confirm::Confirmation;
use crate::cli::table::{Cell, Table};
use crate::cli::{CommandError, escape, pluralize};
use crate::startup::shutdown::ShutdownSignal;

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
pub(crate) struct Dlq {
    #[command(subcommand)]
    command: DlqCommand,
}

#[derive(Debug, Subcommand)]
enum DlqCommand {
    /// List a group's pending dead letters, oldest first. Without a group, count the dead letters of all groups.
    #[command(after_help = "Examples:\n  skylark dlq list\n  skylark dlq list billing --limit 10 --json")]
    List(List),
    /// Deliver dead letters again, to their own group only. Skips those already resent. Asks for confirmation.
    #[command(
        after_help = "Examples:\n  skylark dlq resend billing --all\n  skylark dlq resend billing --id 7F000001000018B4AAC2000000000001"
    )]
    Resend(Resend),
}

#[derive(Debug, Args)]
struct List {
    /// Consumer group name.
    #[arg(value_name = "GROUP")]
    group_argument: Option<String>,
    /// Consumer group name, as an alternative to the argument.
    #[arg(long, short, conflicts_with = "group_argument")]
    group: Option<String>,
    /// Maximum number of dead letters to list.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
    /// Also list dead letters that have been resent.
    #[arg(long)]
    include_resent: bool,
    #[command(flatten)]
    brokers: BrokerFilter,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("selection").args(["all", "id"]).required(true))]
struct Resend {
    #[command(flatten)]
    group: GroupName,
    /// Resend all pending dead letters.
    #[arg(long)]
    all: bool,
    /// Resend the dead letter with this message ID; can be repeated or comma-separated.
    #[arg(long, value_delimiter = ',')]
    id: Vec<String>,
    /// Also resend dead letters that have been resent before.
    #[arg(long)]
    include_resent: bool,
    /// Consumption mode of the group: `pull` (push and ordered consumers) or `pop`. Detected by default.
    #[arg(long)]
    mode: Option<Mode>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    brokers: BrokerFilter,
    #[command(flatten)]
    scope: Scope,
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
        }
    }
}

/// Returns a group's dead-letter queues. Fails if the group does not exist, so that a typo does not look like success.
async fn group_queues(cluster: &Cluster, group: &str) -> Result<Vec<DeadLetterQueue>, CommandError> {
    let queues = cluster.dead_letter_queues(Some(group)).await;
    if queues.is_empty() && !cluster.group(group).await.exists() {
        return Err(not_found(cluster, "group", group));
    }
    Ok(queues)
}

fn count<'a>(queues: impl IntoIterator<Item = &'a DeadLetterQueue>, include_resent: bool) -> u64 {
    queues.into_iter().map(|queue| queue.select(include_resent).count()).sum()
}

impl List {
    async fn run(self) -> Result<(), CommandError> {
        let cluster = self.scope.discover(&self.brokers.names, None).await?;
        match self.group_argument.as_ref().or(self.group.as_ref()) {
            Some(group) => self.list_messages(&cluster, group).await,
            None => self.summarize(&cluster).await,
        }
    }

    async fn summarize(&self, cluster: &Cluster) -> Result<(), CommandError> {
        let queues = cluster.dead_letter_queues(None).await;
        let mut by_group: BTreeMap<&str, Vec<&DeadLetterQueue>> = BTreeMap::new();
        for queue in &queues {
            by_group.entry(&queue.group).or_default().push(queue);
        }
        let (mut groups, mut table) = (Vec::new(), Table::new(&["GROUP", "PENDING", "RESENT", "NEWEST"]));
        for (group, queues) in by_group {
            let pending = count(queues.iter().copied(), false);
            let resent = count(queues.iter().copied(), true) - pending;
            let newest = queues.iter().map(|queue| queue.last_stored_at).max().filter(|at| *at > 0);
            groups.push(json!({ "group": group, "pending": pending, "resent": resent, "newest": newest }));
            table.row([group.into(), Cell::backlog(pending), resent.into(), Cell::age(newest.unwrap_or(0))]);
        }
        self.scope.report(cluster, json!({ "groups": groups, "brokers": broker_names(cluster) }), || table.print())
    }

    async fn list_messages(&self, cluster: &Cluster, group: &str) -> Result<(), CommandError> {
        let queues = group_queues(cluster, group).await?;
        let (limit, total) = (self.limit as usize, count(&queues, self.include_resent));
        let (mut messages, read) = (Vec::new(), Counter::new(0));
        let reading = async {
            for queue in &queues {
                let end = messages.len() + limit;
                let visit = |message: DeadLetter<'_>| {
                    read.set(read.get() + 1);
                    messages.push(message_json(&message));
                    messages.len() < end
                };
                cluster.read_dead_letters(&queue.select(self.include_resent), visit).await;
            }
        };
        with_progress(reading, || format!("read {}", pluralize(read.get(), "dead letter"))).await;
        messages.sort_by_key(|message| message["storedAt"].as_i64());
        messages.truncate(limit);
        let pending = count(&queues, false);
        let resent = count(&queues, true) - pending;
        let brokers = broker_names(cluster);
        let json =
            json!({ "group": group, "pending": pending, "resent": resent, "messages": messages, "brokers": brokers });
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
            let (resent, age) = (message["resent"].to_string(), Cell::age(message["storedAt"].as_i64().unwrap_or(0)));
            let (attempts, reason) = (message["attempts"].as_u64().unwrap_or(0).into(), reason.as_deref().into());
            let cells = [resent.into(), text("id"), text("topic"), text("tag"), text("keys"), age];
            let cells = cells.into_iter().chain([attempts, text("consumer"), reason, body.into()]);
            table.row(cells.skip(skipped));
        }
        table.print();
    }
}

fn message_json(message: &DeadLetter<'_>) -> Value {
    let (record, body) = (&message.record, message.body());
    let text = body.as_deref().and_then(|body| std::str::from_utf8(body).ok());
    json!({
        "id": message.id(),
        "topic": message.topic(),
        "tag": message.property(TAGS),
        "keys": message.property(KEYS),
        "broker": message.queue.broker.name,
        "offset": record.queue_offset,
        "bornAt": record.born_at.0,
        "storedAt": record.stored_at.0,
        "reconsumeTimes": record.reconsume_times,
        "attempts": record.reconsume_times,
        "cause": message.property(DLQ_CAUSE),
        "consumer": message.property(DLQ_CONSUMER),
        "error": message.property(DLQ_ERROR),
        "resent": message.is_resent(),
        "properties": properties::iter(record.properties).collect::<Value>(),
        "bodySize": body.as_ref().map(Vec::len),
        "body": text.map(|text| &text[..text.floor_char_boundary(JSON_BODY_BYTES)]),
    })
}

impl Resend {
    async fn run(self) -> Result<(), CommandError> {
        let group = self.group.get();
        let cluster = self.scope.discover(&self.brokers.names, None).await?;
        let queues = group_queues(&cluster, group).await?;
        let selections = self.select(&cluster, &queues).await?;
        let selected: u64 = selections.iter().map(Selection::count).sum();
        let (dry_run, progress) = (self.confirmation.dry_run, ResendProgress::default());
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
        let (resent, is_interrupted) = (progress.total(), progress.stop.get() && progress.total() < selected);
        let json = json!({
            "group": group,
            "dryRun": dry_run,
            "selected": selected,
            "resent": resent,
            "retryTopics": *progress.resent.borrow(),
            "interrupted": is_interrupted,
        });
        self.scope.report(&cluster, json, || {
            let topics = progress.resent.borrow().keys().cloned().collect::<Vec<_>>().join(", ");
            print_sentence(&match (selected, resent) {
                (0, _) if self.all => format!("Group {group} has no pending dead letters."),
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

    async fn select<'a>(
        &self,
        cluster: &Cluster,
        queues: &'a [DeadLetterQueue],
    ) -> Result<Vec<Selection<'a>>, CommandError> {
        check_plan(cluster, true)?;
        if self.all {
            return Ok(queues.iter().map(|queue| queue.select(self.include_resent)).collect());
        }
        let ids: BTreeSet<String> = self.id.iter().map(|id| id.trim().into()).collect();
        let (read, total) = (Counter::new(0), count(queues, true));
        let search = cluster.find_dead_letters(queues, &ids, self.include_resent, || read.set(read.get() + 1));
        let (selections, found) = with_progress(search, || format!("searched {} of {total}", read.get())).await;
        check_plan(cluster, true)?;
        let missing: Vec<_> = ids.difference(&found).map(String::as_str).collect();
        if missing.is_empty() {
            return Ok(selections);
        }
        let (group, missing) = (self.group.get(), missing.join(", "));
        Err(CommandError::Failed(escape::line(&format!(
            "group {group} has no dead letter with ID {missing}, so nothing was resent; see `skylark dlq list {group}`"
        ))))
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

/// Runs `work` and reports `status` on stderr: in one updated line on a terminal, and every 5 seconds otherwise.
async fn with_progress<T>(work: impl Future<Output = T>, status: impl Fn() -> String) -> T {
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
