//! The signals that stop a server or a long-running command.

use std::io::IsTerminal as _;
use std::os::fd::AsFd as _;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::warn;

use crate::terminal::CommandError;

/// Waits for a second shutdown signal, which forces an exit. Signals during the first 500 ms are ignored, because one
/// Ctrl-C can arrive twice: a terminal or `timeout` signals the whole process group, and a parent process may also
/// forward the signal.
pub async fn wait_for_forced_stop() -> Result<(), CommandError> {
    tokio::time::sleep(Duration::from_millis(500)).await;
    wait_for_stop().await
}

/// Waits for SIGTERM or SIGINT.
pub async fn wait_for_stop() -> Result<(), CommandError> {
    ShutdownSignal { hangup: None, ..ShutdownSignal::install()? }.wait().await;
    Ok(())
}

/// Whether SIGHUP shuts down this server. Unset in a client command, which keeps the signal's inherited action.
static STOPS_ON_HANGUP: OnceLock<bool> = OnceLock::new();

/// Makes [`ShutdownSignal`] catch SIGHUP. A server that writes to a terminal shuts down, because the terminal has closed.
/// Any other server keeps running, as log rotation and `nohup` expect.
pub fn enable_hangup_handling() {
    STOPS_ON_HANGUP.get_or_init(|| std::io::stdout().is_terminal() || std::io::stderr().is_terminal());
}

/// Catches SIGTERM and SIGINT from the moment it is created. Server commands create it before doing anything else, so
/// that neither signal kills the process during startup.
pub struct ShutdownSignal {
    term: Signal,
    int: Signal,
    hangup: Option<Signal>,
    input: Option<pipe::Receiver>,
    received: bool,
}

impl ShutdownSignal {
    pub fn install() -> Result<Self, CommandError> {
        let term = signal(SignalKind::terminate())?;
        let int = signal(SignalKind::interrupt())?;
        let hangup = STOPS_ON_HANGUP.get().map(|_| signal(SignalKind::hangup())).transpose()?;
        Ok(Self { term, int, hangup, input: None, received: false })
    }

    /// If `attached` is set, also treats the end of standard input as a shutdown signal.
    pub fn or_stdin_eof(self, attached: bool) -> Result<Self, CommandError> {
        let input = || pipe::Receiver::from_owned_fd(std::io::stdin().as_fd().try_clone_to_owned()?);
        Ok(Self { input: attached.then(input).transpose()?, ..self })
    }

    /// Waits for a shutdown signal. Once one has been received, always returns immediately.
    pub async fn wait(&mut self) {
        if !self.received {
            tokio::select! {
                _ = self.term.recv() => {}
                _ = self.int.recv() => {}
                () = wait_for_hangup(&mut self.hangup) => {}
                () = wait_for_eof(&mut self.input) => {}
            }
            self.received = true;
        }
    }
}

/// Waits for a SIGHUP that shuts down the server.
async fn wait_for_hangup(hangup: &mut Option<Signal>) {
    let Some(hangup) = hangup else { return std::future::pending().await };
    while hangup.recv().await.is_some() && STOPS_ON_HANGUP.get() == Some(&false) {
        warn!("ignored SIGHUP; restart the server to reload its configuration, or send SIGTERM to stop it");
    }
}

/// Waits until the pipe reaches end of file. Never returns if there is no pipe.
async fn wait_for_eof(input: &mut Option<pipe::Receiver>) {
    let Some(input) = input else { return std::future::pending().await };
    while matches!(input.read(&mut [0; 64]).await, Ok(1..)) {}
}
