//! The task that serves one gRPC connection.
//!
//! In each round the task reads frames, runs every call that is ready, drains the engine once, and runs the calls that
//! got their responses. Requests that arrive together therefore share a log write, and their responses share a socket
//! write.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::task::AtomicWaker;
use h2::{Ping, PingPong, Reason};
use skylark_core::ids::ConnId;
use skylark_grpc::{GrpcCode, GrpcError};
use skylark_store::StoreRequest;
use skylark_tools::net::CLOSE_TIMEOUT;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, timeout};
use tracing::debug;

use super::forward::Upstreams;
use super::keepalive::{MeteredSocket, Snapshot, Verdict, Watchdog};
use super::limits::{
    CLEANUP_TIMEOUT, CONNECTION_BYTES, CONNECTION_WINDOW, MAX_CALLS, MAX_HEADER_BYTES, MAX_RESETS, MAX_STREAMS,
    SEND_BUFFER_BYTES, STREAM_WINDOW, TICK,
};
use super::peer::GrpcPeer;
use super::stream::{Outgoing, Stream, Writer};
use super::{Grpc, call};
use crate::server::accept::Accepted;
use crate::server::budget::frame_timeout;

/// Maximum number of rounds before the task yields to other tasks.
const MAX_ROUNDS: usize = 16;

