//! The task that serves one remoting connection. It owns the socket, buffers, session and deadlines.
//!
//! The task splits each read into frames outside the engine lock, submits the whole batch to the state machine under
//! one lock acquisition, then encodes and writes the responses itself. A request whose response may be large ends the
//! batch early, so that large responses do not accumulate in memory. The task stops reading while a request is blocked
//! on storage, while responses are queued for a slow peer, or while too many requests are in flight. TCP flow control
//! then slows the peer down.
//!
//! Invariants:
//! - Memory grows with the bytes received, not with the announced frame length (SEC-8).
//! - Every buffer is charged to the connection's [`Reservation`] (SEC-7, SEC-10).

mod in_flight;
mod read_buffer;
pub(super) mod token;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use skylark_core::auth::Principal;
use skylark_core::ids::ConnId;
use skylark_core::session::{Incoming, Session};
use skylark_core::wire::encode;
use skylark_core::wire::reply::Reply;
use skylark_core::wire::request::Request;
use skylark_store::StoreRequest;
use skylark_tools::net::CLOSE_TIMEOUT;
use skylark_tools::net::ws::{self, CloseCode, WebSocket};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, Sleep};
use tracing::debug;

use crate::server::acl::ConnAcl;
use crate::server::budget::{AUTH_TIMEOUT, Reservation, frame_timeout};
use crate::server::engine::Engine;
use crate::server::forward::sends::{Forwarding, SendForwarder};
use crate::server::mailbox::{Mailbox, Outbound, Signals};
use crate::server::traits::{Admission, ServerMachine, take_log_slices};
use crate::server::write_buffer::{MAX_IO_SLICES, WriteBuffer};
use crate::tls::Socket;
use in_flight::InFlight;
use read_buffer::ReadBuffer;
use token::TokenState;

/// Size of an idle connection's read buffer, in bytes.
const MIN_BUFFER_BYTES: usize = 4 << 10;
/// Maximum number of bytes that a connection reads from its socket before it processes them.
const MAX_READ_BYTES: usize = 256 << 10;
/// Reading pauses while at least this many bytes are queued for the peer.
const MAX_UNSENT_BYTES: usize = 1 << 20;
/// Maximum number of extra socket reads before a pending log flush starts. After a batch of acks, a pipelining producer
/// often sends its next messages in several socket writes. The extra reads let one flush cover all those messages.
const MAX_PREFLUSH_READS: u8 = 4;
/// A pending log flush moves to the background once the connection has submitted this many more bytes, so that it overlaps
/// with the next writes. Below that, the handover costs more than the overlap saves.
const MAX_PREFLUSH_BYTES: usize = 1 << 20;
/// A connection is closed if no bytes are read or written for this long.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_mins(2);
/// A connection shrinks its buffers after being idle for this long.
const SHRINK_DELAY: Duration = Duration::from_secs(5);
const BUDGET_EXCEEDED: &str = "the server has reached its memory limit for connection buffers";

/// The reason a connection was closed, for logging.
type CloseReason = String;

enum Event {
    Mailbox(Signals),
    Read(usize),
    /// The responses to forwarded sends, or no bytes if a send that the forwarder blocked can continue.
    Forwarded(Vec<u8>),
    /// Frames that were already received are ready to be passed to the state machine.
    Frames,
    /// The WebSocket has closed. The connection has already passed all earlier frames to the state machine.
    WebSocketClosed(CloseCode),
    /// A pending log flush should run now. The socket has no more requests that could be batched into the same flush.
    Flush,
    Closed,
    Tick,
}

