//! Gives each client of the benchmark one thread.
//!
//! A client's tasks share its lock and its data. On one thread they need a third less CPU time than on a work-stealing
//! runtime, which leaves more for a broker on the same host.

use std::future::poll_fn;
use std::io;
use std::pin::pin;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// Single-threaded runtimes, at most one for each core. Each stops when its sender is dropped.
pub(super) struct Threads(Vec<(Handle, oneshot::Sender<()>)>);

impl Threads {
    pub(super) fn start(clients: usize) -> io::Result<Self> {
        let start = |_| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let (running, stopped) = oneshot::channel();
            let handle = runtime.handle().clone();
            std::thread::Builder::new().spawn(move || runtime.block_on(stopped))?;
            Ok((handle, running))
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        (0..clients.min(cores)).map(start).collect::<io::Result<_>>().map(Self)
    }

    /// Returns the runtime of the client with this number.
    pub(super) fn of(&self, client: usize) -> &Handle {
        &self.0[client % self.0.len()].0
    }

    /// Awaits `future`, whose tasks and sockets then belong to the runtime of `client`.
    pub(super) async fn enter<T>(&self, client: usize, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|cx| {
            let _context = self.of(client).enter();
            future.as_mut().poll(cx)
        })
        .await
    }
}
