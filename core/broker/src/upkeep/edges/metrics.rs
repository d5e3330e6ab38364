//! The Prometheus metrics of a center's edges. No label contains free text from a report.

use core::ops::Bound;

use sha1::{Digest as _, Sha1};

use crate::Broker;
use skylark_core::prelude::*;
use skylark_core::wire::body::edge::{Edge, EdgeId};
use skylark_core::wire::exposition::{MetricDesc, Samples, counter, gauge, label};
use skylark_store::Store;

/// Number of edges in one batch.
const BATCH: usize = 128;

const HEALTH: MetricDesc =
    gauge("skylark_edge_health", "An edge's health: 0 healthy, 1 unknown, 2 behind, 3 failing, 4 offline");
const INFO: MetricDesc = gauge("skylark_edge_info", "1, with the version of an edge's bridge as a label");
const CONTACT: MetricDesc = gauge("skylark_edge_last_contact_timestamp_seconds", "Unix time of an edge's last report");
const LAG: MetricDesc = gauge("skylark_edge_lag_messages", "Messages that a connected edge has not copied yet");
const AGE: MetricDesc =
    gauge("skylark_edge_lag_milliseconds", "Age of the oldest message that a connected edge has not copied yet");
const LOST: MetricDesc =
    counter("skylark_edge_lost_messages_total", "Messages that were deleted before an edge copied them");
const DEAD_LETTERS: MetricDesc = counter("skylark_edge_dead_letters_total", "Messages that an edge has dead-lettered");
const REFUSED: MetricDesc =
    counter("skylark_edge_refused_reports_total", "Reports of new edges that exceeded maxEdges or maxSubjectEdges");

impl<S: Store> Broker<S> {
    /// Collects the metrics of a batch of edges that follow `after`. Returns the last edge visited, if any.
    pub(crate) fn collect_edge_metrics(&self, after: Option<EdgeId>, samples: &mut Samples) -> Option<EdgeId> {
        if self.is_slave() {
            return None;
        }
        if after.is_none() {
            samples.add(REFUSED, "", "", self.edges.refused);
        }
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut last = None;
        for (id, edge) in self.tables.edges.rows.range((from, Bound::Unbounded)).take(BATCH) {
            let report = &edge.report;
            let labels = label("edge", &report.name) + &label("owner", &owner_hash(edge));
            samples.add(INFO, "", &(labels.clone() + &label("version", &report.version)), 1);
            let mut add = |metric, value| samples.add(metric, "", &labels, value);
            add(HEALTH, edge.health as u64);
            add(CONTACT, edge.last_contact_at.max(0) as u64 / 1000);
            add(LOST, report.lost);
            add(DEAD_LETTERS, report.dead_lettered);
            if let Some(lag) = report.lag.filter(|_| edge.health.is_connected()) {
                add(LAG, lag);
                add(AGE, report.age_ms.unwrap_or(0));
            }
            last = Some(id);
        }
        last.cloned()
    }
}

/// Distinguishes edges with the same name. Metrics need no credentials, so they must not name users or subjects.
fn owner_hash(Edge { user, subject, .. }: &Edge) -> String {
    if user.is_empty() {
        return String::new();
    }
    let hash = Sha1::new().chain_update(user).chain_update(":").chain_update(subject).finalize();
    format!("{:016x}", hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte)))
}
