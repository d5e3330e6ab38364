//! Terminal input and output: errors, escaped text, tables and confirmations.

/// Writes a line to stderr. Unlike `eprintln!`, does not panic if the pipe is closed, as with `2>&1 | head`.
#[macro_export]
macro_rules! eprint_line {
    ($($words:tt)*) => {{
        $crate::terminal::output::write_stderr(format!("{}\n", format_args!($($words)*)).as_bytes());
    }};
}

pub mod confirm;
pub mod escape;
pub mod hints;
pub mod lines;
pub mod output;
pub mod table;

use std::fmt;
use std::io::Write as _;
use std::sync::OnceLock;

pub use skylark_admin::pluralize;

/// A command failure, with the message to show to the user.
#[derive(Debug)]
pub enum CommandError {
    /// Invalid arguments or settings. Exit code 2.
    Usage(String),
    /// Any other failure. Exit code 1.
    Failed(String),
}

impl CommandError {
    /// Converts the error of an operation, and keeps the exit code of invalid arguments.
    pub fn of_operation(error: skylark_admin::CommandError) -> Self {
        match error {
            skylark_admin::CommandError::Usage(message) => Self::Usage(escape::line(&message)),
            error => error.into(),
        }
    }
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

/// The first error in writing to stdout, other than a closed pipe. It makes the command fail when it ends.
static STDOUT_ERROR: OnceLock<std::io::Error> = OnceLock::new();

/// Prints a line to stdout. Returns `false` instead of panicking if that fails, as with `| head` or a full disk.
pub fn print_line(line: &str) -> bool {
    let Err(error) = writeln!(std::io::stdout(), "{line}") else { return true };
    if error.kind() != std::io::ErrorKind::BrokenPipe {
        STDOUT_ERROR.get_or_init(|| error);
    }
    false
}

pub fn check_stdout() -> Result<(), CommandError> {
    let failure =
        |error| CommandError::Failed(format!("cannot write to standard output: {error}; the output is incomplete"));
    STDOUT_ERROR.get().map(failure).map_or(Ok(()), Err)
}
