//! The Telemetry stream. A client sends its settings on it, and the broker's requests travel back as commands.
//!
//! A producer is registered for transaction checks only while it has a stream, so that the broker asks a producer that
//! can answer. A consumer's registration does not depend on the stream.

mod commands;
mod settings;
#[cfg(test)]
mod tests;

use bytes::Bytes;
pub use commands::on_broker_request;

use crate::proto::{self, Command, Language, TelemetryCommand};
use crate::{Code, GrpcCode, GrpcError, Host, Status, frame, session};
use skylark_core::prelude::*;

/// Handles one message from the client. Returns the framed commands to write, or the error that ends the stream.
pub async fn on_command(host: &impl Host, message: Bytes) -> Result<Vec<Bytes>, GrpcError> {
    if let Err(status) = host.metadata().check_client_id() {
        return reject(status);
    }
    let TelemetryCommand { status, command } = proto::decode(message)?;
    match command {
        Some(Command::Settings(request)) => {
            let settings = match settings::apply(host, request).await {
                Ok(settings) => settings,
                Err(status) => return reject(status),
            };
            let response = encode(Command::Settings(settings));
            let repeat = (session::language(host) == Language::NodeJs).then(|| response.clone());
            host.client(|state| state.settings_response = repeat);
            return Ok([response].into());
        }
        Some(Command::ThreadStackTrace(trace)) => commands::on_stack_trace(host, trace),
        Some(Command::VerifyMessageResult(result)) => commands::on_verified(host, &result.nonce, status),
        // A Node.js client that cannot verify a message returns the command instead of a result.
        Some(Command::VerifyMessage(command)) => commands::on_verified(host, &command.nonce, status),
        _ => {}
    }
    Ok(Vec::new())
}

/// Returns the settings response again if the client may have missed it. The driver calls this shortly after a stream
/// starts. A Node.js client with several topics ignores settings that arrive while it is still querying routes, and
/// then waits for five minutes.
pub fn repeat_settings(host: &impl Host) -> Option<Bytes> {
    host.client(|state| state.settings_response.clone())
}

/// Handles the end of the session's last stream.
pub fn on_closed(host: &impl Host) {
    let topics = host.client(|state| {
        state.has_stream = false;
        state.settings_response = None;
        state.producer_topics.clone()
    });
    session::unregister_producers(host, &topics);
}

fn encode(command: Command) -> Bytes {
    frame::encode(&TelemetryCommand { status: Some(Status::ok()), command: Some(command) })
}

/// Ends the stream. Clients only report the failure of the stream; some ignore a command that has only a status.
fn reject(status: Status) -> Result<Vec<Bytes>, GrpcError> {
    let code = match status.code() {
        Code::Unauthorized => GrpcCode::Unauthenticated,
        Code::TooManyRequests => GrpcCode::ResourceExhausted,
        _ if status.code < Code::InternalError.into() => GrpcCode::InvalidArgument,
        _ => GrpcCode::Internal,
    };
    Err(GrpcError::new(code, status.message))
}
