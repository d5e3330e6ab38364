//! The benchmark's measurements, and their output as progress lines, a table or JSON.
//!
//! Invariant: memory use does not grow with the number of messages or errors.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};
use skylark_client::{ClientError, ErrorKind};
use skylark_core::ordered::OrdMap;

use super::Bench;
use super::resources::BenchResources;
use crate::bench::Latencies;
use crate::terminal::table::{Cell, Table, Tone};
use crate::terminal::{CommandError, escape, pluralize, print_line};

const PERCENTILES: [(&str, f64); 5] = [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99.9", 99.9), ("max", 100.0)];

#[derive(Default)]
pub(super) struct BenchReport {
    /// The sends that returned `SEND_OK`.
    sent: Series,
    has_stopped_sending: bool,
    pub received: Series,
    /// The number of measured messages that a broker stored, with any status.
    stored: u64,
    /// The count and the first message of each kind of error, by operation and kind. Includes the warm-up.
    errors: OrdMap<(&'static str, String), (u64, String)>,
    /// An error that ends the run.
    pub permanent_error: Option<String>,
    /// The times of the first and the last failed send since a message was last stored.
    pub failing: Option<(Instant, Instant)>,
    /// The number of scheduled messages that were still waiting for their turn when the time ran out.
    pub unsent: u64,
    /// The number of sends that had no result when the run ended early.
    pub unanswered: u64,
    /// The number of stored messages that the consumers did not receive in time.
    pub missing: u64,
    pub ending: Ending,
}

#[derive(Default, PartialEq, Eq)]
pub(super) enum Ending {
    #[default]
    Completed,
    Interrupted,
    Aborted(String),
}

/// The measured sends or deliveries.
#[derive(Default)]
pub(super) struct Series {
    latencies: Latencies,
    /// The latencies since the last progress line.
    recent: Latencies,
    /// The time from the end of the warm-up to the last delivery, or to the end of sending.
    elapsed: Duration,
}

impl Series {
    pub(super) fn record(&mut self, latency: Duration, elapsed: Duration) {
        self.latencies.record(latency);
        self.recent.record(latency);
        self.elapsed = self.elapsed.max(elapsed);
    }

    fn count(&self) -> u64 {
        self.latencies.count()
    }

    /// Returns messages per second.
    fn rate(&self) -> f64 {
        if self.elapsed.is_zero() { 0.0 } else { self.count() as f64 / self.elapsed.as_secs_f64() }
    }

    fn percentile_ms(&self, percent: f64) -> Option<f64> {
        (self.count() > 0).then(|| self.latencies.percentile_ms(percent))
    }

    fn row(&self, name: &str, size: usize) -> Vec<Cell> {
        let mebibytes = self.rate() * size as f64 / f64::from(1 << 20);
        let rates = [format!("{:.0}", self.rate()), format!("{mebibytes:.2}")].map(Cell::number);
        let latency = |(_, percent)| self.percentile_ms(percent).map(|ms| Cell::number(format!("{ms:.2} ms"))).into();
        [name.into(), self.count().into()].into_iter().chain(rates).chain(PERCENTILES.map(latency)).collect()
    }

    fn to_json(&self, size: usize) -> Value {
        let round = |value: f64| (value * 1e3).round() / 1e3;
        let latency =
            |(name, percent): (&str, f64)| (name.replace('.', ""), json!(self.percentile_ms(percent).map(round)));
        json!({
            "messages": self.count(),
            "seconds": round(self.elapsed.as_secs_f64()),
            "messagesPerSecond": round(self.rate()),
            "bytesPerSecond": (self.rate() * size as f64) as u64,
            "latencyMs": Map::from_iter(PERCENTILES.map(latency)),
        })
    }

    /// Formats the rate and the p99 latency since the previous call, which was `interval` ago.
    fn take_recent(&mut self, interval: Duration) -> String {
        let mut text = format!("{:>7.0} msg/s", self.recent.count() as f64 / interval.as_secs_f64());
        if self.recent.count() > 0 {
            let _ = write!(text, ", p99 {:>7.2} ms", self.recent.percentile_ms(99.0));
        }
        self.recent.clear();
        text
    }
}

impl BenchReport {
    /// Records a stored message. `measured` is its latency and the time since the warm-up, or `None` during the warm-up.
    pub(super) fn record_send(&mut self, measured: Option<(Duration, Duration)>) {
        self.failing = None;
        self.stored += u64::from(measured.is_some());
        if let Some((latency, elapsed)) = measured {
            self.sent.record(latency, elapsed);
        }
    }

    /// Records the end of sending, so that the time spent on failed sends counts. Only the first call has an effect.
    pub(super) fn stop_sending(&mut self, elapsed: Duration) {
        if !std::mem::replace(&mut self.has_stopped_sending, true) {
            self.sent.elapsed = elapsed;
        }
    }

    pub(super) fn record_error(&mut self, operation: &'static str, error: &ClientError, is_permanent: bool) {
        let kind = match error.kind {
            ErrorKind::Refused(code) => code.name().to_string(),
            kind => format!("{kind:?}"),
        };
        self.errors.entry((operation, kind)).or_insert_with(|| (0, error.message.clone())).0 += 1;
        if is_permanent {
            self.permanent_error.get_or_insert_with(|| error.to_string());
        }
        if operation == "send" {
            let now = Instant::now();
            self.failing.get_or_insert((now, now)).1 = now;
        }
    }

    fn error_count(&self) -> u64 {
        self.errors.values().map(|(count, _)| count).sum()
    }

    /// Returns the number of stored messages that the consumers have not received yet.
    pub(super) fn outstanding(&self) -> u64 {
        self.stored.saturating_sub(self.received.count())
    }

    pub(super) fn print(&self, options: &Bench, resources: &BenchResources) {
        if options.json {
            print_line(&escape::json(&self.to_json(options, resources)));
        } else {
            self.print_tables(options);
        }
        let is_behind = |rate: &u32| {
            self.unsent > 0 || (self.sent.elapsed.as_secs() > 0 && self.sent.rate() < 0.95 * f64::from(*rate))
        };
        if let Some(rate) = options.rate.map(u32::from).filter(is_behind) {
            let unsent = match self.unsent {
                0 => String::new(),
                count => format!(" and left {} unsent", pluralize(count, "scheduled message")),
            };
            let advice = if self.errors.keys().any(|(operation, _)| *operation == "send") {
                "some sends failed, so resolve their errors first"
            } else {
                "lower --rate, or raise --in-flight"
            };
            eprint_line!("warning: the run fell behind --rate {rate}{unsent}; {advice}");
        }
    }

    fn print_tables(&self, options: &Bench) {
        let mut table =
            Table::new(&[&["", "MESSAGES", "MSG/S", "MIB/S"][..], &PERCENTILES.map(|(name, _)| name)].concat());
        table.row(self.sent.row("Send", options.size));
        if options.consumers > 0 {
            table.row(self.received.row("End to end", options.size));
        }
        table.print();
        print_line("");
        let ending = if self.ending == Ending::Interrupted { "Interrupted after" } else { "Sent for" };
        let errors = pluralize(self.error_count(), "error");
        let unanswered = match self.unanswered {
            0 => String::new(),
            count => format!(" and {}", pluralize(count, "unanswered send")),
        };
        print_line(&format!("{ending} {:.1} s with {errors}{unanswered}", self.sent.elapsed.as_secs_f64()));
        if !self.errors.is_empty() {
            let mut table = Table::new(&["OPERATION", "ERROR", "COUNT", "FIRST MESSAGE"]);
            for ((operation, kind), (count, message)) in &self.errors {
                table.row([(*operation).into(), Cell::from(kind).tone(Tone::Bad), (*count).into(), message.into()]);
            }
            table.print();
        }
    }

    fn to_json(&self, options: &Bench, resources: &BenchResources) -> Value {
        let errors = self.errors.iter().map(|((operation, kind), (count, message))| {
            json!({ "operation": operation, "kind": kind, "count": count, "firstMessage": message })
        });
        json!({
            "topic": resources.topic,
            "group": resources.group,
            "brokers": resources.masters.len(),
            "size": options.size,
            "inFlight": options.in_flight,
            "rate": options.rate,
            "producers": options.producers,
            "consumers": options.consumers,
            "ending": match self.ending {
                Ending::Completed => "completed",
                Ending::Interrupted => "interrupted",
                Ending::Aborted(_) => "aborted",
            },
            "send": self.sent.to_json(options.size),
            "endToEnd": (options.consumers > 0).then(|| self.received.to_json(options.size)),
            "errors": errors.collect::<Value>(),
            "unsent": self.unsent,
            "unanswered": self.unanswered,
            "missing": self.missing,
        })
    }

    /// Returns an error if the run was aborted, a request failed, or a stored message was not received.
    pub(super) fn verdict(&self) -> Result<(), CommandError> {
        Err(CommandError::Failed(match &self.ending {
            Ending::Aborted(reason) => format!("the benchmark stopped early: {}", escape::line(reason)),
            _ if self.missing > 0 => {
                format!(
                    "the consumers did not receive {} in time; raise --timeout, or run `skylark status`",
                    pluralize(self.missing, "stored message")
                )
            }
            _ if !self.errors.is_empty() => format!("the benchmark had {}", pluralize(self.error_count(), "error")),
            _ => return Ok(()),
        }))
    }
}

/// Formats one line of progress per second.
pub(super) struct BenchProgress {
    start: Instant,
    measure_from: Instant,
    last_line: Instant,
    has_consumers: bool,
}

impl BenchProgress {
    pub(super) fn new(start: Instant, measure_from: Instant, has_consumers: bool) -> Self {
        Self { start, measure_from, last_line: start, has_consumers }
    }

    /// Returns a line if a new second of the run has begun since the previous one.
    pub(super) fn next_line(&mut self, report: &mut BenchReport) -> Option<String> {
        let now = Instant::now();
        let second = (now - self.start).as_secs();
        if second == (self.last_line - self.start).as_secs() {
            return None;
        }
        let previous = std::mem::replace(&mut self.last_line, now);
        let interval = now - previous;
        let mut line = format!("{second:>4} s  ");
        if previous < self.measure_from {
            report.sent.recent.clear();
            report.received.recent.clear();
            line += "warming up";
        } else {
            let _ = write!(line, "sent {}", report.sent.take_recent(interval));
            if self.has_consumers {
                let _ = write!(line, "   received {}", report.received.take_recent(interval));
            }
        }
        if !report.errors.is_empty() {
            let _ = write!(line, "   {} so far", pluralize(report.error_count(), "error"));
        }
        Some(line)
    }
}