/// State of one connection.
pub(crate) struct Connection<M: ServerMachine> {
    engine: Arc<Engine<M>>,
    stream: Socket,
    conn: ConnId,
    mailbox: Arc<Mailbox<M::LogSlice>>,
    reservation: Reservation,
    session: Session,
    /// Authenticates and authorizes requests. `None` on dialed and replication connections.
    acl: Option<ConnAcl>,
    /// The client's authenticated identity, as this connection last reported it to the broker or NameServer.
    principal: Principal,
    token: TokenState,
    /// Set on a client's connection to a broker.
    forwarder: Option<Box<SendForwarder>>,
    websocket: Option<WebSocket>,
    /// Read buffer. The first `filled` bytes are valid.
    buffer: ReadBuffer,
    filled: usize,
    /// The complete frames at the front of `buffer`. They stay here until the state machine has accepted all of them.
    frames: Frames,
    outbound: Vec<Outbound<M::LogSlice>>,
    out: WriteBuffer<M::LogSlice>,
    in_flight: InFlight,
    closing: bool,
    /// Whether this connection has submitted requests but postponed their I/O, to batch it with that of other
    /// connections. If so, it must still call [`Engine::drain_batched`].
    drain_deferred: bool,
    /// The engine's iteration counter at the time this connection last submitted frames. If the counter has advanced
    /// far since then, the server is busy, and the engine processes the outputs of several connections in one batch.
    last_iteration: u64,
    /// A CommitLog flush that the engine has handed to this connection, to run on the connection's own task.
    flush: Option<StoreRequest>,
    /// Number of extra socket reads that this connection has made while postponing `flush`. Reading more requests first
    /// lets one log flush cover all of them.
    preflush_reads: u8,
    /// The size of the frames that this connection has submitted while postponing `flush`.
    preflush_bytes: usize,
    sleep: Pin<Box<Sleep>>,
    last_io_at: Instant,
    /// The time at which a partly received frame started to arrive. Tracked only until the connection has sent a valid
    /// frame.
    frame_started_at: Option<Instant>,
    /// The time at which the connection was accepted, while the server requires credentials and has permitted no request.
    unauthenticated_since: Option<Instant>,
}

/// A batch of `count` frames that occupies `bytes` bytes. `next` is the index of the next frame to submit.
#[derive(Default)]
struct Frames {
    bytes: usize,
    count: usize,
    next: usize,
    /// Whether the state machine returned `WouldBlock` for the next frame, which is resubmitted after a retry signal.
    blocked: bool,
}

impl<M: ServerMachine> Connection<M> {
    pub(crate) fn new(
        engine: Arc<Engine<M>>,
        stream: Socket,
        conn: ConnId,
        mailbox: Arc<Mailbox<M::LogSlice>>,
        reservation: Reservation,
    ) -> Self {
        let now = Instant::now();
        Self {
            engine,
            stream,
            conn,
            mailbox,
            reservation,
            session: Session::dialed(conn),
            acl: None,
            principal: Principal::Anonymous,
            token: TokenState::default(),
            forwarder: None,
            websocket: None,
            buffer: ReadBuffer::new(&[]),
            filled: 0,
            frames: Frames::default(),
            outbound: Vec::new(),
            out: WriteBuffer::default(),
            in_flight: InFlight::default(),
            closing: false,
            drain_deferred: false,
            last_iteration: 0,
            flush: None,
            preflush_reads: 0,
            preflush_bytes: 0,
            sleep: Box::pin(tokio::time::sleep_until(now + IDLE_TIMEOUT)),
            last_io_at: now,
            frame_started_at: None,
            unauthenticated_since: None,
        }
    }

    /// Configures a connection that a listener accepted. `bytes` is the input that was already read during protocol
    /// detection.
    pub(crate) fn accepted(mut self, bytes: Vec<u8>, websocket: Option<WebSocket>, acl: ConnAcl) -> Self {
        self.session = Session::new(self.conn);
        if acl.is_enabled() {
            self.unauthenticated_since = Some(self.last_io_at);
            self.sleep.as_mut().reset(self.last_io_at + AUTH_TIMEOUT);
        }
        self.acl = Some(acl);
        self.filled = bytes.len();
        self.buffer = ReadBuffer::new(&bytes);
        self.websocket = websocket;
        self
    }

