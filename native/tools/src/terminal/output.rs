//! Writes the log, other standard error output, and a server's startup message.
//!
//! Invariants:
//! - A failed write drops the line. It never stops the process.
//! - A server that logs never waits for the reader of a pipe, socket or terminal, because it may hold the broker's lock.
//! - A full queue drops its oldest lines, so that the reason for an exit remains. `tracing-appender` drops the newest.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use nix::libc::{S_IFMT, S_IFREG};

/// Maximum total size of the queued lines.
const MAX_QUEUED_BYTES: usize = 1 << 20;
/// Maximum time to wait for a reader at startup and before an exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

static HAS_WRITER_THREAD: AtomicBool = AtomicBool::new(false);
static QUEUE: Mutex<Queue> = Mutex::new(Queue { lines: VecDeque::new(), bytes: 0 });
static QUEUE_CHANGED: Condvar = Condvar::new();
/// The number of lines dropped since startup, and its value in the last warning.
static DROPPED: AtomicU64 = AtomicU64::new(0);
static REPORTED: AtomicU64 = AtomicU64::new(0);

struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// The size of `lines` and of the line that is being written.
    bytes: usize,
}

/// Moves writes to a background thread, unless standard error is a regular file. A file has no reader to wait for, and
/// direct writes to it survive SIGKILL.
pub fn start_writer_thread() -> io::Result<()> {
    if nix::sys::stat::fstat(io::stderr()).is_ok_and(|stat| stat.st_mode & S_IFMT == S_IFREG) {
        return Ok(());
    }
    std::thread::Builder::new().name("log".into()).spawn(write_queued_lines)?;
    HAS_WRITER_THREAD.store(true, Ordering::Relaxed);
    // A panic aborts a release build, so the hook is the last chance to flush.
    std::panic::set_hook(Box::new(|panic| {
        eprint_line!("thread '{}' {panic}", std::thread::current().name().unwrap_or("<unnamed>"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            eprint_line!("{backtrace}");
        }
        flush();
    }));
    Ok(())
}

/// Prints a server's startup message to standard output, after the lines logged so far.
pub fn announce(message: String) {
    flush();
    let (sender, written) = mpsc::channel();
    let _ = std::thread::Builder::new().spawn(move || sender.send(writeln!(io::stdout(), "{message}")));
    if let Ok(Err(error)) = written.recv_timeout(FLUSH_TIMEOUT) {
        tracing::warn!(%error, "cannot print the startup message; check where standard output is redirected");
    }
}

/// Waits up to `FLUSH_TIMEOUT` for the queued lines to be written.
pub fn flush() {
    drop(QUEUE_CHANGED.wait_timeout_while(lock_queue(), FLUSH_TIMEOUT, |queue| queue.bytes > 0));
}

/// The log's writer. Each write must consist of whole lines.
pub struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        write_stderr(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes or queues a line. Does not add a line ending.
pub fn write_stderr(line: &[u8]) {
    if !HAS_WRITER_THREAD.load(Ordering::Relaxed) {
        return write_now(line);
    }
    let mut queue = lock_queue();
    queue.bytes += line.len();
    while queue.bytes > MAX_QUEUED_BYTES
        && let Some(oldest) = queue.lines.pop_front()
    {
        queue.bytes -= oldest.len();
        DROPPED.fetch_add(1, Ordering::Relaxed);
    }
    queue.lines.push_back(line.to_vec());
    QUEUE_CHANGED.notify_all();
}

fn write_queued_lines() {
    loop {
        let queue = QUEUE_CHANGED.wait_while(lock_queue(), |queue| queue.lines.is_empty());
        let line = queue.unwrap_or_else(PoisonError::into_inner).lines.pop_front().unwrap_or_default();
        write_now(&line);
        lock_queue().bytes -= line.len();
        QUEUE_CHANGED.notify_all();
    }
}

/// Writes a line, and reports earlier drops once the queue is less than half full.
fn write_now(line: &[u8]) {
    if io::stderr().write_all(line).is_err() {
        DROPPED.fetch_add(1, Ordering::Relaxed);
        return;
    }
    let total = DROPPED.load(Ordering::Relaxed);
    if lock_queue().bytes < MAX_QUEUED_BYTES / 2 && REPORTED.fetch_max(total, Ordering::Relaxed) < total {
        tracing::warn!(
            total,
            "dropped log lines: standard error was not writable, or was read too slowly; check the log's disk or collector"
        );
    }
}

fn lock_queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}