/// Serves a connection that starts with the HTTP/2 preface, until it closes.
pub(crate) async fn serve(accepted: Accepted, grpc: Grpc) {
    let Accepted { socket, source, reservation, bytes, lacks_tls, .. } = accepted;
    let addrs = source.addrs;
    let upstreams = Upstreams::new(source.clone(), grpc.forwarder().cloned());
    let Some(peer) = GrpcPeer::new(source, reservation, CONNECTION_BYTES + socket.heap_size(), upstreams) else {
        return debug!(peer = %addrs.peer, "gRPC connection rejected: the memory limit is reached");
    };
    let handshake = h2::server::Builder::new()
        .max_concurrent_streams(MAX_STREAMS)
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .max_header_list_size(MAX_HEADER_BYTES)
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .handshake(MeteredSocket::new(socket, bytes, Arc::clone(&peer)));
    let Ok(Ok(mut h2)) = timeout(frame_timeout(0), handshake).await else {
        return debug!(peer = %addrs.peer, "gRPC connection closed: the HTTP/2 handshake failed");
    };
    // The broker's shutdown waits until this receiver is dropped.
    let mut stopped = grpc.broker().map(|broker| broker.stopped.subscribe());
    let mut ticks = tokio::time::interval_at(Instant::now() + TICK, TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut http2 = Http2 { pings: h2.ping_pong(), h2, ticks, watchdog: Watchdog::default(), lacks_tls };
    let mut calls = Calls::new(grpc, peer);
    let reason = http2.run(&mut calls, &mut stopped).await;
    debug!(peer = %addrs.peer, %reason, "gRPC connection closed");
    // This resets all streams. Their handlers then return the messages that they can no longer deliver.
    drop(http2);
    calls.peer.begin_close();
    let _ = timeout(CLEANUP_TIMEOUT, poll_fn(|cx| calls.poll_finished(cx))).await;
}

/// The reason that a connection ends.
enum Close {
    /// HTTP/2 has ended, possibly with an error.
    Ended(Option<h2::Error>),
    /// The server closes the connection with a GOAWAY frame.
    GoAway(Reason, &'static str),
}

struct Http2 {
    h2: h2::server::Connection<MeteredSocket, Outgoing>,
    pings: Option<PingPong>,
    ticks: Interval,
    watchdog: Watchdog,
    lacks_tls: bool,
}

impl Http2 {
    /// Serves calls until the connection closes, and returns the reason.
    async fn run(&mut self, calls: &mut Calls, stopped: &mut Option<watch::Receiver<bool>>) -> String {
        let rounds = Arc::new(RoundWaker::default());
        let waker = Waker::from(Arc::clone(&rounds));
        let mut is_stopping = false;
        let close = loop {
            tokio::select! {
                biased;
                Some(()) = async { stopped.as_mut()?.wait_for(|stopped| *stopped).await.ok().map(drop) }, if !is_stopping => {
                    is_stopping = true;
                    self.h2.graceful_shutdown();
                    calls.peer.begin_close();
                }
                close = poll_fn(|cx| self.poll_rounds(calls, &rounds, &waker, cx)) => break close,
            }
        };
        match close {
            Close::Ended(error) => error.map_or_else(|| "closed".into(), |error| error.to_string()),
            Close::GoAway(code, reason) => {
                self.h2.abrupt_shutdown(code);
                calls.peer.traffic.read_in_round.store(0, Ordering::Relaxed);
                let _ = timeout(CLOSE_TIMEOUT, poll_fn(|cx| self.h2.poll_closed(cx))).await;
                reason.into()
            }
        }
    }

    /// Runs rounds until nothing is ready. `waker` must be that of `rounds`.
    fn poll_rounds(
        &mut self,
        calls: &mut Calls,
        rounds: &RoundWaker,
        waker: &Waker,
        task: &Context<'_>,
    ) -> Poll<Close> {
        rounds.task.register(task.waker());
        let cx = &mut Context::from_waker(waker);
        for _ in 0..MAX_ROUNDS {
            rounds.begin();
            if let Err(close) = self.accept_streams(calls, cx).and_then(|()| self.check_timeouts(calls, cx)) {
                return Poll::Ready(close);
            }
            // The flush is one round old, so it also covers the requests that were read in the meantime.
            let flush = calls.flush.take();
            calls.run_ready(cx);
            if let Some(flush) = flush {
                calls.run_flush(flush);
                calls.run_ready(cx);
            }
            if calls.flush.is_none() && rounds.try_sleep() {
                return Poll::Pending;
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    }

    /// Writes and reads frames, and starts a call for each new stream.
    fn accept_streams(&mut self, calls: &mut Calls, cx: &mut Context<'_>) -> Result<(), Close> {
        let peer = Arc::clone(&calls.peer);
        peer.traffic.read_in_round.store(0, Ordering::Relaxed);
        while peer.resets.load(Ordering::Relaxed) <= MAX_RESETS {
            let (request, response) = match self.h2.poll_accept(cx) {
                Poll::Ready(Some(Ok(stream))) => stream,
                Poll::Ready(end) => return Err(Close::Ended(end.and_then(Result::err))),
                Poll::Pending => return Ok(()),
            };
            peer.traffic.call_started.store(true, Ordering::Relaxed);
            let mut writer = Writer::new(&peer, response);
            if self.lacks_tls {
                let message = "this port requires TLS (tls.server.mode=enforcing); enable TLS in the client";
                writer.finish(Err(GrpcError::new(GrpcCode::Unauthenticated, message)));
            } else if calls.running.len() >= MAX_CALLS {
                writer.refuse_stream();
            } else if let Some(stream) = Stream::accept(&peer, request, writer) {
                let grpc = calls.grpc.clone();
                let peer = Arc::clone(&peer);
                calls.running.push(Box::pin(async move { call::serve(&grpc, &peer, stream).await }));
            }
        }
        Err(Close::GoAway(Reason::ENHANCE_YOUR_CALM, "too many streams were reset"))
    }

    fn check_timeouts(&mut self, calls: &Calls, cx: &mut Context<'_>) -> Result<(), Close> {
        let peer = &calls.peer;
        while self.ticks.poll_tick(cx).is_ready() {
            peer.resets.store(0, Ordering::Relaxed);
            peer.sessions.release(false);
            let state = Snapshot {
                is_unverified: peer.is_unverified(),
                has_calls: !calls.running.is_empty(),
                has_unsent_responses: peer.has_unsent_responses(),
            };
            match (self.watchdog.tick(&peer.traffic, state), &mut self.pings) {
                (Verdict::Close(reason), _) => return Err(Close::GoAway(Reason::NO_ERROR, reason)),
                (Verdict::Ping, Some(pings)) => {
                    // h2 sends a ping only after the previous pong has been taken.
                    let _ = pings.poll_pong(cx);
                    let _ = pings.send_ping(Ping::opaque());
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// The running calls of a connection. Dropping it detaches the connection from its sessions.
struct Calls {
    grpc: Grpc,
    peer: Arc<GrpcPeer>,
    running: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Identifies this task to the engine.
    id: ConnId,
    /// A log flush that the engine has handed to this task.
    flush: Option<StoreRequest>,
}

impl Calls {
    fn new(grpc: Grpc, peer: Arc<GrpcPeer>) -> Self {
        let id = grpc.broker().map_or(ConnId(0), |broker| broker.engine.new_conn());
        Self { grpc, peer, running: FuturesUnordered::new(), id, flush: None }
    }

    /// Runs the calls until each waits for something outside this task.
    fn run_ready(&mut self, cx: &mut Context<'_>) {
        loop {
            while let Poll::Ready(Some(())) = self.running.poll_next_unpin(cx) {}
            let Some(broker) = self.grpc.broker() else { return };
            if !self.peer.needs_drain.swap(false, Ordering::Relaxed) {
                return;
            }
            if let Some(flush) = broker.engine.drain_submitted(self.id) {
                self.flush.replace(flush).into_iter().for_each(|earlier| broker.engine.enqueue_flush(earlier));
            }
        }
    }

    fn run_flush(&mut self, flush: StoreRequest) {
        let Some(broker) = self.grpc.broker() else { return };
        if let Some(next) = broker.engine.flush(self.id, &mut Vec::new(), flush).flush {
            self.flush.replace(next).into_iter().for_each(|earlier| broker.engine.enqueue_flush(earlier));
        }
    }

    fn flush_in_background(&mut self) {
        if let (Some(flush), Some(broker)) = (self.flush.take(), self.grpc.broker()) {
            broker.engine.enqueue_flush(flush);
        }
    }

    /// Runs the remaining calls of a closed connection.
    fn poll_finished(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.run_ready(cx);
        self.flush_in_background();
        if self.running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        self.running.clear();
        self.peer.sessions.release(true);
        self.flush_in_background();
    }
}

/// Turns a wake-up during a round into another round. The calls and h2 wake each other all the time, and tokio would
/// reschedule the task and wake another worker thread for that.
#[derive(Default)]
struct RoundWaker {
    state: AtomicU8,
    task: AtomicWaker,
}

impl RoundWaker {
    const SLEEPING: u8 = 0;
    const RUNNING: u8 = 1;
    const WOKEN: u8 = 2;

    fn begin(&self) {
        self.state.swap(Self::RUNNING, Ordering::AcqRel);
    }

    /// Returns `false` if there was a wake-up since [`Self::begin`].
    fn try_sleep(&self) -> bool {
        self.state.compare_exchange(Self::RUNNING, Self::SLEEPING, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

impl Wake for RoundWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(Self::WOKEN, Ordering::AcqRel) == Self::SLEEPING {
            self.task.wake();
        }
    }
}