    pub(crate) fn with_forwarder(mut self, forwarder: Option<SendForwarder>) -> Self {
        self.forwarder = forwarder.map(Box::new);
        self
    }

    /// Configures the connection to carry replication frames instead of requests. Pass `true` for `to_master` if this
    /// broker accepted the connection, as a master or Raft node. Pass `false` if this broker opened it.
    pub(crate) fn for_replication(mut self, to_master: bool) -> Self {
        self.session = Session::for_replication(self.conn, to_master);
        self
    }

    /// Serves the connection until it closes.
    pub(crate) async fn run(mut self) {
        let received = std::mem::take(&mut self.filled);
        let reason = if received > 0
            && let Err(reason) = self.on_read(received)
        {
            self.flush_before_close().await;
            reason
        } else {
            self.serve().await
        };
        debug!(conn = self.conn.0, %reason, "connection closed");
        self.engine.on_closed(self.conn);
        // A TLS peer treats a close without close_notify as a truncation attack. The timeout covers a peer that has
        // stopped reading.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.stream.shutdown()).await;
        if let Some(forwarder) = self.forwarder.take() {
            Box::pin(forwarder.finish()).await;
        }
    }

    async fn serve(&mut self) -> CloseReason {
        loop {
            let result = if self.drain_deferred {
                self.drain_batched().await
            } else if self.token.is_pending {
                // Boxed, so that the task of every connection does not grow by the size of this future.
                Box::pin(self.verify_tokens()).await
            } else {
                match std::future::poll_fn(|cx| self.poll_event(cx)).await {
                    Ok(_) if self.token.is_expired() => self.expire_token(),
                    Ok(Event::Mailbox(signals)) => self.encode_outbound(signals),
                    Ok(Event::Read(n)) => {
                        self.last_io_at = Instant::now();
                        self.on_read(n)
                    }
                    Ok(Event::Forwarded(responses)) if responses.is_empty() => {
                        self.encode_outbound(Signals { close: false, retry: true })
                    }
                    Ok(Event::Forwarded(responses)) => {
                        self.outbound.push(Outbound::Frame(responses));
                        self.encode_outbound(Signals { close: false, retry: false })
                    }
                    Ok(Event::Frames) => self.submit_frames(),
                    Ok(Event::WebSocketClosed(code)) => Err(self.send_close(code)),
                    Ok(Event::Flush) => self.run_flush(),
                    Ok(Event::Tick) => self.on_timer(),
                    Ok(Event::Closed) => return "closed".into(),
                    Err(error) => return error.to_string(),
                }
            };
            if let Err(reason) = result {
                self.flush_before_close().await;
                return reason;
            }
        }
    }

    /// Writes pending output, then polls for the next event: mailbox items, buffered frames, socket input, a pending
    /// flush or the timer.
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Event>> {
        loop {
            if !self.out.is_empty() {
                if let Poll::Ready(n) = self.poll_write(cx) {
                    let n = n?;
                    if n == 0 {
                        return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                    }
                    self.out.advance(n);
                    self.last_io_at = Instant::now();
                    continue;
                }
            } else if Pin::new(&mut self.stream).poll_flush(cx)?.is_ready() && self.closing {
                return Poll::Ready(Ok(Event::Closed));
            }
            // While the write buffer is full because the peer reads slowly, leave new items in the mailbox, whose size
            // is limited.
            if self.out.len() < MAX_UNSENT_BYTES
                && let Some(signals) = self.mailbox.take(&mut self.outbound, Some(cx.waker()))
            {
                return Poll::Ready(Ok(Event::Mailbox(signals)));
            }
            if let Some(forwarder) = &mut self.forwarder
                && let Poll::Ready(responses) = forwarder.poll_responses(cx, self.out.len() < MAX_UNSENT_BYTES)
            {
                return Poll::Ready(Ok(Event::Forwarded(responses)));
            }
            if self.frames.count > 0 && !self.frames.blocked && !self.closing && self.out.len() < MAX_UNSENT_BYTES {
                return Poll::Ready(Ok(Event::Frames));
            }
            if self.can_read() {
                if let Some(code) = self.websocket.as_ref().and_then(WebSocket::close_code) {
                    return Poll::Ready(Ok(Event::WebSocketClosed(code)));
                }
                if let Poll::Ready(read) = self.poll_read(cx) {
                    return Poll::Ready(read.map(|n| if n == 0 { Event::Closed } else { Event::Read(n) }));
                }
            }
            if self.flush.is_some() {
                let more = self.read_before_flush().unwrap_or(0);
                return Poll::Ready(Ok(if more > 0 { Event::Read(more) } else { Event::Flush }));
            }
            ready!(self.sleep.as_mut().poll(cx));
            return Poll::Ready(Ok(Event::Tick));
        }
    }

