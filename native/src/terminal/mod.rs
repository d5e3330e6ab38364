//! Errors for the user, and escaped text on stdout and stderr.

/// Writes a line to stderr. Unlike `eprintln!`, does not panic if the pipe is closed, as with `2>&1 | head`.
macro_rules! eprint_line {
    ($($words:tt)*) => {{
        $crate::terminal::output::write_stderr(format!("{}\n", format_args!($($words)*)).as_bytes());
    }};
}

pub(crate) mod escape;
pub(crate) mod output;

use std::fmt;

/// A command failure, with the message to show to the user.
#[derive(Debug)]
pub(crate) enum CommandError {
    /// Invalid arguments or settings. Exit code 2.
    Usage(String),
    /// Any other failure. Exit code 1.
    Failed(String),
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(message) | Self::Failed(message) => f.write_str(message),
        }
    }
}

impl<E: std::error::Error> From<E> for CommandError {
    fn from(error: E) -> Self {
        Self::Failed(escape::line(&error.to_string()))
    }
}
