//! Keeps client connections from using the file descriptors that the store and replication need.
//!
//! The kernel always assigns the lowest free descriptor. Closing each client socket whose descriptor is near the open
//! file limit therefore reserves that range across all listeners, without counting open files.

use std::os::fd::AsRawFd as _;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource::RLIMIT_NOFILE, getrlimit};
use tokio::net::TcpStream;

/// A quarter of the open file limit is reserved, up to this number of descriptors.
const MAX_RESERVED: u64 = 512;
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// Returns an error if `stream` has a reserved descriptor, in which case the caller must close it.
pub(crate) fn check_unreserved(stream: &TcpStream) -> std::io::Result<()> {
    const REASON: &str = "the remaining file descriptors are reserved; raise the server's open file limit (ulimit -n)";
    // Read the limit each time, because `prlimit` can raise it while the server runs.
    let (limit, _) = getrlimit(RLIMIT_NOFILE).unwrap_or((u64::MAX, u64::MAX));
    if u64::from(stream.as_raw_fd().cast_unsigned()) < limit - (limit / 4).min(MAX_RESERVED) {
        return Ok(());
    }
    warn_of_rejection(&format!("{REASON}, which is {limit}"));
    Err(std::io::Error::other(REASON))
}

/// Logs why the server rejects connections.
pub(crate) fn warn_of_rejection(reason: &str) {
    static REJECTIONS: Throttle = Throttle::new();
    REJECTIONS.warn(format_args!("rejecting new connections: {reason}"));
}

/// Logs a warning that any peer can cause, at most once in [`WARNING_INTERVAL`].
pub(super) struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    pub(super) fn warn(&self, message: std::fmt::Arguments<'_>) {
        let mut warned_at = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!("{message}");
        }
    }
}
