//! Moves frames between a dialed socket and a state machine, and reports the progress of transfers. The bridge's driver
//! uses it too.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Poll, Waker};
use std::vec::Drain;

use skylark_core::ids::ConnId;
use skylark_core::machine::{Machine, NoSlice};
use skylark_core::session::{Incoming, Session};
use skylark_core::time::Now;
use skylark_core::wire::encode;
use skylark_core::wire::reply::Reply;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

/// Maximum number of frames combined into one write.
const MAX_WRITE_FRAMES: usize = 64;
/// Number of bytes reserved in the read buffer before each read.
const READ_BYTES: usize = 16 << 10;
/// Number of sends that complete before the writer runs. The broker can then store their successors while the rest complete.
const WAKE_GROUP: usize = 512;

/// Writes `frames` until their sender is dropped, then shuts the socket down. Calls `on_drain` when bytes that had to
/// wait are accepted. If `expects_more` returns `true`, a write waits for the frames of the tasks that are ready to run.
/// An empty frame makes it call `on_ready` before the next write, which can queue more frames. `on_written` can take the frames of each write.
pub async fn write_all(
    mut socket: impl AsyncWrite + Unpin,
    mut frames: mpsc::UnboundedReceiver<Vec<u8>>,
    on_drain: impl Fn(),
    expects_more: impl Fn() -> bool,
    on_ready: impl Fn(),
    on_written: impl Fn(Drain<'_, Vec<u8>>),
) {
    let mut batch = Vec::with_capacity(MAX_WRITE_FRAMES);
    while !batch.is_empty() || frames.recv_many(&mut batch, MAX_WRITE_FRAMES).await > 0 {
        if batch.len() < MAX_WRITE_FRAMES && expects_more() {
            // Tokio runs a woken task next, so without a yield each send of a ready task would get its own write.
            tokio::task::yield_now().await;
            batch.extend(std::iter::from_fn(|| frames.try_recv().ok()).take(MAX_WRITE_FRAMES - batch.len()));
        }
        if remove_empty(&mut batch) {
            on_ready();
            batch.extend(std::iter::from_fn(|| frames.try_recv().ok()).take(MAX_WRITE_FRAMES));
        }
        let is_ready_again = remove_empty(&mut batch);
        let written = write_frames(&mut socket, &batch, &on_drain).await;
        on_written(batch.drain(..));
        batch.extend(is_ready_again.then(Vec::new));
        if written.and(socket.flush().await).is_err() {
            // Discard the remaining frames. The reader task also sees the failure and reports the connection as closed.
            while frames.recv().await.is_some() {}
            return;
        }
    }
    let _ = socket.shutdown().await;
}

/// Removes the empty frames, and returns whether there were any.
fn remove_empty(frames: &mut Vec<Vec<u8>>) -> bool {
    frames.extract_if(.., |frame| frame.is_empty()).count() > 0
}

/// Writes all of `frames`, and calls `on_drain` each time the socket accepts bytes that had to wait. A write that
/// succeeds at once is not progress, because the kernel also accepts bytes for a dead peer.
async fn write_frames(
    socket: &mut (impl AsyncWrite + Unpin),
    frames: &[Vec<u8>],
    on_drain: impl Fn(),
) -> io::Result<()> {
    let mut slices: Vec<IoSlice<'_>> = frames.iter().map(|frame| IoSlice::new(frame)).collect();
    let mut slices = &mut slices[..];
    while !slices.is_empty() {
        let mut was_full = false;
        let write = poll_fn(|cx| {
            let poll = Pin::new(&mut *socket).poll_write_vectored(cx, slices);
            // Tokio also returns `Pending` to make a busy task yield.
            was_full |= poll.is_pending() && tokio::task::coop::has_budget_remaining();
            poll
        });
        match write.await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut slices, written),
        }
        if was_full {
            on_drain();
        }
    }
    Ok(())
}

