//! The errors of the `/topics` paths, as HTTP responses and as the last event of a stream.

use std::time::Duration;

use bytes::Bytes;
use http::{StatusCode, header};
use serde_json::{Value, json};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;

use crate::NotAccepted;
use crate::response::{Response, ResponseExt as _, json};

/// The reason that a request was not served.
#[derive(Debug, PartialEq, Eq)]
pub struct ApiError {
    pub status: StatusCode,
    /// The value of the `error` field, which programs may compare.
    pub name: &'static str,
    /// The cause and the remedy.
    pub message: String,
    /// The URL at which the request can be served.
    pub location: Option<String>,
    /// The delay after which a quota admits the request.
    pub quota_delay: Option<Duration>,
    /// The `Allow` header of a response with status 405.
    pub allowed_methods: &'static str,
}

impl ApiError {
    pub fn new(status: StatusCode, name: &'static str, message: impl Into<String>) -> Self {
        Self { status, name, message: message.into(), location: None, quota_delay: None, allowed_methods: "" }
    }

    pub(crate) fn bad_method(allowed_methods: &'static str, remedy: &str) -> Self {
        let message = format!("this method is not supported; {remedy}");
        Self { allowed_methods, ..Self::new(StatusCode::METHOD_NOT_ALLOWED, "bad_request", message) }
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", message)
    }

    pub fn unauthorized(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "unauthorized", message)
    }

    pub fn revoked() -> Self {
        let message = "the user or the token role was disabled or lost a permission; repeat the request to check again";
        Self::new(StatusCode::FORBIDDEN, "revoked", message)
    }

    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", message)
    }

    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    pub(crate) fn no_topic(topic: &str) -> Self {
        Self::not_found(format!("topic [{topic}] does not exist; create it with: skylark topic create {topic}"))
    }

    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "conflict", message)
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
    }

    pub fn shutting_down() -> Self {
        let message = "the broker is shutting down; repeat the request after it restarts or another node takes over";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "shutting_down", message)
    }

    pub fn not_master() -> Self {
        let message = "this broker is not the master or Raft leader; repeat the request shortly, or at a NameServer";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "not_master", message)
    }

    pub fn overloaded() -> Self {
        Self::unavailable("the server has reached its memory limit for connection buffers; retry later")
    }

    /// Returns the error for a send whose message may be stored, but is not known to be durable.
    pub fn unconfirmed(cause: &str) -> Self {
        let message = format!(
            "{cause}; the message may still be delivered, so a retry can create a duplicate unless it repeats an Idempotency-Key"
        );
        Self::new(StatusCode::GATEWAY_TIMEOUT, "unconfirmed", message)
    }

    pub fn unexpected_reply() -> Self {
        Self::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal",
            "the server produced an unexpected response; report this as a bug",
        )
    }

    /// Adapts the error to a member of a combined stream, which cannot be redirected.
    pub(crate) fn for_member(self) -> Self {
        if self.location.is_none() {
            return self;
        }
        let message = "another broker serves this topic; follow it on that broker, or through a front door";
        Self::new(self.status, self.name, message)
    }

    /// Adapts the error to a request that was permitted when it started.
    pub(crate) fn after_start(self) -> Self {
        if self.status == StatusCode::FORBIDDEN { Self { name: "revoked", ..self } } else { self }
    }

    pub fn is_not_found(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
    }

    pub fn to_json(&self) -> Value {
        let mut value = json!({ "error": self.name, "message": self.message });
        if let Some(location) = &self.location {
            value["location"] = location.as_str().into();
        }
        value
    }

    pub fn into_response(self) -> Response<Bytes> {
        let response = json(self.status, &self.to_json());
        match self.status {
            StatusCode::TEMPORARY_REDIRECT => response.with(header::LOCATION, &self.location.unwrap_or_default()),
            StatusCode::UNAUTHORIZED => response.with(header::WWW_AUTHENTICATE, "Bearer"),
            StatusCode::METHOD_NOT_ALLOWED => response.with(header::ALLOW, self.allowed_methods),
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                let default = if self.name == "lite_topic_limit" { 60 } else { 1 };
                let seconds = self.quota_delay.map_or(default, |delay| delay.as_millis().div_ceil(1000));
                response.with(header::RETRY_AFTER, &seconds.to_string())
            }
            _ => response,
        }
    }
}

impl From<NotAccepted> for ApiError {
    fn from(reason: NotAccepted) -> Self {
        match reason {
            NotAccepted::Closed => Self::revoked(),
            NotAccepted::ShutDown => Self::shutting_down(),
            NotAccepted::Busy => Self::unavailable("the broker cannot accept the request at the moment; retry later"),
        }
    }
}

impl From<Refusal> for ApiError {
    fn from(Refusal { code, remark, retry_after_ms, .. }: Refusal) -> Self {
        let quota_delay = retry_after_ms.map(|ms| Duration::from_millis(ms.into()));
        match code {
            Code::NO_PERMISSION => Self::forbidden(remark),
            Code::TOPIC_NOT_EXIST | Code::SUBSCRIPTION_GROUP_NOT_EXIST => Self::not_found(remark),
            Code::MESSAGE_ILLEGAL | Code::INVALID_PARAMETER | Code::SUBSCRIPTION_PARSE_FAILED => {
                Self::bad_request(remark)
            }
            Code::SYSTEM_BUSY if quota_delay.is_none() => Self::unavailable(remark),
            Code::SYSTEM_BUSY | Code::FLOW_CONTROL => {
                Self { quota_delay, ..Self::new(StatusCode::TOO_MANY_REQUESTS, "quota_exceeded", remark) }
            }
            Code::SERVICE_NOT_AVAILABLE | Code::POLLING_FULL => Self::unavailable(remark),
            Code::LMQ_QUOTA_EXCEEDED => Self::new(StatusCode::SERVICE_UNAVAILABLE, "lite_topic_limit", remark),
            Code::FLUSH_DISK_TIMEOUT | Code::FLUSH_SLAVE_TIMEOUT | Code::SLAVE_NOT_AVAILABLE => {
                Self::unconfirmed(&remark)
            }
            _ => Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", remark),
        }
    }
}
