//! Sends single requests, and distinguishes a server that is down from one that refuses the user.

use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::request::Request;

use crate::{AdminResponse, CommandError, Invocation};

/// The reason that a request has no usable response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeFailure {
    /// The connection failed, or the server did not respond in time.
    Unreachable(String),
    /// The server is running, but it rejects the user, or one side rejects the other's certificate.
    Denied(Option<Reason>, String),
    /// The server responded with another error, or with a malformed body.
    Invalid(String),
}

impl ProbeFailure {
    pub fn reason(&self) -> &str {
        let (Self::Unreachable(reason) | Self::Denied(_, reason) | Self::Invalid(reason)) = self;
        reason
    }

    pub fn state(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "unreachable",
            Self::Denied(..) => "denied",
            Self::Invalid(_) => "error",
        }
    }

    pub fn malformed(error: impl std::fmt::Display) -> Self {
        Self::Invalid(format!("cannot parse the response: {error}"))
    }
}

impl Invocation {
    /// Sends a request and returns its successful response.
    pub async fn probe(&self, address: &str, request: Request<'_>) -> Result<AdminResponse, ProbeFailure> {
        let response = self.exchange(address, &request).await;
        let response = response.map_err(|text| match Reason::from_text(&text) {
            Some(reason) if reason.is_certificate_failure() => ProbeFailure::Denied(Some(reason), text),
            _ => ProbeFailure::Unreachable(text),
        })?;
        response.into_result().map_err(|error| match error {
            CommandError::Refused(Code::NO_PERMISSION, reason, text) => ProbeFailure::Denied(reason, text),
            error => ProbeFailure::Invalid(error.to_string()),
        })
    }
}
