//! The Prometheus text format, and the metrics of a bridge, which both a broker and a standalone bridge export.

use core::fmt::Write as _;

use super::body::bridge::{BridgeState, BridgeStatus};
use crate::ordered::OrdMap;
use crate::prelude::*;

/// Maximum total number of samples; further samples are dropped (SEC-10). Apache's `metricsOtelCardinalityLimit` allows
/// 50,000 per metric.
const MAX_SAMPLES: usize = 200_000;

const BRIDGE_UP: MetricDesc = gauge("skylark_bridge_up", "1 if a bridge copies a topic's new messages, and 0 if not");
const BRIDGE_STATE: MetricDesc =
    gauge("skylark_bridge_state", "1 for the state of a bridged topic, and 0 for the others");
const BRIDGE_LAG: MetricDesc = gauge("skylark_bridge_lag_messages", "Messages that a bridge has not copied yet");
const BRIDGE_AGE: MetricDesc =
    gauge("skylark_bridge_lag_milliseconds", "Age of the oldest message that a bridge has not copied yet");
const BRIDGE_ERROR: MetricDesc = gauge("skylark_bridge_last_error", "1, with a bridged topic's last error as a label");
const BRIDGE_MESSAGES: MetricDesc =
    counter("skylark_bridge_messages_total", "Messages that a bridge has copied, skipped, dead-lettered or lost");

/// The description of a metric.
#[derive(Clone, Copy, Debug)]
pub struct MetricDesc {
    name: &'static str,
    /// The Prometheus metric type.
    kind: &'static str,
    help: &'static str,
}

pub const fn counter(name: &'static str, help: &'static str) -> MetricDesc {
    MetricDesc { name, kind: "counter", help }
}

pub const fn gauge(name: &'static str, help: &'static str) -> MetricDesc {
    MetricDesc { name, kind: "gauge", help }
}

pub const fn histogram(name: &'static str, help: &'static str) -> MetricDesc {
    MetricDesc { name, kind: "histogram", help }
}

/// Formats a label with a leading comma. The value is escaped, because clients can choose arbitrary names.
pub fn label(name: &str, value: &str) -> String {
    format!(",{name}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

/// One sample of a metric.
#[derive(Debug)]
struct Sample {
    /// The suffix of the metric's name, such as `_bucket`.
    suffix: &'static str,
    labels: String,
    value: u64,
}

/// Samples, grouped by metric.
#[derive(Debug, Default)]
pub struct Samples {
    families: OrdMap<&'static str, (MetricDesc, Vec<Sample>)>,
    count: usize,
}

impl Samples {
    pub fn add(&mut self, metric: MetricDesc, suffix: &'static str, labels: &str, value: u64) {
        if self.count < MAX_SAMPLES {
            self.count += 1;
            let (_, samples) = self.families.entry(metric.name).or_insert((metric, Vec::new()));
            samples.push(Sample { suffix, labels: labels.into(), value });
        }
    }

    pub fn add_bridge(&mut self, status: &BridgeStatus) {
        for topic in &status.topics {
            let labels = label("bridge", &status.name)
                + &label("direction", topic.direction.name())
                + &label("source", &topic.source)
                + &label("destination", &topic.destination);
            let mut add = |metric, extra: &str, value| self.add(metric, "", &[&labels, extra].concat(), value);
            add(BRIDGE_UP, "", topic.state.is_up().into());
            for state in BridgeState::ALL {
                add(BRIDGE_STATE, &label("state", state.name()), (state == topic.state).into());
            }
            if let Some(lag) = topic.lag {
                add(BRIDGE_LAG, "", lag);
            }
            if let Some(age_ms) = topic.age_ms.or(topic.lag.filter(|lag| *lag == 0)) {
                add(BRIDGE_AGE, "", age_ms);
            }
            if let Some(error) = &topic.error {
                add(BRIDGE_ERROR, &label("error", error), 1);
            }
            for (outcome, count) in [
                ("copied", topic.copied),
                ("skipped", topic.skipped),
                ("dead_lettered", topic.dead_lettered),
                ("lost", topic.lost),
            ] {
                add(BRIDGE_MESSAGES, &label("outcome", outcome), count);
            }
        }
    }

    /// Renders the samples. `common_labels` must not be empty, and has no leading comma.
    pub fn text(&self, common_labels: &str) -> String {
        let mut out = String::new();
        for (MetricDesc { name, kind, help }, samples) in self.families.values() {
            // Writing to memory cannot fail.
            let _ = writeln!(out, "# HELP {name} {help}.\n# TYPE {name} {kind}");
            for Sample { suffix, labels, value } in samples {
                let _ = writeln!(out, "{name}{suffix}{{{common_labels}{labels}}} {value}");
            }
        }
        out
    }
}

impl BridgeStatus {
    /// Appends the metrics of a standalone bridge.
    pub fn write_prometheus(&self, out: &mut String) {
        let mut samples = Samples::default();
        samples.add_bridge(self);
        out.push_str(&samples.text("node_type=\"bridge\""));
    }
}
