//! A single-threaded epoll loop with minimal overhead, so that the benchmark harness costs less than the server that it
//! measures.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;

use crate::poller::Poller;

/// Read buffer size in bytes.
const READ_BYTES: usize = 256 << 10;
const RESPONSE_TIMEOUT_MS: u16 = 30_000;
/// The listener's token in epoll events; a connection's token is its index.
const LISTENER: u64 = u64::MAX;

/// Returns the length of the first frame in the buffer, or `None` if the frame is incomplete.
pub(crate) type FrameLen = fn(&[u8]) -> Option<usize>;

/// The [`FrameLen`] of the remoting protocol, whose frames start with a length prefix.
pub(crate) fn remoting_frame_len(bytes: &[u8]) -> Option<usize> {
    let len = 4 + u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    (len <= bytes.len()).then_some(len)
}

struct Connection {
    stream: TcpStream,
    received: Vec<u8>,
    /// The range of `received` that has not been processed yet.
    unread: Range<usize>,
    out: Vec<u8>,
    sent: usize,
    /// Whether a write would block, in which case the socket is registered for `EPOLLOUT`.
    is_blocked: bool,
}

impl Connection {
    fn read(&mut self) -> io::Result<()> {
        if self.unread.is_empty() {
            self.unread = 0..0;
        } else if self.received.len() - self.unread.end < READ_BYTES / 2 {
            self.received.copy_within(self.unread.clone(), 0);
            self.unread = 0..self.unread.len();
            self.received.resize(self.unread.end.next_multiple_of(READ_BYTES) + READ_BYTES, 0);
        }
        match self.stream.read(&mut self.received[self.unread.end..]) {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            Ok(n) => {
                self.unread.end += n;
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn write(&mut self) -> io::Result<()> {
        while self.sent < self.out.len() {
            match self.stream.write(&self.out[self.sent..]) {
                Ok(n) => self.sent += n,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        self.out.clear();
        self.sent = 0;
        Ok(())
    }
}

/// A set of connections served by one thread.
pub(crate) struct Connections {
    poller: Poller,
    listener: Option<TcpListener>,
    all: Vec<Option<Connection>>,
    frame_len: FrameLen,
}

impl Connections {
    /// Creates an empty set that splits incoming frames with `frame_len`.
    pub(crate) fn new(frame_len: FrameLen) -> Self {
        Self { poller: Poller::new(256), listener: None, all: Vec::new(), frame_len }
    }

    /// Accepts connections from `listener`.
    pub(crate) fn listen(&mut self, listener: TcpListener) {
        listener.set_nonblocking(true).expect("set nonblocking");
        self.poller.add(&listener, LISTENER);
        self.listener = Some(listener);
    }

    /// Adds a connection and immediately sends the bytes in `first` on it.
    pub(crate) fn add(&mut self, stream: TcpStream, first: Vec<u8>) {
        stream.set_nodelay(true).expect("set TCP_NODELAY");
        stream.set_nonblocking(true).expect("set nonblocking");
        self.poller.add(&stream, self.all.len() as u64);
        let mut connection =
            Connection { stream, received: vec![0; READ_BYTES], unread: 0..0, out: first, sent: 0, is_blocked: false };
        connection.write().expect("write to the peer");
        self.all.push(Some(connection));
        self.update_interest(self.all.len() - 1);
    }

    /// Waits for network events and handles them. Calls `on_frame` with each complete frame and the connection's output
    /// buffer, to which the callback may append. Calls `on_batch_end` once per ready connection, before its output is
    /// sent. Returns the number of connections that closed.
    pub(crate) fn poll(
        &mut self,
        mut on_frame: impl FnMut(&[u8], &mut Vec<u8>),
        mut on_batch_end: impl FnMut(),
    ) -> usize {
        // A timeout is an error only for a client. A server, which has a listener, may wait indefinitely.
        let count = match self.poller.wait(RESPONSE_TIMEOUT_MS) {
            Ok(0) if self.listener.is_none() => panic!("no response within {RESPONSE_TIMEOUT_MS} ms"),
            count => count.unwrap_or(0),
        };
        let mut closed = 0;
        for index in 0..count {
            let token = self.poller.token(index);
            let at = token as usize;
            if token == LISTENER {
                if let Some(Ok((stream, _))) = self.listener.as_ref().map(TcpListener::accept) {
                    self.add(stream, Vec::new());
                }
                continue;
            }
            let Some(connection) = &mut self.all[at] else { continue };
            let is_alive = connection.read().is_ok();
            while let Some(len) = (self.frame_len)(&connection.received[connection.unread.clone()]) {
                let from = connection.unread.start;
                on_frame(&connection.received[from..from + len], &mut connection.out);
                connection.unread.start += len;
            }
            on_batch_end();
            if is_alive && connection.write().is_ok() {
                self.update_interest(at);
            } else {
                self.all[at] = None;
                closed += 1;
            }
        }
        closed
    }

    /// Registers for `EPOLLOUT` while the connection has unsent data, and unregisters afterward.
    fn update_interest(&mut self, at: usize) {
        let needs_update = |connection: &&mut Connection| connection.is_blocked == connection.out.is_empty();
        let Some(connection) = self.all[at].as_mut().filter(needs_update) else { return };
        connection.is_blocked = !connection.is_blocked;
        self.poller.set_write_interest(&connection.stream, at as u64, connection.is_blocked);
    }
}
