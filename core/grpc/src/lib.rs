//! RocketMQ 5's gRPC protocol, `apache.rocketmq.v2.MessagingService`, without I/O.
//!
//! The handlers are `async` functions over a [`Host`]. They translate calls into core's typed requests, so ACLs, quotas
//! and limits apply as they do to remoting clients. The driver provides HTTP/2 and the runtime.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod consumer;
pub mod frame;
mod host;
pub mod message;
pub mod metadata;
mod method;
pub mod placement;
mod producer;
pub mod proto;
mod route;
mod session;
mod status;
pub mod target;
pub mod telemetry;
#[cfg(test)]
mod testing;
pub mod validate;

use bytes::Bytes;
pub use consumer::receive::receive;
pub use consumer::{Received, named_broker};
use consumer::{ack, lite};
pub use host::Host;
pub use metadata::{Metadata, identify};
pub use method::Method;
pub use producer::{parse_send_request, transaction};
use proto::decode;

pub use proto::{Code, Status};
pub use session::ClientState;
use skylark_core::prelude::*;
pub use status::{GrpcCode, GrpcError};

/// Handles a unary call. `message` is the request without its prefix, and the result is the framed response.
pub async fn unary(host: &impl Host, method: Method, message: Bytes) -> Result<Bytes, GrpcError> {
    if let Err(status) = host.metadata().check_client_id() {
        return Ok(method.failure_for(message, status));
    }
    Ok(match method {
        Method::SendMessage => respond(method, producer::send_message(host, &message).await),
        Method::EndTransaction => respond(method, producer::end_transaction(host, decode(message)?).await),
        Method::RecallMessage => respond(method, producer::recall_message(host, decode(message)?).await),
        Method::QueryRoute => respond(method, route::query_route(host, decode(message)?).await),
        Method::QueryAssignment => respond(method, route::query_assignment(host, decode(message)?).await),
        Method::AckMessage => respond(method, ack::ack(host, decode(message)?).await),
        Method::ChangeInvisibleDuration => frame::encode(&ack::change_invisible(host, decode(message)?).await),
        Method::ForwardMessageToDeadLetterQueue => status_only(method, ack::dead_letter(host, decode(message)?).await),
        Method::SyncLiteSubscription => respond(method, lite::sync(host, decode(message)?).await),
        Method::Heartbeat => status_only(method, session::heartbeat(host, decode(message)?).await),
        Method::NotifyClientTermination => {
            session::terminate(host, &decode(message)?);
            status_only(method, Ok(()))
        }
        _ => return Err(GrpcError::new(GrpcCode::Unimplemented, format!("{} is not a unary method", method.name()))),
    })
}

/// Encodes a response that has no field but its status.
fn status_only(method: Method, result: Result<(), Status>) -> Bytes {
    method.failure(result.err().unwrap_or_else(Status::ok))
}

fn respond(method: Method, result: Result<impl prost::Message, Status>) -> Bytes {
    result.map_or_else(|status| method.failure(status), |response| frame::encode(&response))
}
