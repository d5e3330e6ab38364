//! The producer calls: SendMessage, EndTransaction and RecallMessage.

mod recall;
mod request;
mod send;
#[cfg(test)]
mod tests;
pub mod transaction;

pub(crate) use recall::{recall_message, recalled_broker};
pub(crate) use request::first_message;
pub use request::parse_send_request;
pub(crate) use send::send_message;
use skylark_core::wire::reply::{Code as Remoting, Reply};
pub(crate) use transaction::end_transaction;

use crate::Status;

/// Returns `reply` if the broker carried out the request and made its effect as durable as the settings require.
fn durable<L>(reply: Reply<L>) -> Result<Reply<L>, Status> {
    let code = reply.code();
    let problem = match (code, reply) {
        (_, Reply::Refused(refusal)) => return Err(refusal.into()),
        (Remoting::SUCCESS, reply) => return Ok(reply),
        (Remoting::FLUSH_DISK_TIMEOUT, _) => "did not flush it to disk in time (syncFlushTimeout)",
        (Remoting::SLAVE_NOT_AVAILABLE, _) => "too few replicas are in sync",
        _ => "did not replicate it in time",
    };
    let message = alloc::format!("the broker stored the record, but {problem}; retry, and expect a possible duplicate");
    Err(Status::new(code.into(), message))
}
