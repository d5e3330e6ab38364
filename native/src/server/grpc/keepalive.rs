//! Observes a connection's traffic, and detects peers that are silent, stalled, idle or unauthenticated.
//!
//! A ping waits behind the data that was written before it. Any received byte therefore counts as an answer, and so does
//! a blocked write that continues. The timeout also grows with the bytes that may still be in transit.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::limits::{MAX_IN_TRANSIT_BYTES, MAX_READ_BYTES, PING_AFTER, READER_TIMEOUT, SILENCE_GRACE, TICK};
use super::peer::GrpcPeer;
use crate::server::budget::frame_timeout;
use crate::server::conn::IDLE_TIMEOUT;
use crate::tls::Socket;

/// Traffic counters, which need no clock. [`Watchdog::tick`] reads and clears the flags.
#[derive(Default)]
pub(super) struct Traffic {
    /// Whether the peer sent bytes, or accepted bytes that had to wait for it.
    is_alive: AtomicBool,
    /// Whether bytes of a response body were written.
    pub(super) response_advanced: AtomicBool,
    /// Whether a call started.
    pub(super) call_started: AtomicBool,
    /// The number of bytes written since the last read.
    in_transit: AtomicUsize,
    /// The number of bytes read since the handlers last ran.
    pub(super) read_in_round: AtomicUsize,
}

/// A socket that reports its traffic, and first returns the bytes that protocol detection read.
pub(super) struct MeteredSocket {
    socket: Socket,
    detected: Bytes,
    peer: Arc<GrpcPeer>,
    is_write_blocked: bool,
}

impl MeteredSocket {
    pub(super) fn new(socket: Socket, detected: Vec<u8>, peer: Arc<GrpcPeer>) -> Self {
        Self { socket, detected: detected.into(), peer, is_write_blocked: false }
    }

    fn on_write(&mut self, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        let was_blocked = std::mem::replace(&mut self.is_write_blocked, result.is_pending());
        if let Poll::Ready(Ok(written)) = result {
            self.peer.traffic.in_transit.fetch_add(written, Relaxed);
            // A write that succeeds at once proves nothing, because the kernel also accepts bytes for a dead peer.
            self.peer.traffic.is_alive.fetch_or(was_blocked, Relaxed);
        }
        result
    }
}

impl AsyncRead for MeteredSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { socket, detected, peer, .. } = self.get_mut();
        let traffic = &peer.traffic;
        let before = buf.filled().len();
        if !detected.is_empty() {
            buf.put_slice(&detected.split_to(detected.len().min(buf.remaining())));
        } else if traffic.read_in_round.load(Relaxed) >= MAX_READ_BYTES {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        } else {
            ready!(Pin::new(socket).poll_read(cx, buf))?;
        }
        traffic.read_in_round.fetch_add(buf.filled().len() - before, Relaxed);
        traffic.is_alive.store(true, Relaxed);
        traffic.in_transit.store(0, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.socket).poll_write(cx, buf);
        self.on_write(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.socket).poll_write_vectored(cx, bufs);
        self.on_write(result)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// The action that a connection must take after a tick.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Continue,
    Ping,
    Close(&'static str),
}

/// The state of a connection at a tick.
#[derive(Clone, Copy, Default)]
pub(super) struct Snapshot {
    pub(super) is_unverified: bool,
    pub(super) has_calls: bool,
    pub(super) has_unsent_responses: bool,
}

/// Measures for how long each condition has lasted. It counts ticks, so a pause of the server itself expires nothing.
#[derive(Default)]
pub(super) struct Watchdog {
    unverified: Duration,
    silent: Duration,
    stalled: Duration,
    idle: Duration,
}

impl Watchdog {
    pub(super) fn tick(&mut self, traffic: &Traffic, state: Snapshot) -> Verdict {
        let extend = |time: &mut Duration, holds: bool| *time = if holds { *time + TICK } else { Duration::ZERO };
        extend(&mut self.unverified, state.is_unverified);
        extend(&mut self.silent, !traffic.is_alive.swap(false, Relaxed));
        extend(&mut self.stalled, !traffic.response_advanced.swap(false, Relaxed) && state.has_unsent_responses);
        extend(&mut self.idle, !traffic.call_started.swap(false, Relaxed) && !state.has_calls);
        let in_transit = traffic.in_transit.load(Relaxed).min(MAX_IN_TRANSIT_BYTES);
        if self.unverified >= frame_timeout(0) {
            Verdict::Close("no call was authenticated in time")
        } else if self.silent >= SILENCE_GRACE + frame_timeout(in_transit) {
            Verdict::Close("the peer did not answer a ping")
        } else if self.stalled >= READER_TIMEOUT {
            Verdict::Close("the peer does not read its responses")
        } else if self.idle >= IDLE_TIMEOUT && !state.has_unsent_responses {
            Verdict::Close("idle")
        } else if self.silent >= PING_AFTER {
            Verdict::Ping
        } else {
            Verdict::Continue
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: Snapshot = Snapshot { is_unverified: false, has_calls: true, has_unsent_responses: false };

    /// Returns the seconds until the first ping and until the close, within 10 minutes. `activity` runs before each tick.
    fn run(state: Snapshot, activity: impl Fn(&Traffic)) -> (Option<u64>, Option<u64>) {
        let mut watchdog = Watchdog::default();
        let traffic = Traffic::default();
        let mut ping = None;
        for seconds in (1..=120).map(|tick| tick * TICK.as_secs()) {
            activity(&traffic);
            match watchdog.tick(&traffic, state) {
                Verdict::Continue => {}
                Verdict::Ping => ping = ping.or(Some(seconds)),
                Verdict::Close(_) => return (ping, Some(seconds)),
            }
        }
        (ping, None)
    }

    fn alive(traffic: &Traffic) {
        traffic.is_alive.store(true, Relaxed);
    }

    #[test]
    fn silent_peer_is_pinged_and_then_disconnected() {
        assert_eq!(run(BUSY, |_| ()), (Some(10), Some(25)));
        assert_eq!(run(BUSY, alive), (None, None));
    }

    #[test]
    fn slow_transfer_is_not_mistaken_for_silence() {
        assert_eq!(run(BUSY, |traffic| traffic.in_transit.store(4 << 20, Relaxed)), (Some(10), Some(90)));
        let draining = |traffic: &Traffic| {
            alive(traffic);
            traffic.response_advanced.store(true, Relaxed);
        };
        assert_eq!(run(Snapshot { has_unsent_responses: true, ..BUSY }, draining), (None, None));
    }

    #[test]
    fn answering_pings_does_not_keep_a_useless_connection_open() {
        assert_eq!(run(Snapshot { is_unverified: true, ..BUSY }, alive).1, Some(10));
        assert_eq!(run(Snapshot { has_unsent_responses: true, ..BUSY }, alive).1, Some(60));
        assert_eq!(run(Snapshot::default(), alive).1, Some(120));
    }
}
