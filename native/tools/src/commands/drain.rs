//! `skylark drain`: empties a running broker and retires it.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};
use skylark_admin::CommandError::{Refused, Usage};
use skylark_admin::operator::{self, DrainHost, DrainReport, READER_GRACE_MS, TopicHistory};
use skylark_core::time::Unix;
use skylark_core::wire::body::drain::{DrainState, Obligation, ObligationKind as Kind};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;

use super::retire::parse_name;
use super::scope::{Cluster, Scope, print_notes, print_sentence};
use crate::args::time::{now_ms, parse_duration};
use crate::shutdown::ShutdownSignal;
use crate::terminal::confirm::Confirmation;
use crate::terminal::table::{Cell, Table};
use crate::terminal::{CommandError, pluralize};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between progress lines, and the interval at which an unchanged one is repeated.
const PROGRESS_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// The time for which rounds may keep failing, as they do during an election or a restart.
const RETRY_PERIOD: Duration = Duration::from_mins(1);

/// Options for `skylark drain`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    skylark drain broker-b --dry-run\n  \
    skylark drain broker-b -n '10.0.0.1:9876;10.0.0.2:9876'\n  \
    skylark drain broker-b --undo\n\n\
    List every NameServer. If the command is interrupted, repeat it. When it succeeds, stop the\n\
    broker's processes. See docs/operate/grow.md.")]
pub struct Drain {
    /// Broker name.
    #[arg(value_parser = parse_name)]
    broker: String,
    /// Cancel an unfinished drain, and make the broker writable again. Moved messages stay where they are.
    #[arg(long, conflicts_with_all = ["dry_run", "move_unread"])]
    undo: bool,
    /// Move the unread messages of topics without a consumer group instead of waiting for a reader. They are stored after
    /// newer messages, unless the topic has a retention.
    #[arg(long)]
    move_unread: bool,
    /// Exit with code 1 if the drain is unfinished after this long, such as 10m.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<i64>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: Scope,
}

