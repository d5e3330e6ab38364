//! The client's connections: dials servers, and moves bytes between sockets and the state machine.
//!
//! Invariant: a connection's write queue is bounded by the state machine's in-flight limits.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use skylark_core::ids::{ConnAddrs, ConnId, LinkId};
use skylark_core::machine::{Machine, NoSlice};
use skylark_core::session::{Incoming, Session};
use skylark_core::wire::encode;
use skylark_core::wire::reply::Reply;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{broadcast, mpsc};

use crate::driver::Shared;
use crate::events::{ConnectionEvent, ConnectionEvents, MAX_EVENTS};
use crate::socket::{self, Socket};

/// Maximum number of frames combined into one write.
const MAX_WRITE_FRAMES: usize = 64;
/// Number of bytes reserved in the read buffer before each read.
const READ_BYTES: usize = 16 << 10;

/// The open connections, and the subscribers to their changes.
#[derive(Debug)]
pub(crate) struct Connections {
    /// The address and the write queue of each connection.
    open: BTreeMap<ConnId, (String, mpsc::UnboundedSender<Vec<u8>>)>,
    next: u64,
    /// `None` once the client is closed.
    events: Option<broadcast::Sender<ConnectionEvent>>,
}

impl Connections {
    pub(crate) fn new() -> Self {
        Self { open: BTreeMap::new(), next: 0, events: Some(broadcast::Sender::new(MAX_EVENTS)) }
    }

    pub(crate) fn subscribe(&self) -> ConnectionEvents {
        let initial = self.open.values().map(|(address, _)| ConnectionEvent::Connected { address: address.clone() });
        ConnectionEvents {
            initial: initial.collect(),
            receiver: self.events.as_ref().map(broadcast::Sender::subscribe),
        }
    }

    pub(crate) fn end_events(&mut self) {
        self.events = None;
    }

    pub(crate) fn send(&self, conn: ConnId, frame: Vec<u8>) {
        if let Some((_, queue)) = self.open.get(&conn).filter(|_| !frame.is_empty()) {
            // This fails only if the connection has just closed. The connection's reader task reports the close.
            let _ = queue.send(frame);
        }
    }

    pub(crate) fn remove(&mut self, conn: ConnId) {
        if let Some((address, _)) = self.open.remove(&conn) {
            self.emit(ConnectionEvent::Disconnected { address });
        }
    }

    fn insert(&mut self, address: String, queue: mpsc::UnboundedSender<Vec<u8>>) -> ConnId {
        self.next += 1;
        self.open.insert(ConnId(self.next), (address.clone(), queue));
        self.emit(ConnectionEvent::Connected { address });
        ConnId(self.next)
    }

    fn emit(&self, event: ConnectionEvent) {
        if let Some(events) = &self.events {
            // This fails only if there is no subscriber.
            let _ = events.send(event);
        }
    }
}

pub(crate) async fn dial(shared: Arc<Shared>, link: LinkId, address: String) {
    let dialed = match tokio::time::timeout(shared.connect_timeout, socket::dial(&address, shared.tls.as_ref())).await {
        Ok(Ok(connected)) => Ok(connected),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Err("connection refused".to_owned()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("timed out after {} ms", shared.connect_timeout.as_millis())),
    };
    match dialed {
        Ok((Socket::Plain(stream), addrs)) => {
            let (read, write) = stream.into_split();
            serve(shared, link, address, addrs, read, write).await;
        }
        Ok((Socket::Tls(stream), addrs)) => {
            let (read, write) = tokio::io::split(stream);
            serve(shared, link, address, addrs, read, write).await;
        }
        Err(reason) => shared.with(|state, now| {
            state.machine.handle_link_failed(now, link, &reason);
            state.conns.emit(ConnectionEvent::ConnectFailed { address, reason });
        }),
    }
}

async fn serve<R, W>(shared: Arc<Shared>, link: LinkId, address: String, addrs: ConnAddrs, read: R, write: W)
where
    R: AsyncRead + Unpin + Send + 'static,
    W: AsyncWrite + Unpin,
{
    let (queue, frames) = mpsc::unbounded_channel();
    let conn = shared.inspect(|state| state.conns.insert(address, queue));
    let reader = shared.runtime.spawn(read_all(shared.clone(), conn, read));
    shared.with(|state, now| state.machine.handle_linked(now, link, conn, addrs));
    write_all(write, frames, || shared.with(|state, now| state.machine.handle_transfer(now, conn))).await;
    // The connection is closed, so stop the reader task if it is still running.
    reader.abort();
}

