//! Serves one HTTP/1.1 connection with hyper, and takes the socket back for a WebSocket.
//!
//! Invariants:
//! - Every buffer is charged to the connection's reservation (SEC-7, SEC-10).
//! - Every wait for the client has a timeout.
//! - After an upgrade, none of hyper's state remains in memory.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt as _;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use skylark_http::params::MAX_HEADER_BYTES;
use skylark_tools::net::CLOSE_TIMEOUT;
use skylark_tools::net::ws::WebSocket;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::time::{Instant, Sleep, timeout};
use tracing::debug;

use super::peer::{Charge, Peer};
use super::site::Site;
use crate::server::accept::Accepted;
use crate::server::budget::frame_timeout;
use crate::server::conn::IDLE_TIMEOUT;
use crate::tls::Socket;

const MAX_HEADERS: usize = 64;
/// Initial size of hyper's read buffer, and of its buffer for response headers.
const INITIAL_BUFFER_BYTES: usize = 8 << 10;
/// Maximum lifetime of a connection that has not been permitted to use a topic.
const UNVERIFIED_LIFETIME: Duration = Duration::from_mins(1);

/// The parameters of an accepted WebSocket upgrade.
pub(crate) struct UpgradeTarget {
    /// The server that the client wants to reach through a relay.
    pub(crate) to: Option<String>,
    /// Whether the client presented the operator token.
    pub(crate) is_operator: bool,
}

/// Serves requests until the connection closes. Returns the connection if it has switched to WebSocket.
pub(crate) async fn serve(accepted: Accepted, site: Arc<Site>) -> Option<Accepted> {
    let Accepted { socket, source, reservation, bytes, lacks_tls, .. } = accepted;
    let peer = Peer::new(source, reservation, Instant::now() + UNVERIFIED_LIFETIME);
    if peer.source().proxy_idle_timeout().is_some() {
        // A proxy pools its connections, and may reuse one at any time.
        peer.state().deadline = None;
    }
    let buffers = peer.charge(socket.heap_size() + 2 * INITIAL_BUFFER_BYTES)?;
    let socket = Arc::new(Mutex::new(socket));
    let transport = Transport {
        socket: Arc::clone(&socket),
        peer: Arc::clone(&peer),
        unread: bytes,
        received: 0,
        growth: None,
        stalled: None,
    };
    let result = run(transport, site, lacks_tls).await;
    drop(buffers);
    let mut source = peer.source();
    let state = peer.detach();
    let mut socket = Arc::into_inner(socket)?.into_inner().unwrap_or_else(PoisonError::into_inner);
    let mut reservation = state.reservation?;
    // Shrinking a reservation never fails.
    let _ = reservation.resize(socket.heap_size());
    let has_input = match (result, state.upgrade) {
        (Ok(bytes), Some(UpgradeTarget { to, is_operator })) => {
            source.is_operator = is_operator;
            return Some(Accepted {
                socket,
                source,
                reservation,
                bytes,
                lacks_tls,
                websocket: Some(WebSocket::default()),
                to,
            });
        }
        (Ok(bytes), None) => state.has_upload || !bytes.is_empty(),
        (Err(error), _) => {
            debug!(peer = %source.addrs.peer, %error, "HTTP connection closed");
            error.kind() == io::ErrorKind::InvalidData
        }
    };
    let _ = timeout(CLOSE_TIMEOUT, socket.shutdown()).await;
    drop((state.stream, state.session, state.upstream));
    if has_input {
        let _ = timeout(frame_timeout(0), discard_input(&mut socket)).await;
    }
    None
}

