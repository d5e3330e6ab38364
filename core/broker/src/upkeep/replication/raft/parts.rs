//! Copies the leader's kept records to a follower, and repairs corrupt ones from any peer.

use alloc::vec::Vec;

use crate::Broker;
use crate::state::raft_frame::RaftPayload;
use crate::state::replication::part_repair::Replica;
use crate::state::replication::raft::node::NodeState;
use crate::state::replication::raft::peers::PeerMessage;
use skylark_core::machine::LinkState;
use skylark_store::kept::transfer::Transfer;
use skylark_store::kept::{KeptLoad, Purpose};
use skylark_store::{CacheMiss, Store};

impl<S: Store> Broker<S> {
    /// Returns the peer whose parts this node copies.
    fn parts_source(&self) -> Option<u64> {
        let node = self.replication.raft.as_ref()?;
        match &node.state {
            NodeState::CatchingUp(catch_up) => Some(catch_up.from),
            _ => node.leader().filter(|leader| *leader != node.id),
        }
    }

    pub(crate) fn request_parts(&mut self) {
        if let Some(source) = self.parts_source()
            && let Some(request) = self.poll_mirror()
            && let Some(node) = &mut self.replication.raft
        {
            node.peers.enqueue_control(source, node.encode_frame(RaftPayload::Parts(&request)));
        }
        self.send_to_peers();
    }

    pub(crate) fn request_part_repair(&mut self) {
        let Some(node) = &mut self.replication.raft else { return };
        let peers = node.peers.0.iter();
        let replicas: Vec<_> =
            peers.map(|(id, peer)| Replica { id: *id, is_connected: matches!(peer.state, LinkState::Up(_)) }).collect();
        if let Some((to, request)) = self.replication.part_repair.poll(self.now.mono, &mut self.log, &replicas) {
            node.peers.enqueue_control(to, node.encode_frame(RaftPayload::Parts(&request.encode())));
            self.send_to_peers();
        }
    }

    pub(super) fn on_peer_parts(&mut self, from: u64, message: &[u8]) {
        let Some(message) = Transfer::decode(message) else { return };
        match self.serve_parts(&message, Some(from)) {
            Some(Ok(response)) => self.send_parts_to_peer(from, &response),
            Some(Err(load)) => self.load(CacheMiss::Kept(load)),
            None => {
                if self.parts_source() == Some(from) {
                    self.replication.mirror.on_response(self.now.mono, &mut self.log, &message);
                }
                self.replication.part_repair.on_response(self.now.mono, &mut self.log, from, &message);
            }
        }
    }

    pub(crate) fn send_chunk_to_peer(&mut self, load: KeptLoad, bytes: &[u8]) {
        if let Purpose::Transfer(Some(peer)) = load.purpose {
            self.send_parts_to_peer(peer, &self.encode_chunk(load, bytes));
        }
    }

    fn send_parts_to_peer(&mut self, to: u64, response: &[u8]) {
        if let Some(node) = &mut self.replication.raft {
            node.peers.enqueue(to, PeerMessage::Encoded(node.encode_frame(RaftPayload::Parts(response))));
        }
    }

    pub(crate) fn retry_catch_up(&mut self) {
        if let Some(mut raft) = self.raft()
            && let NodeState::CatchingUp(catch_up) = &mut raft.node.state
        {
            catch_up.retry_at = raft.now.mono;
            raft.probe_peers();
        }
    }
}
