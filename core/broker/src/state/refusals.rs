//! The refusals that handlers on all floors share.

use skylark_core::prelude::*;
use skylark_core::wire::WireError;

use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;

/// Returns the refusal for a message that this broker cannot accept now, but another broker might.
#[cold]
pub fn unavailable(reason: &str) -> Refusal {
    Refusal::new(Code::SERVICE_NOT_AVAILABLE, reason)
}

/// Returns the refusal for an invalid message, which no broker would accept.
#[cold]
pub fn illegal(reason: &str) -> Refusal {
    Refusal::new(Code::MESSAGE_ILLEGAL, reason)
}

/// Returns the refusal for a request whose body cannot be decoded.
pub fn bad_body(name: &str, reason: &WireError) -> Refusal {
    Refusal::new(Code::SYSTEM_ERROR, format!("invalid {name} request body: {reason}"))
}

/// Returns the refusal for an unsupported request code.
pub fn not_supported(code: i32) -> Refusal {
    Refusal::new(Code::REQUEST_CODE_NOT_SUPPORTED, format!(" request type {code} not supported"))
}

/// Returns the refusal for a write on a slave or a Raft follower.
pub fn not_master() -> Refusal {
    unavailable(
        "this broker is a read-only slave or Raft follower; retry, so that the request reaches the master or leader",
    )
}
