//! One side of a forwarded remoting connection, and the tunnel that joins two sides.
//!
//! A browser cannot read the response to a failed upgrade, so a tunnel reports its outcome after the upgrade: with an
//! empty message when it has reached the server, and otherwise with a close reason. A close reason is truncated to 123
//! bytes, so the remedy precedes any text of unlimited length.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use skylark_tools::net::CLOSE_TIMEOUT;
use skylark_tools::net::ws::{self, CloseCode, WebSocket};
use tokio::io::{AsyncRead as _, AsyncWrite as _, AsyncWriteExt as _, ReadBuf};
use tokio::time::{Instant, Sleep, timeout};

use super::relay_error::RelayError;
use crate::server::budget::Reservation;
use crate::server::conn::IDLE_TIMEOUT;
use crate::tls::Socket;

/// Reading pauses while this many bytes wait to be written.
pub(super) const MAX_UNSENT_BYTES: usize = 256 << 10;

/// A socket with buffers, which hold no memory while it is idle.
pub(super) struct Pipe {
    socket: Socket,
    websocket: Option<WebSocket>,
    /// The received bytes, without WebSocket framing.
    pub(super) input: Vec<u8>,
    output: BytesMut,
    active_at: Instant,
    idle: Pin<Box<Sleep>>,
}

impl Pipe {
    /// `received` is the input that was already read.
    pub(super) fn new(socket: Socket, websocket: Option<WebSocket>, mut received: Vec<u8>) -> Self {
        let idle = Box::pin(tokio::time::sleep(IDLE_TIMEOUT));
        let mut pipe =
            Self { socket, websocket, input: Vec::new(), output: BytesMut::new(), active_at: Instant::now(), idle };
        pipe.on_read(&mut received);
        pipe
    }

    pub(super) fn unsent(&self) -> usize {
        self.output.len()
    }

    pub(super) fn heap_size(&self) -> usize {
        self.input.len() + self.output.len() + self.socket.heap_size()
    }

    /// Tells a WebSocket client that its connection is ready.
    pub(super) fn confirm(&mut self) {
        self.output.extend(self.websocket.iter().flat_map(|_| ws::message_header(0)));
    }

    pub(super) fn send(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(ws::MAX_MESSAGE_BYTES) {
            if self.websocket.is_some() {
                self.output.extend_from_slice(&ws::message_header(chunk.len()));
            }
            self.output.extend_from_slice(chunk);
        }
    }

    /// Like [`Self::send`], but avoids a copy if it can.
    fn send_owned(&mut self, bytes: Vec<u8>) {
        if self.websocket.is_none() && self.output.is_empty() {
            self.output = Bytes::from(bytes).into();
        } else {
            self.send(&bytes);
        }
    }

    /// Writes as much as the socket accepts. Also fails if the socket has been idle for too long.
    pub(super) fn write(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while !self.output.is_empty()
            && let Poll::Ready(written @ 1..) = Pin::new(&mut self.socket).poll_write(cx, &self.output)?
        {
            self.output.advance(written);
            self.active_at = Instant::now();
        }
        if self.output.is_empty() {
            self.output = BytesMut::new();
            let _ = Pin::new(&mut self.socket).poll_flush(cx)?;
        }
        while self.idle.as_mut().poll(cx).is_ready() {
            if self.active_at.elapsed() >= IDLE_TIMEOUT {
                return Err(io::ErrorKind::TimedOut.into());
            }
            self.idle.as_mut().reset(self.active_at + IDLE_TIMEOUT);
        }
        Ok(())
    }

    /// Reads once. The end of the input is an error.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        #[expect(clippy::large_stack_arrays, reason = "a buffer on the heap would be held by every idle connection")]
        let mut space = [MaybeUninit::uninit(); ws::MAX_MESSAGE_BYTES];
        let mut buffer = ReadBuf::uninit(&mut space);
        if self.close_code().is_none() {
            ready!(Pin::new(&mut self.socket).poll_read(cx, &mut buffer))?;
        }
        if buffer.filled().is_empty() {
            return Poll::Ready(Err(io::Error::other("the connection closed")));
        }
        self.on_read(buffer.filled_mut());
        Poll::Ready(Ok(()))
    }

    fn on_read(&mut self, bytes: &mut [u8]) {
        self.active_at = Instant::now();
        let mut len = bytes.len();
        if let Some(websocket) = &mut self.websocket {
            len = websocket.decode(bytes);
            websocket.report_progress(self.active_at);
            self.output.extend_from_slice(&websocket.take_control_frames());
        }
        self.input.extend_from_slice(&bytes[..len]);
    }

    fn close_code(&self) -> Option<CloseCode> {
        self.websocket.as_ref()?.close_code()
    }

    /// Writes the remaining output and shuts the socket down. A WebSocket client also gets `error`.
    pub(super) async fn close(&mut self, error: Option<&RelayError>) {
        if self.websocket.is_some() {
            self.output.extend(match (self.close_code(), error) {
                (None, Some(error)) => ws::error_close_frame(error.fault as u16, &error.message),
                (code, _) => ws::close_frame(code.unwrap_or(CloseCode::Normal)),
            });
        }
        let close = async { self.socket.write_all_buf(&mut self.output).await.and(self.socket.shutdown().await) };
        let _ = timeout(CLOSE_TIMEOUT, close).await;
    }

    /// Closes a connection to a server, and returns its last responses. Closing the socket while they are unread would
    /// reset the connection, and the server could lose the last requests.
    pub(super) async fn finish(mut self) -> Vec<u8> {
        self.close(None).await;
        let read =
            async { while self.input.len() < MAX_UNSENT_BYTES && poll_fn(|cx| self.poll_read(cx)).await.is_ok() {} };
        let _ = timeout(CLOSE_TIMEOUT, read).await;
        self.input
    }
}

/// Copies bytes between `client` and `server` until either closes. If the server has never responded by then, the client
/// gets `silence_hint`.
pub(super) async fn tunnel(
    mut client: Pipe,
    server: Socket,
    mut reservation: Reservation,
    silence_hint: Option<RelayError>,
) {
    let mut server = Pipe::new(server, None, Vec::new());
    let mut is_remoting = false;
    let copy = |cx: &mut Context<'_>| -> Poll<io::Result<()>> {
        loop {
            // The server may trust this host as a proxy, so the client must not send it a PROXY or HTTP header.
            is_remoting |= client.input.first() == Some(&0);
            if !is_remoting && !client.input.is_empty() {
                return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
            }
            // A response implies that the client sent a valid frame.
            if !server.input.is_empty() {
                reservation.mark_established();
            }
            server.send_owned(std::mem::take(&mut client.input));
            client.send_owned(std::mem::take(&mut server.input));
            client.write(cx).and(server.write(cx))?;
            if !reservation.resize(client.heap_size() + server.heap_size()) {
                return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
            }
            let has_response = client.unsent() == 0 && server.poll_read(cx)?.is_ready();
            let can_read = server.unsent() == 0 && client.unsent() < MAX_UNSENT_BYTES;
            if !(can_read && client.poll_read(cx)?.is_ready() || has_response) {
                return Poll::Pending;
            }
        }
    };
    if let Err(error) = poll_fn(copy).await {
        tracing::debug!(%error, "tunnel closed");
    }
    client.send(&server.finish().await);
    client.close(silence_hint.as_ref().filter(|_| reservation.is_unverified())).await;
}
