//! Handles the admin requests that change users, ACLs and settings, or delete topics and groups, in a Raft group.
//!
//! Admin tools send these requests to every broker of a cluster. A follower therefore forwards them to the leader, and
//! responds once it has applied the change itself. A request that repeats a change succeeds.

use alloc::sync::Arc;

use skylark_core::auth::{AccessControl, Users};
use skylark_core::ids::{Call, ConnId, RequestId};
use skylark_core::prelude::*;
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::frame::Frames;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Admin, Auth, Group, Request};
use skylark_store::{Store, Table};

use super::metadata::not_committed;
use crate::state::log::Watermark;
use crate::state::raft_frame::{RaftPayload, TableMessage};
use crate::state::refusals::not_supported;
use crate::state::replication::raft::keys;
use crate::state::replication::raft::node::LeaderRequest;
use crate::state::replication::raft::peers::PeerMessage;
use crate::state::replication::raft::pending::Row;
use crate::{Broker, HandlerResult};

/// Maximum number of forwarded requests that wait on one follower.
const MAX_FORWARDED: usize = 1024;
/// Space that the encoding of a user needs in an entry beyond the user's JSON text, in bytes.
const USER_OVERHEAD: usize = 256;

impl<S: Store> Broker<S> {
    /// Handles a request that any node accepts for its group.
    pub(crate) fn replicate_request(&mut self, call: Call, request: &Request<'_>) -> HandlerResult<S::LogSlice> {
        let Some(node) = self.replication.raft.as_mut().filter(|node| !node.is_serving()) else {
            self.execute_on_leader(request, Some(call.conn))?;
            return self.reply_when_committed(call, Reply::Done);
        };
        let Some(leader) = node.leader().filter(|leader| node.peers.is_up(*leader)) else {
            let reason = "this node has no connection to a Raft leader; start a majority of the nodes, then retry";
            return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
        };
        if node.forwarded.len() >= MAX_FORWARDED {
            let reason = format!("{MAX_FORWARDED} requests are already waiting for the Raft leader; retry the request");
            return Err(Refusal::new(Code::SYSTEM_BUSY, reason));
        }
        let id = node.next_random();
        let mut frame = Vec::new();
        encode::request(request, RequestId(0), false, &mut frame);
        let forward = node.encode_frame(RaftPayload::Tables(TableMessage::Forward { id, frame: &frame }));
        node.peers.enqueue(leader, PeerMessage::Encoded(forward));
        let deadline = self.now.mono.plus_ms(self.config.slave_timeout);
        node.forwarded.push(LeaderRequest { id, call, term: node.meta.term, deadline, end: None });
        self.advance();
        Ok(None)
    }

    /// Makes the change on the leader. `caller` is the connection that must stay open for the response.
    fn execute_on_leader(&mut self, request: &Request<'_>, caller: Option<ConnId>) -> Result<(), Refusal> {
        match request {
            Request::Admin(Admin::UpdateConfig { properties }) => self.change_settings(properties.0),
            Request::Auth(request) => self.change_user(request, caller),
            Request::Admin(Admin::DeleteTopic { topic }) => self.remove_topic(self.now, topic).map(drop),
            Request::Group(Group::Delete { group, clean_offset }) => {
                self.delete_group(self.now, group, *clean_offset);
                Ok(())
            }
            _ => Err(not_supported(request.code())),
        }
    }

    fn change_user(&mut self, request: &Auth<'_>, caller: Option<ConnId>) -> Result<(), Refusal> {
        let name = Users::changed_by(request).unwrap_or_default();
        let mut access = Arc::clone(&self.tables.access);
        if !access.users().is_repeat(request) {
            AccessControl::handle(&mut access, request, self.now.wall)?;
        }
        let len = name.len() + access.users().only(name).map_or(0, |user| user.to_file().len());
        let max = self.max_payload_len().saturating_sub(USER_OVERHEAD);
        if len > max {
            let reason = format!(
                "the user and its policies need {len} bytes, but a Raft entry holds at most {max} with this segment size; use fewer or shorter policies"
            );
            return Err(Refusal::new(Code::INVALID_PARAMETER, reason));
        }
        self.tables.access = access;
        self.enforce_access_control(caller);
        self.replicate_row(Row::User(name.into()));
        Ok(())
    }

    /// Handles a message about the tables from peer `from`.
    pub(super) fn on_table_message(&mut self, from: u64, message: TableMessage<'_>) {
        let Some(node) = &mut self.replication.raft else { return };
        match message {
            TableMessage::Keys(received) => {
                if keys::merge(&mut node.meta.keys, received) {
                    self.writer.mark_changed(Table::Replica);
                    node.share_keys();
                }
            }
            TableMessage::NeedSnapshot(applied) => self.write_snapshot(applied),
            TableMessage::Forward { id, frame } => {
                let result = self.execute_forwarded(frame);
                let (code, remark) = result.as_ref().err().map_or((0, ""), |error| (error.code.0, &error.remark));
                let response = TableMessage::Forwarded { id, end: self.log.end(), code, remark };
                if let Some(node) = &mut self.replication.raft {
                    node.peers.enqueue_control(from, node.encode_frame(RaftPayload::Tables(response)));
                }
            }
            TableMessage::Forwarded { id, end, code, remark } => {
                let Some(at) = node.forwarded.iter().position(|request| request.id == id) else { return };
                node.forwarded[at].end = Some(end);
                if code != 0 {
                    let call = node.forwarded.remove(at).call;
                    self.finish(call, Err(Refusal::new(Code(code), remark)));
                }
            }
        }
    }

    /// Executes a request that a follower has authorized. On success, its change is in the log.
    fn execute_forwarded(&mut self, frame: &[u8]) -> Result<(), Refusal> {
        let mut bytes = Vec::from(frame);
        let mut frames = Frames::new();
        let is_valid = frames.split(&mut bytes, frame.len()).is_ok();
        let frame = frames.get(0, &bytes).filter(|_| is_valid && !self.is_raft_follower()).ok_or_else(not_committed)?;
        self.execute_on_leader(&Request::decode(&frame)?, None)?;
        self.propose_now();
        self.replication.leader_state().filter(|leader| !leader.has_changes()).map(|_| ()).ok_or_else(not_committed)
    }

    /// Responds to the forwarded requests whose change is committed, and fails those whose outcome is unknown.
    pub(super) fn finish_forwarded(&mut self) {
        let committed = self.log.watermark(Watermark::Committed);
        let Some(node) = self.replication.raft.as_mut().filter(|node| !node.forwarded.is_empty()) else { return };
        let term = node.meta.term;
        let now = self.now.mono;
        // In another term, a different entry may end at the same position.
        let is_done = |request: &LeaderRequest| request.term == term && request.end.is_some_and(|end| end <= committed);
        let is_over = |request: &mut LeaderRequest| is_done(request) || request.term != term || request.deadline <= now;
        for request in node.forwarded.extract_if(.., is_over).collect::<Vec<_>>() {
            self.finish(request.call, if is_done(&request) { Ok(Some(Reply::Done)) } else { Err(not_committed()) });
            self.close_if_revoked(request.call.conn);
        }
    }
}
