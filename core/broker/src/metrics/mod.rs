//! Broker metrics: counters, latency histograms and their Prometheus exposition.

pub(super) mod counters;
pub(super) mod latency;
pub(super) mod outcomes;
pub mod prometheus;