/// Reads until the connection closes or a frame is malformed. After each read, calls `on_read` with the session that
/// holds the complete frames, if any, and with their bytes. `on_read` can add tasks to wake.
///
/// `decode` removes the transport's framing from the new bytes in place. It returns the length of what remains, or `None`
/// to stop reading.
pub async fn read_all(
    conn: ConnId,
    mut socket: impl AsyncRead + Unpin,
    mut decode: impl FnMut(&mut [u8]) -> Option<usize>,
    mut on_read: impl FnMut(&Session, &[u8], &mut Vec<Waker>),
) {
    let mut session = Session::new(conn);
    let mut buf = Vec::new();
    let mut wakers = Vec::new();
    loop {
        buf.reserve(READ_BYTES);
        let start = buf.len();
        let Ok(1..) = socket.read_buf(&mut buf).await else { return };
        let is_full = buf.len() == buf.capacity();
        let Some(len) = decode(&mut buf[start..]) else { return };
        buf.truncate(start + len);
        let Ok(used) = session.split(&mut buf) else { return };
        on_read(&session, &buf, &mut wakers);
        let mut waiting = WakeOnDrop(wakers.drain(..));
        waiting.0.by_ref().take(WAKE_GROUP).for_each(Waker::wake);
        while waiting.0.len() > 0 {
            run_ready_tasks().await;
            waiting.0.by_ref().take(WAKE_GROUP).for_each(Waker::wake);
        }
        drop(waiting);
        buf.drain(..used);
        if buf.is_empty() && buf.capacity() > 16 * READ_BYTES {
            buf = Vec::new();
        }
        if is_full && !session.is_empty() {
            // The tasks that these frames have woken run while their data is in the CPU's cache. More of them would also
            // overflow into Tokio's global queue, which is not fair.
            run_ready_tasks().await;
        }
    }
}

/// Wakes the remaining tasks if the reader is aborted.
struct WakeOnDrop<'a>(Drain<'a, Waker>);

impl Drop for WakeOnDrop<'_> {
    fn drop(&mut self) {
        self.0.by_ref().for_each(Waker::wake);
    }
}

/// Continues after the tasks that are ready now. Tokio's `yield_now` lets only a fixed number of them run.
async fn run_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Reports a read to `machine` and passes it the frames of `session`. Returns the encoded responses to the requests that
/// the session refused, which the caller must send.
pub fn deliver(machine: &mut impl Machine, now: Now, conn: ConnId, session: &Session, input: &[u8]) -> Vec<u8> {
    let mut refusals = Vec::new();
    machine.handle_transfer(now, conn);
    for at in 0..session.len() {
        match session.get(at, input) {
            Some(Incoming::Response(request_id, response)) => machine.handle_response(now, conn, request_id, &response),
            Some(Incoming::Request(call, request)) => {
                // A client never applies backpressure, so the result can be ignored.
                let _ = machine.handle_request(now, call, request);
            }
            Some(Incoming::Refused(call, refusal)) => {
                encode::reply::<NoSlice>(&call, &Reply::Refused(refusal), &mut refusals);
            }
            Some(Incoming::Replication(_)) | None => {}
        }
    }
    refusals
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::{Arc, Mutex};
    use std::task::Context;

    use super::*;

    /// A socket that records the length of each write.
    #[derive(Clone, Default)]
    struct Writes(Arc<Mutex<Vec<usize>>>);

    impl AsyncWrite for Writes {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            self.0.lock().expect("not poisoned").push(bytes.len());
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_write_vectored(
            self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            slices: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            self.poll_write(cx, &slices.iter().flat_map(|slice| slice.iter().copied()).collect::<Vec<u8>>())
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn frames_of_tasks_that_are_ready_together_share_a_write() {
        let writes = Writes::default();
        let (queue, frames) = mpsc::unbounded_channel();
        let writer = tokio::spawn(write_all(writes.clone(), frames, || (), || true, || (), |_| ()));
        tokio::spawn(async move {
            for queue in vec![queue; 20] {
                tokio::spawn(async move { queue.send(vec![0]) });
            }
        });
        writer.await.expect("the writer ends");
        // Tokio resumes a task that has yielded at a fixed interval, which can split the frames once.
        let writes = writes.0.lock().expect("not poisoned");
        assert!(writes.len() <= 2 && writes.iter().sum::<usize>() == 20, "{writes:?}");
    }

    #[tokio::test]
    async fn only_writes_that_had_to_wait_count_as_progress() {
        let (mut socket, mut peer) = tokio::io::duplex(4);
        let drains = Cell::new(0);
        let on_drain = || drains.set(drains.get() + 1);
        write_frames(&mut socket, &[b"1234".into()], on_drain).await.expect("the buffer has space");
        assert_eq!(drains.get(), 0);
        let mut received = [0; 12];
        let frames = [b"56789abc".into()];
        let (written, read) =
            tokio::join!(write_frames(&mut socket, &frames, on_drain), peer.read_exact(&mut received));
        assert!(written.is_ok() && read.is_ok());
        assert_eq!((&received, drains.get()), (b"123456789abc", 2));
    }
}
