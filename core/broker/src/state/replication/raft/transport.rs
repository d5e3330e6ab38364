//! Flow control and fragmentation for the connection to one Raft peer.
//!
//! A node sends two kinds of frames. Control frames (heartbeats, votes and responses) are small and are sent at once.
//! Data frames carry log bytes. They are sent in order, split into fragments, and only while the peer has confirmed
//! enough of the earlier data. The sender asks for that confirmation with a `Ping`, and the peer responds with a `Pong`.
//!
//! Invariants:
//! - At most [`WINDOW_FRAGMENTS`] fragments' worth of data is unconfirmed, whatever the size of the messages.
//! - A control frame never waits for data that has not been handed to the connection yet.

use alloc::collections::VecDeque;

use crate::state::raft_frame::RaftPayload;
use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::wire::ha::{MAX_RAFT_BYTES, RAFT_HEADER_BYTES};

/// Maximum amount of unconfirmed data, as a multiple of the fragment size. With the default size, this is 4 MiB.
const WINDOW_FRAGMENTS: u64 = 32;

/// The sending side of a connection to a peer.
#[derive(Debug, Default)]
pub struct Sender {
    /// Control frames that have not been handed to the connection yet.
    pub control: VecDeque<Vec<u8>>,
    /// A data frame that is being sent in fragments, and the number of its bytes that were already sent.
    partial: Option<(Vec<u8>, usize)>,
    /// Total number of data bytes sent, over all connections to the peer.
    sent: u64,
    /// The value of `sent` in the latest `Ping`.
    pinged: u64,
    /// The highest value of `sent` that the peer has confirmed.
    confirmed: u64,
}

impl Sender {
    /// Returns whether more data may be sent before the peer confirms earlier data.
    pub fn has_window(&self, fragment_bytes: usize) -> bool {
        self.sent - self.confirmed < WINDOW_FRAGMENTS * fragment_bytes as u64
    }

    /// Returns whether data is known to be in transit: a frame is partly sent, or a `Ping` after data is unconfirmed.
    pub fn is_busy(&self) -> bool {
        self.partial.is_some() || self.confirmed < self.pinged
    }

    /// Starts sending a data frame. Returns the frame if it fits in one fragment. Otherwise keeps the frame for
    /// [`Sender::next_fragment`].
    pub fn start(&mut self, frame: Vec<u8>, fragment_bytes: usize) -> Option<Vec<u8>> {
        if frame.len() > fragment_bytes {
            self.partial = Some((frame, RAFT_HEADER_BYTES));
            return None;
        }
        self.sent += frame.len() as u64;
        Some(frame)
    }

    /// Returns the next fragment of a large frame, encoded with `encode`, or `None` if no large frame is being sent.
    pub fn next_fragment(
        &mut self,
        fragment_bytes: usize,
        encode: impl FnOnce(RaftPayload<'_>) -> Vec<u8>,
    ) -> Option<Vec<u8>> {
        let (frame, start) = self.partial.take()?;
        let end = frame.len().min(start + fragment_bytes);
        let offset = (start - RAFT_HEADER_BYTES) as u64;
        let is_last = end == frame.len();
        let fragment = encode(RaftPayload::Fragment { offset, is_last, bytes: &frame[start..end] });
        self.sent += fragment.len() as u64;
        self.partial = (!is_last).then_some((frame, end));
        Some(fragment)
    }

    /// Returns whether enough data was sent since the last `Ping` to ask for a confirmation.
    pub fn needs_ping(&self, fragment_bytes: usize) -> bool {
        self.sent - self.pinged >= fragment_bytes as u64
    }

    /// Returns a `Ping` that covers all data sent so far.
    pub fn ping(&mut self) -> RaftPayload<'static> {
        self.pinged = self.sent;
        RaftPayload::Ping(self.sent)
    }

    /// Records a `Pong`. Returns whether it confirms data that was unconfirmed.
    pub fn confirm(&mut self, received: u64) -> bool {
        // A `Pong` meant for this node's previous process can contain any count.
        let is_new = (self.confirmed + 1..=self.pinged).contains(&received);
        if is_new {
            self.confirmed = received;
        }
        is_new
    }

    /// Drops everything that is queued or unconfirmed, because the connection has closed.
    pub fn reset(&mut self) {
        *self = Self { sent: self.sent, pinged: self.sent, confirmed: self.sent, ..Self::default() };
    }
}

/// Joins the fragments that arrive from a peer into the original envelope.
#[derive(Debug, Default)]
pub struct Reassembler {
    /// The connection on which the first fragment arrived.
    conn: Option<ConnId>,
    bytes: Vec<u8>,
}

impl Reassembler {
    /// Adds a fragment. Returns `false` and ignores the fragment if it does not continue the current envelope. Adding
    /// the latest fragment again has no effect.
    pub fn push(&mut self, conn: ConnId, offset: u64, bytes: &[u8]) -> bool {
        if offset == 0 {
            self.conn = Some(conn);
        }
        let continues = self.conn == Some(conn) && offset <= self.bytes.len() as u64;
        if !continues || offset as usize + bytes.len() > MAX_RAFT_BYTES {
            return false;
        }
        self.bytes.truncate(offset as usize);
        self.bytes.extend_from_slice(bytes);
        true
    }

    /// Returns the bytes received so far.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Frees an incomplete envelope if it was arriving on `conn`.
    pub fn on_closed(&mut self, conn: ConnId) {
        if self.conn == Some(conn) {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// Sends fragments until the window is full, and adds them to `reassembler`. Returns whether the last one was sent.
    fn fill_window(sender: &mut Sender, reassembler: &mut Reassembler) -> bool {
        let mut is_complete = false;
        while sender.has_window(100) && !is_complete {
            let deliver = |payload: RaftPayload<'_>| {
                let RaftPayload::Fragment { offset, is_last, bytes } = payload else { panic!("expected a fragment") };
                assert!(reassembler.push(ConnId(1), offset, bytes));
                is_complete = is_last;
                bytes.to_vec()
            };
            sender.next_fragment(100, deliver).expect("a fragment");
        }
        is_complete
    }

    #[test]
    fn large_frame_is_sent_one_window_at_a_time() {
        let mut sender = Sender::default();
        let mut reassembler = Reassembler::default();
        let frame: Vec<u8> = (0..5000_u32).map(|n| n as u8).collect();
        assert_eq!(sender.start(frame.clone(), 100), None);
        assert!(!fill_window(&mut sender, &mut reassembler));
        assert_eq!(sender.ping(), RaftPayload::Ping(3200));
        assert!(!sender.confirm(9999) && !sender.has_window(100), "a count that was never sent confirms nothing");
        assert!(sender.confirm(3200));
        assert!(fill_window(&mut sender, &mut reassembler));
        assert_eq!(reassembler.bytes(), &frame[RAFT_HEADER_BYTES..]);
    }

    #[test]
    fn stray_and_oversized_fragments_are_ignored() {
        let mut reassembler = Reassembler::default();
        assert!(reassembler.push(ConnId(1), 0, b"ab"));
        assert!(!reassembler.push(ConnId(2), 2, b"other connection"));
        assert!(!reassembler.push(ConnId(1), 3, b"gap"));
        assert!(!reassembler.push(ConnId(1), 2, &vec![0; MAX_RAFT_BYTES]));
        assert!(reassembler.push(ConnId(1), 2, b"c") && reassembler.push(ConnId(1), 2, b"c"));
        assert_eq!(reassembler.bytes(), b"abc");
    }
}
