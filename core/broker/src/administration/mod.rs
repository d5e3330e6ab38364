//! Floor 6, administration: what does an operator or another server ask?

pub mod activity; // the lag, failures and waiting retries of groups
pub mod admin; // the requests of admin tools
pub mod catalog; // follows or owns the cluster's catalog
#[cfg(not(target_family = "wasm"))]
pub mod drain; // empties a broker, and receives the messages of another one
pub mod history; // takes samples, and reports them with the recent events
pub mod metrics; // the Prometheus output
