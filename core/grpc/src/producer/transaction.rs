//! EndTransaction, and the transaction ids that it takes.

use core::fmt;

use skylark_core::record::sys_flag;
use skylark_core::wire::request::{ProducerRequest, Request};

use super::durable;
use crate::proto::{EndTransactionRequest, StatusResponse, TransactionResolution, TransactionSource};
use crate::{Code, Host, Method, Status, placement, validate};

/// The location of a half message. The server keeps no table of ids, so an id stays valid across restarts and
/// failovers, until the transaction ends. It is not a secret: the broker checks the message id and the permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionId<'a> {
    /// The broker's name.
    pub broker: &'a str,
    /// The half message's queue offset.
    pub offset: i64,
    /// The half message's physical offset.
    pub position: i64,
}

impl<'a> TransactionId<'a> {
    /// Parses the form that `Display` writes.
    pub fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.rsplitn(3, ':');
        let mut number = || parts.next()?.parse().ok().filter(|number| *number >= 0);
        let position = number()?;
        let offset = number()?;
        Some(Self { broker: parts.next().filter(|name| !name.is_empty())?, offset, position })
    }
}

impl fmt::Display for TransactionId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.broker, self.offset, self.position)
    }
}

pub(crate) async fn end_transaction(
    host: &impl Host,
    request: EndTransactionRequest,
) -> Result<StatusResponse, Status> {
    let topic = validate::topic(request.topic.as_ref())?;
    let id = TransactionId::parse(&request.transaction_id).ok_or_else(|| {
        let message = "invalid transaction id; use the id from the send result or from the transaction check";
        Status::new(Code::InvalidTransactionId, message)
    })?;
    if request.message_id.is_empty() {
        return Err(Status::new(Code::IllegalMessageId, "the message id is missing; use the id from the send result"));
    }
    if let Some(response) = placement::on_broker(host, Method::EndTransaction, &request, topic, id.broker).await? {
        return Ok(response);
    }
    let end = ProducerRequest::EndTransaction {
        group: topic,
        offset: id.offset,
        position: id.position,
        outcome: match request.resolution() {
            TransactionResolution::Commit => sys_flag::TRANSACTION_COMMIT,
            TransactionResolution::Rollback => sys_flag::TRANSACTION_ROLLBACK,
            TransactionResolution::Unspecified => 0,
        },
        from_check: request.source() == TransactionSource::ServerCheck,
        transaction: Some(&request.message_id),
    };
    durable(host.call(Request::Producer(end)).await)?;
    Ok(StatusResponse { status: Some(Status::ok()) })
}
