//! The error of all commands and operations.

use std::fmt;

use skylark_core::wire::WireError;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;

/// The reason a command failed, with an error message for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// The command line is invalid.
    Usage(String),
    /// The command was valid but could not be completed.
    Failed(String),
    /// A request got no response. The fields are the cause, and a message with the server's address and a remedy.
    Unreachable(String, String),
    /// A server refused a request with this response code and reason.
    Refused(Code, Option<Reason>, String),
}

impl CommandError {
    /// Returns the cause of a server's refusal, or of a rejected certificate.
    pub fn reason(&self) -> Option<Reason> {
        match self {
            Self::Refused(_, reason, _) => *reason,
            Self::Unreachable(cause, _) => Reason::from_text(cause).filter(|reason| reason.is_certificate_failure()),
            Self::Usage(_) | Self::Failed(_) => None,
        }
    }

    /// Returns whether the server may be down. A server is running if a certificate was rejected.
    pub fn is_outage(&self) -> bool {
        matches!(self, Self::Unreachable(..)) && self.reason().is_none()
    }

    /// Returns whether the server rejects the user, or one side rejects the other's certificate.
    pub fn is_denial(&self) -> bool {
        matches!(self, Self::Refused(Code::NO_PERMISSION, ..))
            || self.reason().is_some_and(Reason::is_certificate_failure)
    }

    /// Returns the message, without the address and the remedy if there was no response.
    pub fn cause(&self) -> &str {
        let (Self::Usage(text) | Self::Failed(text) | Self::Unreachable(text, _) | Self::Refused(.., text)) = self;
        text
    }

    /// Returns the message without the server's address, with which a refusal starts.
    pub(crate) fn without_server(&self) -> String {
        match self {
            Self::Refused(.., text) => text.split_once(' ').map_or(&**text, |(_address, rest)| rest).into(),
            error => error.to_string(),
        }
    }

    /// Replaces the message. A refusal keeps its code and reason, and any other error becomes a failure.
    #[must_use]
    pub fn reworded(&self, message: String) -> Self {
        match self {
            Self::Refused(code, reason, _) => Self::Refused(*code, *reason, message),
            _ => Self::Failed(message),
        }
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if let Self::Unreachable(_, message) = self { message } else { self.cause() })
    }
}

impl std::error::Error for CommandError {}

impl From<WireError> for CommandError {
    fn from(error: WireError) -> Self {
        Self::Failed(format!("cannot parse the server's response: {error}"))
    }
}

impl From<serde_json::Error> for CommandError {
    fn from(error: serde_json::Error) -> Self {
        Self::Failed(format!("the server's response is not valid JSON: {error}"))
    }
}