async fn write_all(
    mut socket: impl AsyncWrite + Unpin,
    mut frames: mpsc::UnboundedReceiver<Vec<u8>>,
    on_drain: impl Fn(),
) {
    let mut batch = Vec::with_capacity(MAX_WRITE_FRAMES);
    let mut bytes = Vec::new();
    while frames.recv_many(&mut batch, MAX_WRITE_FRAMES).await > 0 {
        let written = if let [frame] = &batch[..] {
            write_bytes(&mut socket, frame, &on_drain).await
        } else {
            bytes.clear();
            for frame in &batch {
                bytes.extend_from_slice(frame);
            }
            write_bytes(&mut socket, &bytes, &on_drain).await
        };
        batch.clear();
        if written.and(socket.flush().await).is_err() {
            // Discard the remaining frames. The reader task also sees the failure and reports the connection as closed.
            while frames.recv().await.is_some() {}
            return;
        }
    }
    let _ = socket.shutdown().await;
}

/// Writes all of `bytes`, and calls `on_drain` each time the socket accepts bytes that had to wait. A write that
/// succeeds at once is not progress, because the kernel also accepts bytes for a dead peer.
async fn write_bytes(socket: &mut (impl AsyncWrite + Unpin), mut bytes: &[u8], on_drain: impl Fn()) -> io::Result<()> {
    while !bytes.is_empty() {
        let mut was_full = false;
        let write = poll_fn(|cx| {
            let poll = Pin::new(&mut *socket).poll_write(cx, bytes);
            // Tokio also returns `Pending` to make a busy task yield.
            was_full |= poll.is_pending() && tokio::task::coop::has_budget_remaining();
            poll
        });
        match write.await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => bytes = &bytes[written..],
        }
        if was_full {
            on_drain();
        }
    }
    Ok(())
}

async fn read_all(shared: Arc<Shared>, conn: ConnId, mut socket: impl AsyncRead + Unpin) {
    let mut session = Session::new(conn);
    let mut buf = Vec::new();
    loop {
        buf.reserve(READ_BYTES);
        match socket.read_buf(&mut buf).await {
            Ok(1..) => {}
            Ok(0) | Err(_) => break,
        }
        let Ok(used) = session.split(&mut buf) else { break };
        shared.with(|state, now| {
            state.machine.handle_transfer(now, conn);
            for at in 0..session.len() {
                match session.get(at, &buf) {
                    Some(Incoming::Response(request_id, response)) => {
                        state.machine.handle_response(now, conn, request_id, &response);
                    }
                    Some(Incoming::Request(call, request)) => {
                        // A client never applies backpressure, so the result can be ignored.
                        let _ = state.machine.handle_request(now, call, request);
                    }
                    Some(Incoming::Refused(call, refusal)) => {
                        let mut frame = Vec::new();
                        encode::reply::<NoSlice>(&call, &Reply::Refused(refusal), &mut frame);
                        state.conns.send(conn, frame);
                    }
                    Some(Incoming::Replication(_)) | None => {}
                }
            }
        });
        buf.drain(..used);
        if buf.is_empty() && buf.capacity() > 16 * READ_BYTES {
            buf = Vec::new();
        }
    }
    shared.with(|state, now| {
        state.conns.remove(conn);
        state.machine.handle_closed(now, conn);
    });
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn only_writes_that_had_to_wait_count_as_progress() {
        let (mut socket, mut peer) = tokio::io::duplex(4);
        let drains = Cell::new(0);
        let on_drain = || drains.set(drains.get() + 1);
        write_bytes(&mut socket, b"1234", on_drain).await.expect("the buffer has space");
        assert_eq!(drains.get(), 0);
        let mut received = [0; 12];
        let (written, read) =
            tokio::join!(write_bytes(&mut socket, b"56789abc", on_drain), peer.read_exact(&mut received));
        assert!(written.is_ok() && read.is_ok());
        assert_eq!((&received, drains.get()), (b"123456789abc", 2));
    }
}
