//! The connections to Raft peers and their outgoing message queues.

use super::transport::{Reassembler, Sender};
use alloc::collections::VecDeque;

use raft::eraftpb::Message;

use crate::state::raft_frame::RetentionNotice;
use skylark_core::ids::{ConnId, LinkId, LogPos};
use skylark_core::machine::LinkState;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::RaftMember;

/// The outbound connection to a Raft peer has the `LinkId` `FIRST_LINK + node id`.
const FIRST_LINK: u32 = 1 << 30;
/// Delay before reconnecting to a peer, in ms.
const RETRY_MS: u64 = 300;
/// Timeout for a stalled Raft snapshot transfer, in ms. After a peer receives a snapshot, it fetches the log data that
/// the snapshot covers. The transfer is stalled if the peer sends no fetch request for this long.
const SNAPSHOT_TIMEOUT_MS: u64 = 5000;

/// A message queued for a peer.
#[derive(Debug)]
pub enum PeerMessage {
    /// A fully encoded frame.
    Encoded(Vec<u8>),
    /// A Raft append message without the entry data. The node waits until it has written the entries to its own commit
    /// log, and reads the data from there when it sends the message.
    Append {
        message: Box<Message>,
        /// Start position of the first entry.
        at: LogPos,
        /// The log position at which each Raft entry ends.
        ends: Vec<LogPos>,
    },
}

/// Another node of the Raft group.
#[derive(Debug)]
pub struct Peer {
    /// The peer's Raft address.
    pub address: String,
    /// The peer's client address, as reported by the peer.
    pub client_address: String,
    /// State of the outgoing connection to the peer. The connection carries frames in one direction only; the peer
    /// responds on a connection that it opens itself.
    pub state: LinkState,
    /// Messages waiting to be sent.
    pub queue: VecDeque<PeerMessage>,
    /// The term and preceding index of the latest queued append message that has entries.
    last_append: (u64, u64),
    pub sender: Sender,
    pub reassembler: Reassembler,
    /// When the current connection was established, or the peer last sent a `Pong` or log data, whichever is later.
    pub verified_at: Instant,
    /// When the peer last sent a `Pong` or log data. Initially, the time at which this node learned of the peer.
    pub last_contact: Instant,
    /// Whether the peer has responded to a `Ping` within the connection timeout. `None` until it first responds or
    /// times out.
    pub is_reachable: Option<bool>,
    /// The peer's liveness according to the events in the broker's history.
    pub was_up: bool,
    /// Whether the peer's latest `Pong` said that it could serve clients as the leader.
    pub can_serve: bool,
    /// Whether the peer last reported that its disk is too full to replicate.
    pub is_out_of_space: bool,
    /// Whether the peer's latest `Pong` said that it runs Raft with a complete log.
    pub is_current: bool,
    /// The end of the peer's committed log in its latest `Pong`, unless the peer has been unreachable since.
    pub committed: Option<LogPos>,
    /// The peer's latest notice about the start of the log, and the time at which it arrived.
    pub retention: Option<(RetentionNotice, Instant)>,
    /// Why the latest connection attempt failed, if it did.
    pub dial_error: Option<String>,
    /// The position from which the peer has requested CommitLog bytes, for a catch-up or a repair.
    pub requested_from: Option<LogPos>,
    /// The log position that is being read from storage and verified, so that the data can be sent to this peer.
    pub loading: Option<LogPos>,
    /// The last time that this node sent the peer a snapshot, or received a request for log data from it. Other traffic
    /// does not count, because a peer that has missed the snapshot can keep asking for kept records.
    pub snapshot_active_at: Instant,
}

/// All other nodes of the Raft group, by id.
#[derive(Debug, Default)]
pub struct Peers(pub OrdMap<u64, Peer>);

