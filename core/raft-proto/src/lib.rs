//! The message types of the `raft` crate, as plain Rust types.
//!
//! `raft` imports these types from the `raft-proto` crate, whose build requires `protoc`. This crate replaces it
//! (`[patch.crates-io]` in the workspace's `Cargo.toml`), so that `cargo build` needs only a Rust toolchain. `raft`
//! dictates the public names. The encoding of messages between brokers is in `skylark_broker::raft_frame`.
//!
//! The only type that `raft` encodes itself is a membership change, which becomes the data of a log entry. See
//! `ConfChangeV2`.

mod change;
mod message;

pub use change::{ConfChangeI, new_conf_change_single};

/// A `getrandom` source for wasm32, where `raft`'s `rand` dependency has no entropy source. The bytes need not be
/// random: `raft` uses them only for election timeouts, which `skylark-core` overwrites with values from its own seed.
#[cfg(target_arch = "wasm32")]
fn zero_fill(bytes: &mut [u8]) -> Result<(), getrandom::Error> {
    bytes.fill(0);
    Ok(())
}
#[cfg(target_arch = "wasm32")]
getrandom::register_custom_getrandom!(zero_fill);

/// The module from which `raft` imports the types.
pub mod eraftpb {
    pub use crate::change::{ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2};
    pub use crate::message::{
        ConfState, Entry, EntryType, HardState, Message, MessageType, Snapshot, SnapshotMetadata,
    };
}

/// Re-exports the `eraftpb` types, because the `raft` crate imports them from this path for its own prelude.
pub mod prelude {
    pub use crate::eraftpb::*;
}

/// Returns whether two configurations have the same nodes in the same roles, ignoring order.
#[must_use]
pub fn conf_state_eq(left: &eraftpb::ConfState, right: &eraftpb::ConfState) -> bool {
    let sorted = |members: &[u64]| {
        let mut members = members.to_vec();
        members.sort_unstable();
        members
    };
    let parts = |state: &eraftpb::ConfState| {
        [&state.voters, &state.learners, &state.voters_outgoing, &state.learners_next].map(|part| sorted(part))
    };
    left.auto_leave == right.auto_leave && parts(left) == parts(right)
}
