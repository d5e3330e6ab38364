//! The client's connections: dials servers, and moves bytes between sockets and the state machine.
//!
//! Invariant: a connection's write queue is bounded by the state machine's in-flight limits.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::task::Waker;
use std::vec::Drain;

use skylark_core::ids::{ConnAddrs, ConnId, LinkId};
use skylark_core::machine::Machine;
use skylark_core::session::Session;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{broadcast, mpsc};

use crate::driver::Shared;
use crate::events::{ConnectionEvent, ConnectionEvents, MAX_EVENTS};
use crate::socket::{self, Socket};
use crate::stream::{deliver, read_all, write_all};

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

    /// Makes a connection's writer task close the open combined request as soon as it can write.
    pub(crate) fn wake_writer(&self, conn: ConnId) {
        if let Some((_, queue)) = self.open.get(&conn) {
            let _ = queue.send(Vec::new());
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
    let reader = shared.runtime.spawn(self::read(shared.clone(), conn, read));
    shared.with(|state, now| state.machine.handle_linked(now, link, conn, addrs));
    let on_drain = || shared.with(|state, now| state.machine.handle_transfer(now, conn));
    // A lone send is written at once.
    let expects_more = || shared.inspect(|state| state.sends.in_flight() > 1);
    let on_ready = || shared.with(|state, now| state.machine.close_requests(now));
    let recycle = |written: Drain<'_, Vec<u8>>| {
        shared.inspect(|state| written.for_each(|frame| state.machine.recycle_frame(frame)));
    };
    write_all(write, frames, on_drain, expects_more, on_ready, recycle).await;
    // The connection is closed, so stop the reader task if it is still running.
    reader.abort();
}

async fn read(shared: Arc<Shared>, conn: ConnId, socket: impl AsyncRead + Unpin) {
    let on_read = |session: &Session, input: &[u8], sent: &mut Vec<Waker>| {
        shared.with_wakers(sent, |state, now| {
            let refusals = deliver(&mut state.machine, now, conn, session, input);
            state.conns.send(conn, refusals);
        });
    };
    read_all(conn, socket, |bytes| Some(bytes.len()), on_read).await;
    shared.with(|state, now| {
        state.conns.remove(conn);
        state.machine.handle_closed(now, conn);
    });
}
