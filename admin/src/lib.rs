//! The administration of a cluster, without I/O. The `skylark` binary and the npm package share it.
//!
//! The crate has five layers. Each uses only the earlier ones, which `cargo xtask tidy` checks:
//!
//! 1. `transport` sends one request through the caller's [`Transport`].
//! 2. `discovery` finds the servers and the catalog.
//! 3. [`operator`] has the typed operations.
//! 4. [`diagnosis`] judges the state of a cluster.
//! 5. `mqadmin` has the [`COMMANDS`] with Apache's names and flags, which [`Invocation::run`] executes.
//!
//! The other modules are helpers that every layer may use.

pub mod diagnosis;
mod discovery;
mod error;
pub mod json;
mod mqadmin;
pub mod operator;
#[cfg(test)]
mod result_tests;
pub mod settings_file;
pub mod topic_attributes;
mod transport;

pub use discovery::catalog::CatalogView;
pub use error::CommandError;
pub use mqadmin::{COMMANDS, CommandOutput, CommandSpec, FLAGS, Flag};
pub use transport::{AdminResponse, Exchange, Invocation, MIN_WINDOW, Properties, Transport};

type Result<T, E = CommandError> = std::result::Result<T, E>;

/// Formats a count with its noun: `1 broker`, `3 brokers`.
pub fn pluralize(number: impl TryInto<u64>, noun: &str) -> String {
    match number.try_into().unwrap_or(u64::MAX) {
        1 => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

/// Returns a warning if a broker that removes read queues at once has made `messages` unreadable.
pub fn unreadable_queues_warning(topic: &str, messages: u64) -> Option<String> {
    (messages > 0).then(|| {
        format!(
            "lowering the queue count of {topic} made {} unreadable; if a consumer group still needs them, restore the count",
            pluralize(messages, "message")
        )
    })
}