/// Runs hyper until the last response is written. Returns the input that hyper has not consumed.
async fn run(transport: Transport, site: Arc<Site>, lacks_tls: bool) -> io::Result<Vec<u8>> {
    let peer = Arc::clone(&transport.peer);
    let socket = Arc::clone(&transport.socket);
    let client = Arc::clone(&peer);
    let service = service_fn(move |request| {
        let response = Arc::clone(&site).respond(Arc::clone(&client), request, lacks_tls);
        response.map(Ok::<_, Infallible>).boxed()
    });
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(peer.source().proxy_idle_timeout().unwrap_or(frame_timeout(0)))
        .max_headers(MAX_HEADERS)
        .max_header_size(MAX_HEADER_BYTES)
        .max_buf_size(MAX_HEADER_BYTES)
        .half_close(true)
        .title_case_headers(true)
        // Queue bodies instead of copying them, so that each one keeps its `Charge` until it is written.
        .writev(true)
        .serve_connection(TokioIo::new(transport), service);
    let mut expiry = pin!(tokio::time::sleep(UNVERIFIED_LIFETIME));
    poll_fn(|cx| {
        if let Poll::Ready(result) = connection.poll_without_shutdown(cx) {
            let kind =
                |error: &hyper::Error| if error.is_parse() { io::ErrorKind::InvalidData } else { io::ErrorKind::Other };
            return Poll::Ready(result.map_err(|error| io::Error::new(kind(&error), error)));
        }
        let (deadline, is_streaming) = {
            let state = peer.state();
            (state.deadline, state.stream.is_some() || state.is_polling)
        };
        // hyper does not read during a response, so it would notice a departed reader only at a later write. The client
        // of a stream or a long poll has nothing more to send, so any input ends it.
        if is_streaming && Pin::new(&mut *lock(&socket)).poll_read(cx, &mut ReadBuf::new(&mut [0])).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let Some(deadline) = deadline else { return Poll::Pending };
        if expiry.deadline() != deadline {
            expiry.as_mut().reset(deadline);
        }
        expiry.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    })
    .await?;
    let parts = connection.into_parts();
    Ok([&parts.read_buf[..], &parts.io.inner().unread].concat())
}

/// Reads until the client closes or pauses. Closing a socket with unread input would reset the connection, and a client
/// that is still uploading would never see the response.
async fn discard_input(socket: &mut Socket) {
    let mut buffer = vec![0; INITIAL_BUFFER_BYTES];
    while let Ok(Ok(1..)) = timeout(CLOSE_TIMEOUT, socket.read(&mut buffer)).await {}
}

fn lock(socket: &Mutex<Socket>) -> MutexGuard<'_, Socket> {
    socket.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The socket as hyper sees it.
struct Transport {
    socket: Arc<Mutex<Socket>>,
    peer: Arc<Peer>,
    /// Input that precedes the socket's.
    unread: Vec<u8>,
    /// Total number of bytes read.
    received: usize,
    /// The charge for the growth of hyper's read buffer, once the client has sent enough to cause it.
    growth: Option<Charge>,
    /// Expires when a write has made no progress for [`IDLE_TIMEOUT`].
    stalled: Option<Pin<Box<Sleep>>>,
}

impl Transport {
    fn poll_output<T>(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut Socket>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let result = write(Pin::new(&mut *lock(&self.socket)), cx);
        if result.is_ready() {
            self.stalled = None;
            return result;
        }
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(tokio::time::sleep(IDLE_TIMEOUT)));
        stalled.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for Transport {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if self.unread.is_empty() {
            ready!(Pin::new(&mut *lock(&self.socket)).poll_read(cx, buf))?;
        } else {
            let len = self.unread.len().min(buf.remaining());
            buf.put_slice(&self.unread[..len]);
            self.unread = self.unread[len..].to_vec();
        }
        self.received = self.received.saturating_add(buf.filled().len() - before);
        if self.received >= INITIAL_BUFFER_BYTES && self.growth.is_none() {
            self.growth = Some(self.peer.charge(MAX_HEADER_BYTES).ok_or(io::ErrorKind::OutOfMemory)?);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Transport {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // hyper responds to HTTP/1.0 with that version. RFC 9110 recommends the server's highest version instead, and
        // deployed health checks match `HTTP/1.1 200`.
        if let Some(rest) = bufs.first().and_then(|first| first.strip_prefix(b"HTTP/1.0 "))
            && self.peer.state().is_http_10
        {
            let patched = [IoSlice::new(b"HTTP/1.1 "), IoSlice::new(rest)];
            let written = ready!(self.poll_output(cx, |socket, cx| socket.poll_write_vectored(cx, &patched)));
            self.peer.state().is_http_10 = false;
            return Poll::Ready(written);
        }
        self.poll_output(cx, |socket, cx| socket.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(cx, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(cx, AsyncWrite::poll_shutdown)
    }
}
