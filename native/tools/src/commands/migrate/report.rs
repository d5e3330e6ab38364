//! Collects the results and the failed checks of a run, and prints them.
//!
//! Invariant: the exit code is 0, and `complete` is `true` in JSON, only if the report has no errors.

use std::time::Duration;

use clap::ValueEnum;
use serde_json::{Value, json};
use skylark_core::ordered::{OrdMap, OrdSet};

use super::index::Span;
use super::inventory::QueueId;
use super::{Migrate, Result};
use crate::args::delivery::format_duration;
use crate::terminal::table::{Cell, Table};
use crate::terminal::{CommandError, escape, pluralize, print_line};

/// The number of rows of the mapping that are printed without `--json`.
const MAX_MAPPING_ROWS: usize = 200;

/// A check that `--allow` can turn into a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Risk {
    Existing,
    Size,
    Missing,
    Consumers,
    Reorder,
    Delayed,
    Retries,
    DeadLetters,
    Transactions,
    DelayLevels,
    Unknown,
    Unreadable,
}

pub(super) struct Report<'a> {
    options: &'a Migrate,
    name: String,
    pub topics: OrdMap<String, TopicRow>,
    pub groups: Vec<String>,
    /// The result of a cutover or of its dry run, by group and topic.
    pub offsets: OrdMap<(String, String), OffsetRow>,
    /// The pending messages at the source, by kind and then by topic or group.
    pub pending: OrdMap<String, OrdMap<String, u64>>,
    /// The kinds of which there may be more.
    pub unknown: OrdSet<String>,
    /// The number of pending messages that this run has moved.
    pub moved: u64,
    /// The topics in which a copy has another queue or offset than its original.
    pub renumbered: OrdSet<String>,
    pub mapping: Vec<MappingRow>,
    /// The number of messages that this run has copied.
    pub copied: u64,
    /// The number of messages that this run has read for its checks.
    pub inspected: u64,
    /// After a dry run, the number of messages without a copy, and the duration of a cutover if it can be estimated.
    pub estimate: Option<(u64, Option<Duration>)>,
    warnings: Vec<String>,
    errors: Vec<String>,
}

#[derive(Default)]
pub(super) struct TopicRow {
    pub queues: usize,
    pub keeps_layout: bool,
    /// The number of messages at the start of the run.
    pub source: u64,
    /// The number of those messages that have a copy, once they are compared.
    pub destination: Option<u64>,
    pub duplicates: Option<u64>,
}

#[derive(Default)]
pub(super) struct OffsetRow {
    pub source_lag: u64,
    pub lag: u64,
    /// The part of `lag` that the group has already consumed at the source.
    pub repeated: u64,
}

/// Copies that have another queue or other offsets than their originals.
pub(super) struct MappingRow {
    pub topic: String,
    pub source: QueueId,
    pub destination: QueueId,
    pub span: Span,
}

impl Risk {
    pub(super) fn name(self) -> String {
        self.to_possible_value().map_or_default(|value| value.get_name().into())
    }
}

impl<'a> Report<'a> {
    pub(super) fn new(options: &'a Migrate, name: &str) -> Self {
        Self {
            options,
            name: name.into(),
            topics: OrdMap::new(),
            groups: Vec::new(),
            offsets: OrdMap::new(),
            pending: OrdMap::new(),
            unknown: OrdSet::new(),
            moved: 0,
            renumbered: OrdSet::new(),
            mapping: Vec::new(),
            copied: 0,
            inspected: 0,
            estimate: None,
            warnings: Vec::new(),
            errors: Vec::new(),
        }
    }

    pub(super) fn allows(&self, risk: Risk) -> bool {
        self.options.allow.contains(&risk)
    }

    pub(super) const fn skips_existing(&self) -> bool {
        self.options.skip_existing
    }

    /// Records a problem that fails only a cutover.
    pub(super) fn cutover_risk(&mut self, risk: Risk, problem: String) {
        if self.options.cutover { self.risk(risk, problem) } else { self.warn(problem) }
    }

    pub(super) fn risk(&mut self, risk: Risk, problem: String) {
        if self.allows(risk) {
            self.warn(problem);
        } else {
            self.error(format!("{problem}, or pass --allow {}", risk.name()));
        }
    }

    /// Prints a warning at once, so that the operator can interrupt a long copy.
    pub(super) fn warn(&mut self, problem: String) {
        eprint_line!("warning: {}", escape::line(&problem));
        self.warnings.push(problem);
    }

    pub(super) fn error(&mut self, problem: String) {
        self.errors.push(problem);
    }

    pub(super) fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    /// Prints the report of a run that ended with `result`.
    pub(super) fn finish(mut self, result: Result<()>) -> Result<()> {
        self.errors.extend(result.err().map(|error| error.to_string()));
        if self.moved > 0 && self.has_errors() {
            self.warn("the destination has some of the pending messages, and will deliver them; repeat the cutover before you start any application".into());
        }
        if !self.renumbered.is_empty() {
            self.warn(format!(
                "the copies in {} get new offsets or broker names; use the mapping that the copy prints to translate the positions that clients store, as broadcasting consumers do",
                self.renumbered.iter().cloned().collect::<Vec<_>>().join(", ")
            ));
        }
        if self.options.json {
            print_line(&escape::json(&self.json()));
        } else if !self.topics.is_empty() {
            self.print();
        }
        let errors: Vec<_> = self.errors.iter().map(|error| escape::line(error)).collect();
        match &errors[..] {
            [] => Ok(()),
            [error] => Err(CommandError::Failed(error.clone())),
            _ => Err(CommandError::Failed(format!("{} checks failed:\n  {}", errors.len(), errors.join("\n  ")))),
        }
    }

