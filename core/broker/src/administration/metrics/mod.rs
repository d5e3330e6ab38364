//! Broker metrics: counters, latency histograms and their Prometheus exposition.

pub(crate) mod counters;
pub(crate) mod latency;
pub(crate) mod outcomes;
pub mod prometheus;
