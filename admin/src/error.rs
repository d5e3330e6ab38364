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
    /// A server refused a request with this response code and reason.
    Refused(Code, Option<Reason>, String),
}

impl CommandError {
    /// Returns the cause of a server's refusal.
    pub fn reason(&self) -> Option<Reason> {
        if let Self::Refused(_, reason, _) = self { *reason } else { None }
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
            Self::Usage(_) | Self::Failed(_) => Self::Failed(message),
        }
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(message) | Self::Failed(message) | Self::Refused(.., message) => f.write_str(message),
        }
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
