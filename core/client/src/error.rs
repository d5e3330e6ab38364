//! The client's error type.
//!
//! An error message states what failed and, where possible, how to fix it. The numeric code is the server's response
//! code for a refused request, and otherwise the code that Apache's clients use for the same cause (10001 to 10005).

use core::fmt;

use skylark_core::prelude::*;
use skylark_core::record::RecordError;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;

use super::message::MessageQueue;

/// The error returned by a failed client operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientError {
    /// The category of the error.
    pub kind: ErrorKind,
    /// A human-readable description.
    pub message: String,
    /// The cause, if it is one that a program may want to handle and `kind` does not identify it.
    pub reason: Option<Reason>,
    /// The broker that has stored the message of a failed send, but can still lose it.
    pub stored_on: Option<Box<str>>,
}

/// The category of a [`ClientError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// No NameServer could be reached.
    NoNameServer,
    /// The NameServer has no route for the topic.
    NoRoute,
    /// The broker is unknown or has no master.
    NoBroker,
    /// A connection could not be opened, or closed before the response arrived. A send may or may not have been stored.
    Connect,
    /// No response arrived in time. A send may or may not have been stored.
    Timeout,
    /// The server refused the request with this response code. After `FLUSH_DISK_TIMEOUT`, `FLUSH_SLAVE_TIMEOUT` or
    /// `SLAVE_NOT_AVAILABLE`, the broker has the message of a send, but can still lose it.
    Refused(Code),
    /// A message exceeds the size limit.
    TooLarge,
    /// A batch exceeds the size limit. A smaller batch may succeed.
    BatchTooLarge,
    /// An argument or option is invalid.
    Usage,
    /// The configured limit on in-flight sends has been reached.
    Overloaded,
    /// The server's response could not be parsed.
    Malformed,
    /// The client or the consumer is closed.
    Closed,
    /// A consumer cannot continue in a queue until a message is acked, or until another member releases the queue.
    Stalled,
    /// The client has no usable token: the provider failed, or a server refused the token or does not support tokens.
    Token,
}

impl ClientError {
    /// Creates an error without a reason.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), reason: None, stored_on: None }
    }

    /// Creates the error for a failed connection, whose cause a driver has supplied as text.
    pub(super) fn connect(message: String) -> Self {
        Self { reason: Reason::from_text(&message), ..Self::new(ErrorKind::Connect, message) }
    }

    pub(super) fn usage(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Usage, message)
    }

    /// Returns the numeric error code: the server's response code if it refused the request, the code that Apache's
    /// clients use for the same cause, or else -1.
    pub fn code(&self) -> i32 {
        match self.kind {
            ErrorKind::Refused(code) => code.0,
            ErrorKind::Connect => 10001,
            ErrorKind::Timeout => 10002,
            ErrorKind::NoBroker => 10003,
            ErrorKind::NoNameServer => 10004,
            ErrorKind::NoRoute => 10005,
            ErrorKind::TooLarge | ErrorKind::BatchTooLarge => Code::MESSAGE_ILLEGAL.0,
            ErrorKind::Usage
            | ErrorKind::Overloaded
            | ErrorKind::Malformed
            | ErrorKind::Closed
            | ErrorKind::Stalled
            | ErrorKind::Token => -1,
        }
    }

    /// Returns the symbolic name of the error: RocketMQ's name for a server response code, or else a name for the error
    /// kind.
    pub fn name(&self) -> &'static str {
        match self.kind {
            ErrorKind::Refused(code) => code.name(),
            ErrorKind::NoNameServer => "NO_NAME_SERVER",
            ErrorKind::NoRoute => "NOT_FOUND_TOPIC",
            ErrorKind::NoBroker => "BROKER_NOT_EXIST",
            ErrorKind::Connect => "CONNECT_BROKER",
            ErrorKind::Timeout => "ACCESS_BROKER_TIMEOUT",
            ErrorKind::TooLarge => "MESSAGE_TOO_LARGE",
            ErrorKind::BatchTooLarge => "BATCH_TOO_LARGE",
            ErrorKind::Usage => "USAGE",
            ErrorKind::Overloaded => "OVERLOADED",
            ErrorKind::Malformed => "MALFORMED_ANSWER",
            ErrorKind::Closed => "CLOSED",
            ErrorKind::Stalled => "STALLED",
            ErrorKind::Token => "TOKEN",
        }
    }

    /// Returns `true` if retrying the same operation later may succeed.
    pub fn retryable(&self) -> bool {
        match self.kind {
            ErrorKind::NoNameServer
            | ErrorKind::NoRoute
            | ErrorKind::NoBroker
            | ErrorKind::Connect
            | ErrorKind::Timeout
            | ErrorKind::Overloaded
            | ErrorKind::Stalled
            | ErrorKind::Token => true,
            ErrorKind::Refused(code) => is_retryable_code(code) || is_unconfirmed_code(code),
            ErrorKind::TooLarge
            | ErrorKind::BatchTooLarge
            | ErrorKind::Usage
            | ErrorKind::Malformed
            | ErrorKind::Closed => false,
        }
    }
}

/// Returns `true` for the response codes after which a send is retried on another queue. Apache's producer uses the
/// same set.
pub(super) fn is_retryable_code(code: Code) -> bool {
    matches!(code.0, 1 | 2 | 14 | 16 | 17 | 204 | 205 | 1500)
}

/// Returns `true` for the response codes which say that a message is stored, but not flushed or replicated as configured.
pub(super) fn is_unconfirmed_code(code: Code) -> bool {
    matches!(code, Code::FLUSH_DISK_TIMEOUT | Code::FLUSH_SLAVE_TIMEOUT | Code::SLAVE_NOT_AVAILABLE)
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl core::error::Error for ClientError {}

/// Returns the error for a pulled message that cannot be decoded.
pub(super) fn corrupt_message(queue: &MessageQueue, from: u64, cause: RecordError) -> ClientError {
    let description = format!(
        "cannot decode a message in {queue} at or after offset {from} ({cause}); the broker's store may be corrupt"
    );
    ClientError::new(ErrorKind::Malformed, description)
}

/// Returns the error for a request that has failed on every NameServer, given the last failure.
pub(super) fn no_namesrv(last: &ClientError) -> ClientError {
    if last.kind == ErrorKind::Token {
        return last.clone();
    }
    ClientError {
        reason: last.reason,
        ..ClientError::new(ErrorKind::NoNameServer, format!("no NameServer is reachable: {last}"))
    }
}

pub(super) fn no_broker(queue: &MessageQueue) -> ClientError {
    ClientError::new(
        ErrorKind::NoBroker,
        format!("no address is known for broker '{}', which hosts queue {queue}", queue.broker),
    )
}
