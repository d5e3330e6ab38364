//! The reasons why a connection is not relayed. The console acts on their WebSocket close codes.

use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::Refusal;

use super::routing::unavailable;

/// A WebSocket close code. `www/src/data/connection/server.ts` has the same values.
#[derive(Clone, Copy, Debug)]
pub(super) enum RelayFault {
    Other = 1011,
    /// The relay lacks `--allow` for the broker's IP address.
    NotAllowed = 4001,
    /// The relay lacks the flag that enables TLS to the broker.
    NeedsTls = 4002,
    /// The relay cannot resolve the server's address, or cannot connect to it.
    Unreachable = 4003,
    /// No broker with the address is registered.
    NotRegistered = 4004,
}

#[derive(Debug)]
pub(super) struct RelayError {
    pub fault: RelayFault,
    pub message: String,
}

impl RelayFault {
    pub(super) fn error(self, message: impl Into<String>) -> RelayError {
        RelayError { fault: self, message: message.into() }
    }
}

impl From<&RelayError> for Refusal {
    fn from(error: &RelayError) -> Self {
        let reason = matches!(error.fault, RelayFault::NotRegistered).then_some(Reason::NotRegistered);
        Self { reason, ..unavailable(&error.message) }
    }
}

impl From<String> for RelayError {
    fn from(message: String) -> Self {
        RelayFault::Other.error(message)
    }
}
