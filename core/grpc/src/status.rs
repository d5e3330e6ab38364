//! The two kinds of errors: a [`Status`] in a response's body, and a [`GrpcError`] in the HTTP/2 trailers.

use core::fmt;

use skylark_core::prelude::*;
use skylark_core::wire::reply::{Code as Remoting, Refusal};

use crate::proto::{Code, Status};

impl Status {
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code: code.into(), message: message.into() }
    }

    /// Returns the success status. It has no message, so it needs no allocation.
    pub fn ok() -> Self {
        Self::new(Code::Ok, String::new())
    }

    pub fn is_ok(&self) -> bool {
        self.code() == Code::Ok
    }

    /// Returns the error for a broker response whose type does not match the request.
    pub fn unexpected_reply() -> Self {
        Self::new(Code::InternalServerError, "the broker returned an unexpected response; retry the request")
    }
}

impl From<Remoting> for Code {
    fn from(code: Remoting) -> Self {
        match code {
            Remoting::SUCCESS => Self::Ok,
            Remoting::SYSTEM_BUSY | Remoting::FLOW_CONTROL | Remoting::POLLING_FULL => Self::TooManyRequests,
            Remoting::REQUEST_CODE_NOT_SUPPORTED => Self::NotImplemented,
            Remoting::FLUSH_DISK_TIMEOUT => Self::MasterPersistenceTimeout,
            Remoting::SLAVE_NOT_AVAILABLE => Self::HaNotAvailable,
            Remoting::FLUSH_SLAVE_TIMEOUT => Self::SlavePersistenceTimeout,
            Remoting::MESSAGE_ILLEGAL | Remoting::INVALID_PARAMETER | Remoting::ILLEGAL_OPERATION => Self::BadRequest,
            Remoting::VERSION_NOT_SUPPORTED => Self::VersionUnsupported,
            // Apache uses this code for both authentication and authorization failures.
            Remoting::NO_PERMISSION => Self::Unauthorized,
            Remoting::TOPIC_NOT_EXIST => Self::TopicNotFound,
            Remoting::PULL_NOT_FOUND | Remoting::NO_MESSAGE | Remoting::POLLING_TIMEOUT => Self::MessageNotFound,
            Remoting::QUERY_NOT_FOUND => Self::NotFound,
            Remoting::SUBSCRIPTION_PARSE_FAILED => Self::IllegalFilterExpression,
            Remoting::SUBSCRIPTION_GROUP_NOT_EXIST => Self::ConsumerGroupNotFound,
            Remoting::LMQ_QUOTA_EXCEEDED => Self::LiteTopicQuotaExceeded,
            Remoting::LITE_SUBSCRIPTION_QUOTA_EXCEEDED => Self::LiteSubscriptionQuotaExceeded,
            _ => Self::InternalServerError,
        }
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.code.into(), refusal.remark)
    }
}

/// A gRPC status code other than OK. The discriminant is the value of the `grpc-status` trailer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrpcCode {
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    ResourceExhausted = 8,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

/// A failure of the call itself. It ends the stream with a gRPC status instead of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrpcError {
    pub code: GrpcCode,
    /// The error message, which the driver percent-encodes into the `grpc-message` trailer.
    pub message: String,
}

impl GrpcError {
    pub fn new(code: GrpcCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub fn invalid_argument(message: impl Into<String>) -> Self {
        Self::new(GrpcCode::InvalidArgument, message)
    }
}

impl fmt::Display for GrpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "gRPC status {}: {}", self.code as u8, self.message)
    }
}

impl core::error::Error for GrpcError {}