impl Peers {
    /// Updates the peers to match `members`, excluding `own_id`. Existing peers keep their state.
    pub fn set(&mut self, members: &[RaftMember], own_id: u64, now: Instant) {
        self.0.retain(|id, _| members.iter().any(|member| member.id == *id));
        for member in members.iter().filter(|member| member.id != own_id) {
            let new = || Peer {
                address: member.address.clone(),
                client_address: String::new(),
                state: LinkState::Down(now),
                queue: VecDeque::new(),
                last_append: (0, 0),
                sender: Sender::default(),
                reassembler: Reassembler::default(),
                verified_at: now,
                last_contact: now,
                is_reachable: None,
                was_up: true,
                can_serve: false,
                is_out_of_space: false,
                is_current: false,
                committed: None,
                retention: None,
                dial_error: None,
                requested_from: None,
                loading: None,
                snapshot_active_at: now,
            };
            self.0.entry(member.id).or_insert_with(new);
        }
    }

    /// Queues a data message for a peer. The message is dropped if the peer is not connected.
    pub fn enqueue(&mut self, to: u64, message: PeerMessage) {
        let Some(peer) = self.connected(to) else { return };
        if let PeerMessage::Append { message: append, .. } = &message {
            // While Raft probes a peer, it repeats its append after every heartbeat. On a slow link, the copies of a
            // large entry would pile up behind the original.
            let position = (append.term, append.index);
            let is_repeat = core::mem::replace(&mut peer.last_append, position) == position;
            if is_repeat && (!peer.queue.is_empty() || peer.sender.is_busy()) {
                return;
            }
        }
        peer.queue.push_back(message);
    }

    /// Queues a small frame that may overtake queued data. The frame is dropped if the peer is not connected.
    pub fn enqueue_control(&mut self, to: u64, frame: Vec<u8>) {
        if let Some(peer) = self.connected(to) {
            peer.sender.control.push_back(frame);
        }
    }

    fn connected(&mut self, id: u64) -> Option<&mut Peer> {
        self.0.get_mut(&id).filter(|peer| matches!(peer.state, LinkState::Up(_)))
    }

    /// Returns the link and address of the next peer that is due to be dialed, and marks it as dialing.
    pub fn dial(&mut self, now: Instant) -> Option<(LinkId, String)> {
        let due = |peer: &Peer| matches!(peer.state, LinkState::Down(at) if at <= now);
        let (id, peer) = self.0.iter_mut().find(|(_, peer)| due(peer))?;
        peer.state = LinkState::Dialing;
        Some((LinkId(FIRST_LINK + *id as u32), peer.address.clone()))
    }

    /// Returns the peer id for a link, or `None` if it is not a Raft peer link.
    pub fn id_of_link(link: LinkId) -> Option<u64> {
        // Raft peers use only this range of link ids. Higher ids identify a slave's connections to its master.
        (FIRST_LINK..2 * FIRST_LINK).contains(&link.0).then(|| u64::from(link.0 - FIRST_LINK))
    }

    /// Returns whether the peer is connected.
    pub fn is_up(&self, id: u64) -> bool {
        self.0.get(&id).is_some_and(|peer| matches!(peer.state, LinkState::Up(_)))
    }

    /// Returns the id of the peer that `conn` leads to.
    pub fn id_of_conn(&self, conn: ConnId) -> Option<u64> {
        self.0.iter().find(|(_, peer)| matches!(peer.state, LinkState::Up(up) if up == conn)).map(|(id, _)| *id)
    }

    /// Marks a peer as disconnected, drops its queued messages and schedules a reconnect.
    pub fn disconnect(&mut self, id: u64, now: Instant) {
        if let Some(peer) = self.0.get_mut(&id) {
            peer.state = LinkState::Down(now.plus_ms(RETRY_MS));
            peer.queue.clear();
            peer.sender.reset();
            peer.requested_from = None;
            peer.loading = None;
        }
    }

    /// Returns whether a peer that was sent a snapshot has stopped requesting log data, because the snapshot message
    /// was lost or the peer abandoned its catch-up.
    pub fn is_snapshot_stalled(&self, id: u64, now: Instant) -> bool {
        self.0.get(&id).is_some_and(|peer| peer.snapshot_active_at.plus_ms(SNAPSHOT_TIMEOUT_MS) <= now)
    }

    /// Returns the earliest time at which a peer is due to be dialed.
    pub fn deadline(&self) -> Option<Instant> {
        let down = |peer: &Peer| if let LinkState::Down(at) = peer.state { Some(at) } else { None };
        self.0.values().filter_map(down).min()
    }
}