    fn json(&self) -> Value {
        let topics = self.topics.iter().map(|(topic, row)| {
            json!({
                "topic": topic, "queues": row.queues, "sameLayout": row.keeps_layout,
                "source": row.source, "destination": row.destination, "duplicates": row.duplicates,
            })
        });
        let offsets = self.offsets.iter().map(|((group, topic), row)| {
            json!({ "group": group, "topic": topic, "sourceLag": row.source_lag, "lag": row.lag, "repeated": row.repeated })
        });
        let mapping = self.mapping.iter().map(|MappingRow { topic, source, destination, span }| {
 let place = |(broker, queue): &QueueId, offset: i64| json!({ "broker": broker, "queue": queue, "offset": offset });
 json!({ "topic": topic, "from": place(source, span.source), "to": place(destination, span.destination), "count": span.len })
});
        let pending = self.pending.iter().map(|(kind, counts)| (kind, Value::from_iter(counts.clone())));
        json!({
            "name": self.name, "dryRun": self.options.dry_run, "cutover": self.options.cutover, "copied": self.copied,
            "topics": topics.collect::<Value>(), "groups": self.groups, "offsets": offsets.collect::<Value>(),
            "pending": pending.collect::<Value>(), "warnings": self.warnings, "errors": self.errors, "complete": !self.has_errors(),
            "moved": self.moved, "unknown": Vec::from_iter(&self.unknown), "mapping": mapping.collect::<Value>(),
            "inspected": self.inspected, "uncopied": self.estimate.map(|(messages, _)| messages), "downtimeSeconds": self.downtime_seconds(),
        })
    }

    fn downtime_seconds(&self) -> Option<u64> {
        Some(self.estimate?.1?.as_secs() + 1)
    }

    fn print_estimate(&self) {
        let Some((messages, _)) = self.estimate else { return };
        let duration = self.downtime_seconds().map_or_else(
            || "Its duration is unknown until a run has copied more.".into(),
            |seconds| {
                // Longer times are rounded up to minutes.
                let seconds = if seconds > 120 { seconds.next_multiple_of(60) } else { seconds };
                format!("It would take about {}.", format_duration(seconds * 1000))
            },
        );
        print_line(&format!("\nA cutover now would copy {}. {duration}", pluralize(messages, "message")));
    }

    fn print_pending(&self) {
        let mut table = Table::new(&["PENDING", "TOPIC-OR-GROUP", "MESSAGES"]);
        for (kind, counts) in &self.pending {
            for (name, count) in counts {
                table.row([kind.into(), name.into(), (*count).into()]);
            }
            if self.unknown.contains(kind) {
                table.row([kind.into(), "-".into(), "unknown".into()]);
            }
        }
        table.print_section();
    }

    fn print_mapping(&self) {
        let mut table = Table::new(&["TOPIC", "SOURCE-QUEUE", "SOURCE-OFFSETS", "QUEUE", "OFFSETS"]);
        for MappingRow { topic, source, destination, span } in self.mapping.iter().take(MAX_MAPPING_ROWS) {
            let cells = [(source, span.source), (destination, span.destination)]
                .map(|((broker, id), first)| [format!("{broker}:{id}"), format!("{first}-{}", first + span.len - 1)]);
            table.row([topic].into_iter().chain(cells.as_flattened()).map(Cell::from));
        }
        table.print_section();
        if self.mapping.len() > MAX_MAPPING_ROWS {
            print_line(&format!("The mapping has {} rows; --json prints them all.", self.mapping.len()));
        }
    }

    fn print(&self) {
        let mut topics = Table::new(&["TOPIC", "QUEUES", "LAYOUT", "SOURCE", "DESTINATION", "DUPLICATES"]);
        for (name, row) in &self.topics {
            let layout = if row.keeps_layout { "same" } else { "changed" };
            let counts = [Some(row.source), row.destination, row.duplicates].map(Cell::from);
            topics.row([name.into(), row.queues.into(), layout.into()].into_iter().chain(counts));
        }
        topics.print();
        let mut offsets = Table::new(&["GROUP", "TOPIC", "SOURCE-LAG", "LAG", "REPEATED"]);
        for ((group, topic), row) in &self.offsets {
            offsets.row([
                group.into(),
                topic.into(),
                row.source_lag.into(),
                row.lag.into(),
                Cell::backlog(row.repeated),
            ]);
        }
        offsets.print_section();
        self.print_pending();
        self.print_mapping();
        self.print_estimate();
        if self.has_errors() {
            return;
        }
        let scope = format!("{} and {}", pluralize(self.topics.len(), "topic"), pluralize(self.groups.len(), "group"));
        print_line(&if self.options.dry_run {
            format!("\nWould migrate {scope}. Nothing was changed.")
        } else if self.options.cutover {
            let moved = pluralize(self.moved, "pending message");
            format!("\nThis run moved {moved}.\nMigrated {scope}. Start the applications on the destination.")
        } else {
            let copied = pluralize(self.copied, "message");
            format!("\nCopied {copied}. To finish, stop the applications and add --cutover.")
        });
    }
}