impl Drain {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let broker = &self.broker;
        let progress = Progress::default();
        let cluster = self.scope.discover(&[], None).await?;
        let mut report = DrainReport::default();
        if self.undo {
            self.on(&cluster, &progress).check_undo().await?;
        } else {
            report = self.on(&cluster, &progress).inspect().await?;
            if !self.scope.json {
                self.print_plan(&report);
            }
            print_notes(cluster.take_notes());
            if report.state == DrainState::Active {
                self.confirmation.ask(&format!("This empties {broker} and retires it permanently."), broker)?;
            }
        }
        if !self.confirmation.dry_run {
            self.run_until_stopped(&progress).await?;
            report.obligations.clear();
            report.state = if self.undo { DrainState::Active } else { DrainState::Retired };
        }
        let placements = report.new_placements.iter().map(|(topic, to)| json!({ "topic": topic, "broker": to }));
        let moved =
            report.history.iter().map(|(to, it)| json!({ "topic": it.topic, "messages": it.messages, "broker": to }));
        let json = json!({
            "broker": broker,
            "dryRun": self.confirmation.dry_run,
            "state": report.state.name(),
            "committed": report.is_committed || report.state == DrainState::Retired,
            "newPlacements": placements.collect::<Value>(),
            "remaining": obligations_json(&report.obligations),
            // The histories that stay behind, which scripts check.
            "history": [],
            "movedHistory": moved.collect::<Value>(),
        });
        self.scope.report(&self.scope.discover(&[], None).await?, json, || {
            print_sentence(&match report.state {
                state if self.confirmation.dry_run => format!("{broker} is {}. Nothing was changed.", state.name()),
                DrainState::Retired => format!("Drained and retired {broker}. Stop its processes, except a `skylark up` whose NameServer is still in use."),
                _ => format!("{broker} is active."),
            });
        })
    }

    fn print_plan(&self, report: &DrainReport) {
        for (topic, target) in &report.new_placements {
            print_sentence(&format!("Topic {topic} goes to {target}."));
        }
        for (target, TopicHistory { topic, messages }) in &report.history {
            print_sentence(&format!("The history of {topic} ({}) goes to {target}.", pluralize(*messages, "message")));
        }
        if !report.obligations.is_empty() {
            obligations_table(&report.obligations, |kind| self.action(kind)).print();
        }
    }

    async fn run_until_stopped(&self, progress: &Progress) -> Result<(), CommandError> {
        let mut signal = ShutdownSignal::install()?;
        // The final wait for readers must not use up a short timeout.
        let timeout = self.timeout.map_or(Duration::MAX, |ms| Duration::from_millis(ms as u64 + READER_GRACE_MS));
        let cause = tokio::select! {
            result = Box::pin(self.run_rounds(progress)) => match result {
                Ok(()) => return Ok(()),
                Err(error) => error.to_string(),
            },
            () = signal.wait() => "interrupted".into(),
            () = tokio::time::sleep(timeout) => "timed out".into(),
        };
        let stalled = if self.suspend(progress).await { "" } else { " Some sends and deliveries may stay paused." };
        let (work, flag, other) = if self.undo { ("undo", " --undo", "") } else { ("drain", "", ", or add --undo") };
        Err(CommandError::Failed(format!(
            "{cause}. The {work} of {} is unfinished.{stalled} Run `skylark drain {0}{flag}` to resume it{other}",
            self.broker
        )))
    }

    async fn run_rounds(&self, progress: &Progress) -> Result<(), skylark_admin::CommandError> {
        let mut failing_since = None;
        loop {
            match self.run_round(progress).await {
                Ok(None) => return Ok(()),
                Ok(Some(left)) => {
                    failing_since = None;
                    progress.report(&obligations_table(&left, |kind| self.action(kind)).lines(false).join("\n"));
                }
                Err(error @ (Usage(_) | Refused(Code::NO_PERMISSION | Code::INVALID_PARAMETER, ..))) => {
                    return Err(error);
                }
                Err(error) if error.reason() == Some(Reason::TransferPaused) => {
                    failing_since = None;
                    progress.pause(&error.to_string());
                    self.suspend(progress).await;
                }
                Err(error) if failing_since.get_or_insert_with(Instant::now).elapsed() > RETRY_PERIOD => {
                    return Err(error);
                }
                Err(error) => {
                    progress.report(&format!("Retrying after an error: {error}"));
                    self.suspend(progress).await;
                }
            }
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
    }

    async fn run_round(&self, progress: &Progress) -> Result<Option<Vec<Obligation>>, skylark_admin::CommandError> {
        let cluster = self.scope.discover(&[], None).await;
        let cluster = cluster.map_err(|error| skylark_admin::CommandError::Failed(error.to_string()))?;
        let drain = self.on(&cluster, progress);
        let left = if self.undo { drain.undo().await? } else { drain.advance().await? };
        if left.is_none() {
            print_notes(cluster.take_notes());
        }
        Ok(left)
    }

    /// Returns whether nothing stays paused.
    async fn suspend(&self, progress: &Progress) -> bool {
        let Ok(cluster) = self.scope.discover(&[], None).await else { return false };
        self.on(&cluster, progress).suspend().await.unwrap_or(false)
    }

    fn on<'a>(&'a self, cluster: &'a Cluster, host: &'a Progress) -> operator::Drain<'a, Progress> {
        operator::Drain { cluster, host, broker: &self.broker, moves_unread: self.move_unread }
    }

    fn action(&self, kind: Kind) -> &'static str {
        match kind {
            Kind::Backlog | Kind::Retries | Kind::Held => "wait for the group; if it is unused, delete it",
            Kind::InFlight => "wait for acks",
            Kind::Unclaimed => "start a worker whose filter matches, or set the group's attribute filter.tags",
            Kind::Transactions => "wait for their producers",
            Kind::Edge => "wait for its report; if it is gone, run `skylark edge forget`",
            Kind::Unread if !self.move_unread => "wait for a reader, or pass --move-unread",
            Kind::LiteTopics | Kind::LiteBacklog => "move, if this broker is their home",
            Kind::Unread | Kind::DeadLetters | Kind::DelayLevels | Kind::Timers | Kind::InTransit => "move",
        }
    }
}

pub(super) fn obligations_table(obligations: &[Obligation], action: impl Fn(Kind) -> &'static str) -> Table {
    let mut table = Table::new(&["REMAINING", "TOPIC", "CONSUMER", "COUNT", "ACTION"]);
    let name = |text: &str| Cell::from(if text.is_empty() { "-" } else { text });
    for Obligation { kind, topic, group, count, .. } in obligations {
        let count = Cell::number(count.map_or_else(|| "unknown".into(), |count| count.to_string()));
        table.row([name(kind.name()), name(topic), name(group), count, name(action(*kind))]);
    }
    table
}

pub(super) fn obligations_json(obligations: &[Obligation]) -> Value {
    let row =
        |it: &Obligation| json!({ "kind": it.kind.name(), "topic": it.topic, "consumer": it.group, "count": it.count });
    obligations.iter().map(row).collect()
}

/// Prints progress on stderr, at a limited rate.
#[derive(Default)]
pub(super) struct Progress(RefCell<Option<(Instant, String)>>);

impl Progress {
    /// Shows the cause of a pause, even directly after another line.
    fn pause(&self, cause: &str) {
        self.0.borrow_mut().take_if(|(_, text)| text != cause);
        self.report(cause);
    }
}

impl DrainHost for Progress {
    fn now(&self) -> Unix {
        Unix(now_ms())
    }

    async fn sleep(&self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    fn report(&self, activity: &str) {
        let mut last = self.0.borrow_mut();
        let (changed, unchanged) = PROGRESS_INTERVALS;
        if last.as_ref().is_none_or(|(at, text)| at.elapsed() >= if text == activity { unchanged } else { changed }) {
            print_notes(activity.lines().map(String::from).collect());
            *last = Some((Instant::now(), activity.into()));
        }
    }
}