    /// Writes buffered output to the socket and returns the number of bytes written.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let stream = Pin::new(&mut self.stream);
        if let Some(bytes) = self.out.as_contiguous() {
            // `send` has less kernel overhead than `writev`.
            return stream.poll_write(cx, bytes);
        }
        let mut slices = [IoSlice::new(&[]); MAX_IO_SLICES];
        let count = self.out.slices(&mut slices);
        stream.poll_write_vectored(cx, &slices[..count])
    }

    fn can_read(&self) -> bool {
        !self.closing
            && self.frames.count == 0
            && self.out.len() < MAX_UNSENT_BYTES
            && !self.in_flight.is_full()
            && self.forwarder.as_deref().is_none_or(SendForwarder::has_space)
    }

    /// Reads until the socket is empty or [`MAX_READ_BYTES`] have been read, so messages that arrive together are
    /// stored and flushed together.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut read = 0;
        loop {
            let from = self.filled + read;
            if from == self.buffer.len() {
                // Grow the buffer in proportion to the bytes received. Ignore the length in the frame header, so that a
                // peer cannot force a large allocation just by declaring a large frame.
                let grown = (from + from.clamp(MIN_BUFFER_BYTES, MAX_READ_BYTES)).next_multiple_of(MIN_BUFFER_BYTES);
                if !self.reservation.resize(grown + self.output_bytes()) {
                    return Poll::Ready(Err(io::Error::other(BUDGET_EXCEEDED)));
                }
                self.buffer.resize(grown);
            }
            let end = self.buffer.len().min(from + MAX_READ_BYTES - read);
            let mut space = ReadBuf::new(&mut self.buffer[from..end]);
            let n = match Pin::new(&mut self.stream).poll_read(cx, &mut space) {
                Poll::Pending if read == 0 => return Poll::Pending,
                Poll::Ready(result) if read == 0 => result.map(|()| space.filled().len())?,
                // Return the bytes read so far. The next read reports the error again.
                Poll::Pending | Poll::Ready(Err(_)) => 0,
                Poll::Ready(Ok(())) => space.filled().len(),
            };
            read += n;
            // On a plaintext socket, a short read means that no more data is available. With TLS it does not, because a
            // read can stop at a record boundary.
            let is_empty = n == 0 || n < end - from && matches!(self.stream, Socket::Plain(_));
            if is_empty || read == MAX_READ_BYTES || self.reservation.is_unverified() {
                return Poll::Ready(Ok(read));
            }
        }
    }

    /// Reads from the socket without blocking, so that requests that have just arrived can share the pending log flush.
    ///
    /// The read bypasses tokio, which may not have noticed the new bytes yet and may later report one spurious
    /// readiness event.
    fn read_before_flush(&mut self) -> Option<usize> {
        self.preflush_reads += 1;
        let space = self.buffer.get_mut(self.filled..).filter(|space| !space.is_empty())?;
        let allowed = self.preflush_reads <= MAX_PREFLUSH_READS && !self.closing && self.frames.count == 0;
        let Socket::Plain(stream) = &self.stream else { return None };
        allowed.then(|| nix::unistd::read(stream, space).ok())?
    }

    /// Processes `n` new bytes that follow the first `filled` bytes of the buffer.
    fn on_read(&mut self, mut n: usize) -> Result<(), CloseReason> {
        if let Some(websocket) = &mut self.websocket {
            n = websocket.decode(&mut self.buffer[self.filled..self.filled + n]);
            if !self.reservation.is_unverified() {
                websocket.report_progress(self.last_io_at);
            }
            let control_frames = websocket.take_control_frames();
            self.out.push_encoded(|out| out.extend_from_slice(&control_frames));
            self.out.start_ws_message();
        }
        self.filled += n;
        if self.buffer.len() > MIN_BUFFER_BYTES && self.sleep.deadline() > self.last_io_at + SHRINK_DELAY {
            self.sleep.as_mut().reset(self.last_io_at + SHRINK_DELAY);
        }
        let bytes = self.session.split(&mut self.buffer[..self.filled]).map_err(|error| error.to_string())?;
        if let Some(acl) = &mut self.acl {
            acl.check(&mut self.session, &self.buffer[..bytes]);
        }
        self.frames = Frames { bytes, count: self.session.len(), next: 0, blocked: false };
        if self.frames.count > 0 {
            self.frame_started_at = None;
            let frames = &self.buffer[..bytes];
            self.token.is_pending = self.session.pending_token(frames).is_some() || self.session.must_hold(frames);
            if self.token.is_pending { Ok(()) } else { self.submit_frames() }
        } else {
            self.update_frame_timeout();
            Ok(())
        }
    }

    /// Submits buffered frames to the state machine under one lock acquisition, and encodes the responses for this
    /// connection.
    ///
    /// Splitting the batch in half would send the first responses sooner, but it reduces send throughput by 16 to 27%
    /// with 16 or 64 sends in flight.
    fn submit_frames(&mut self) -> Result<(), CloseReason> {
        let Self {
            engine,
            conn,
            session,
            buffer,
            frames,
            outbound,
            reservation,
            in_flight,
            principal,
            token,
            forwarder,
            last_iteration,
            unauthenticated_since,
            ..
        } = self;
        let mut direct = Vec::new();
        let effects = engine.with_machine_for(*conn, last_iteration, outbound, |machine, now| {
            let mut large_response = false;
            // A token belongs to its connection, so another broker could not authenticate its holder's sends.
            let mut forwarder = forwarder.as_mut().filter(|_| session.token().is_none());
            let is_follower = machine.can_forward_sends();
            while frames.next < frames.count && !large_response {
                let mut incoming = session.get(frames.next, &buffer[..frames.bytes]);
                token.screen(&mut incoming);
                match incoming {
                    Some(Incoming::Request(call, request)) => {
                        *unauthenticated_since = None;
                        if reservation.is_unverified() && session.is_verified() {
                            reservation.mark_established();
                        }
                        if let Some(signer) = session.signer(frames.next).filter(|signer| *signer != principal) {
                            machine.handle_authenticated(*conn, signer);
                            principal.clone_from(signer);
                        }
                        if let Some(forwarder) = &mut forwarder
                            && let Some(frame) = session.frame(frames.next, &buffer[..frames.bytes])
                        {
                            match forwarder.offer(call, &frame, &request, is_follower) {
                                Forwarding::Local => {}
                                Forwarding::Queued => {
                                    frames.next += 1;
                                    continue;
                                }
                                Forwarding::Blocked => {
                                    frames.blocked = true;
                                    break;
                                }
                            }
                        }
                        large_response = request.has_large_response();
                        let weight = InFlight::weight(&request);
                        if let (Request::Authenticate { .. }, Some(token)) = (&request, session.token()) {
                            direct.push(Outbound::Reply(call, token.response(now.wall)));
                        } else if let Admission::WouldBlock = machine.handle_request(now, call, request) {
                            frames.blocked = true;
                            return true;
                        }
                        in_flight.on_request(&call, weight);
                    }
                    Some(Incoming::Refused(call, refusal)) if !call.oneway => {
                        in_flight.on_request(&call, 1);
                        direct.push(Outbound::Reply(call, Reply::Refused(refusal)));
                    }
                    Some(Incoming::Response(request_id, response)) => {
                        machine.handle_response(now, *conn, request_id, &response);
                    }
                    Some(Incoming::Replication(frame)) => {
                        if let Admission::WouldBlock = machine.handle_replication(now, *conn, frame) {
                            frames.blocked = true;
                            return true;
                        }
                    }
                    Some(Incoming::Refused(..)) | None => {}
                }
                frames.next += 1;
            }
            false
        });
        self.flush = self.flush.take().or(effects.flush);
        self.preflush_bytes = if self.flush.is_some() { self.preflush_bytes + self.frames.bytes } else { 0 };
        let expects_more = self.preflush_bytes >= MAX_PREFLUSH_BYTES || self.in_flight.is_deep();
        if let Some(flush) = self.flush.take_if(|_| expects_more) {
            self.preflush_reads = 0;
            self.preflush_bytes = 0;
            self.engine.enqueue_flush(flush);
        }
        self.drain_deferred = effects.drain_deferred;
        self.outbound.append(&mut direct);
        if self.frames.next == self.frames.count {
            let rest = self.frames.bytes..self.filled;
            self.filled = rest.len();
            self.buffer.copy_within(rest, 0);
            self.frames = Frames::default();
            self.update_frame_timeout();
        }
        self.encode_outbound(Signals { close: effects.close, retry: false })
    }

    /// Yields to the runtime so that other connections can pass their requests to the state machine. The messages of
    /// all those requests then share one log write. Finally, encodes the responses for this connection.
    async fn drain_batched(&mut self) -> Result<(), CloseReason> {
        tokio::task::yield_now().await;
        self.drain_deferred = false;
        let effects = self.engine.drain_batched(self.conn, &mut self.outbound);
        self.flush = self.flush.take().or(effects.flush);
        self.encode_outbound(Signals { close: effects.close, retry: false })
    }

    /// Runs the pending log flush and encodes the responses that were waiting for it.
    fn run_flush(&mut self) -> Result<(), CloseReason> {
        self.preflush_reads = 0;
        self.preflush_bytes = 0;
        let Some(flush) = self.flush.take() else { return Ok(()) };
        let effects = self.engine.flush(self.conn, &mut self.outbound, flush);
        self.flush = effects.flush;
        self.encode_outbound(Signals { close: effects.close, retry: false })
    }

    /// Encodes the queued responses and frames into the write buffer. `signals` may also request closing the connection
    /// or retrying a blocked request.
    fn encode_outbound(&mut self, signals: Signals) -> Result<(), CloseReason> {
        let mut outbound = std::mem::take(&mut self.outbound);
        for item in &mut outbound {
            match item {
                Outbound::Frame(frame) => self.out.push_encoded(|out| out.extend_from_slice(frame)),
                Outbound::Reply(call, reply) => {
                    if !reply.is_partial() {
                        self.in_flight.on_response(call);
                        self.token.on_response(call);
                    }
                    self.out.push_encoded(|out| encode::reply(call, reply, out));
                    for slice in take_log_slices(reply) {
                        self.out.push_slice(slice);
                    }
                }
            }
        }
        if self.websocket.is_some() {
            self.out.end_ws_message(ws::MAX_MESSAGE_BYTES, ws::message_header);
        }
        if outbound.capacity() <= 1024 {
            outbound.clear();
            self.outbound = outbound;
        }
        self.closing |= signals.close;
        self.frames.blocked &= !signals.retry;
        self.update_reservation()
    }

    /// Updates this connection's share of the listener's memory budget to the current size of its buffers. Fails if the
    /// budget would be exceeded.
    fn update_reservation(&mut self) -> Result<(), CloseReason> {
        let granted = self.reservation.resize(self.buffer.len() + self.output_bytes());
        granted.then_some(()).ok_or_else(|| BUDGET_EXCEEDED.into())
    }

    /// Returns the size of all buffers except the read buffer.
    fn output_bytes(&self) -> usize {
        self.out.capacity() + self.stream.heap_size() + self.forwarder.as_deref().map_or(0, SendForwarder::heap_size)
    }

    /// Starts or clears the timeout for a partly received frame. The timeout applies only until the connection has sent
    /// a valid frame.
    fn update_frame_timeout(&mut self) {
        if !self.reservation.is_unverified() || self.filled == 0 {
            self.frame_started_at = None;
        } else if self.frame_started_at.is_none() {
            let now = Instant::now();
            self.frame_started_at = Some(now);
            self.sleep.as_mut().reset(self.unauthenticated_since.unwrap_or(now) + frame_timeout(0));
        }
    }

    /// Returns the time by which an unverified peer must authenticate, or complete a partly received frame.
    fn frame_deadline(&self) -> Option<Instant> {
        let announced =
            self.buffer[..self.filled].first_chunk::<4>().map_or(0, |len| u32::from_be_bytes(*len) as usize);
        let timeout = frame_timeout(announced);
        let since = self.unauthenticated_since.filter(|_| !self.session.is_verified());
        since
            .map(|since| since + timeout.max(AUTH_TIMEOUT))
            .into_iter()
            .chain(self.frame_started_at.map(|at| at + timeout))
            .min()
    }

    /// Checks the idle and frame deadlines, shrinks idle buffers, and rearms the timer.
    fn on_timer(&mut self) -> Result<(), CloseReason> {
        let now = Instant::now();
        let idle = self.last_io_at + IDLE_TIMEOUT;
        if now >= idle {
            let activity = if self.out.is_empty() { "traffic" } else { "write progress" };
            return Err(format!("no {activity} for {} s", IDLE_TIMEOUT.as_secs()));
        }
        let frame = self.frame_deadline();
        if frame.is_some_and(|frame| now >= frame) {
            return Err("timed out waiting for the first valid request".into());
        }
        self.shrink_buffers(now);
        let shrink_at =
            if self.buffer.len() > MIN_BUFFER_BYTES { self.last_io_at.max(now) + SHRINK_DELAY } else { idle };
        self.sleep.as_mut().reset(idle.min(shrink_at).min(frame.or(self.token.deadline).unwrap_or(idle)));
        Ok(())
    }

    /// Shrinks the buffers if the connection has been idle for [`SHRINK_DELAY`].
    fn shrink_buffers(&mut self, now: Instant) {
        if now < self.last_io_at + SHRINK_DELAY || self.frames.count > 0 {
            return;
        }
        if self.filled <= MIN_BUFFER_BYTES && self.buffer.len() > MIN_BUFFER_BYTES {
            self.buffer = ReadBuffer::new(&self.buffer[..self.filled]);
        }
        self.out.shrink();
        // Shrinking a reservation never fails.
        let _ = self.update_reservation();
    }

    fn send_close(&mut self, code: CloseCode) -> CloseReason {
        self.out.push_encoded(|out| out.extend_from_slice(&ws::close_frame(code)));
        format!("WebSocket closed: {code:?}")
    }

    /// Marks the connection as closing and writes the remaining output, waiting at most [`CLOSE_TIMEOUT`].
    async fn flush_before_close(&mut self) {
        self.closing = true;
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, async {
            while !self.out.is_empty() {
                match std::future::poll_fn(|cx| self.poll_write(cx)).await {
                    Ok(n) if n > 0 => self.out.advance(n),
                    _ => break,
                }
            }
        })
        .await;
    }
}

impl<M: ServerMachine> Drop for Connection<M> {
    fn drop(&mut self) {
        if let Some(flush) = self.flush.take() {
            self.engine.enqueue_flush(flush);
        }
        // An evicted connection does not reach the end of `run`.
        self.engine.on_closed(self.conn);
    }
}
