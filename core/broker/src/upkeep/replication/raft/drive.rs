//! The broker's entry points into Raft: startup, the periodic tick, and the steps that follow every input.

use skylark_core::config::Role;
use skylark_core::output::Output;
use skylark_core::planted::{Bug, planted};
use skylark_core::time::{Instant, Now};
use skylark_store::Store;

use crate::Broker;
use crate::state::log::{Watermark, WatermarkSet};
use crate::state::replication::raft::node::{NodeState, TICK_MS};
use crate::state::replication::raft::storage::ENTRY_MARKER_BYTES;

impl<S: Store> Broker<S> {
    /// Starts the broker as a Raft follower, on which only committed messages are visible. Does nothing without Raft.
    pub(crate) fn init_raft(&mut self) {
        let Some(node) = &mut self.replication.raft else { return };
        node.identity.broker_name.clone_from(&self.config.name);
        node.identity.segment_size = self.log.segment_size();
        self.config.role = Role::Slave;
        self.config.id = node.id as i64;
        if let Some(mut raft) = self.raft().filter(|raft| !raft.node.is_new()) {
            raft.forget_locks();
        }
        let watermarks = WatermarkSet::WRITTEN;
        self.log.set_visibility(if planted(Bug::ShowBeforeMajority) {
            watermarks
        } else {
            watermarks.with(Watermark::Committed)
        });
    }

    /// Advances Raft as far as possible: handles `Ready`s, commits entries, updates the role and sends messages.
    pub(crate) fn drive_raft(&mut self) {
        let Some(mut raft) = self.raft() else { return };
        if raft.log.has_failed() {
            // After a storage failure nothing more can be made durable (DUR-5).
            raft.halt("the local store failed");
            return self.sync_raft_role();
        }
        raft.start_raft();
        self.append_ready_entries();
        let Some(mut raft) = self.raft() else { return };
        raft.truncate_uncommitted_tail();
        raft.advance_commit();
        // A queue can drop only messages that it already has, so this must follow the commit.
        if core::mem::take(&mut raft.node.has_deletions) {
            self.trim_deleted();
        }
        self.sync_raft_role();
        if self.clients.awaits_users != self.awaits_users() {
            self.publish_access_control();
        }
        self.finish_member_change();
        self.finish_forwarded();
        self.send_to_peers();
    }

    /// Appends the markers of the proposed entries to the log, and applies the committed entries.
    pub(super) fn append_ready_entries(&mut self) {
        while let Some(committed) = self.raft().and_then(|mut raft| raft.handle_ready()) {
            if let Err(kind) = committed.iter().try_for_each(|entry| self.apply_payload(entry.term, &entry.data))
                && let Some(mut raft) = self.raft()
            {
                // The checkpoint must stay before the entry, so that the next release applies it.
                raft.node.committed = raft.log.watermark(Watermark::Committed);
                return raft.halt(&alloc::format!(
                    "the Raft log has a table change of kind {kind}, which this release cannot read; upgrade this node"
                ));
            }
            if !committed.is_empty() {
                self.poll_register();
            }
        }
    }

    /// Sends the queued messages to the peers, and starts the storage reads that Raft is waiting for.
    pub(crate) fn send_to_peers(&mut self) {
        let Some(mut raft) = self.raft() else { return };
        raft.send_queued();
        for missing in core::mem::take(&mut raft.node.missing) {
            self.load(missing);
        }
    }

    /// Dials peers and, if a tick is due, advances the Raft clock and runs the periodic Raft tasks.
    pub(crate) fn tick_raft(&mut self, now: Now) {
        let Some(mut raft) = self.raft() else { return };
        while let Some((link, address)) = raft.node.peers.dial(now.mono) {
            raft.out.push_back(Output::DialReplication { link, address });
        }
        if raft.node.tick_at > now.mono {
            return;
        }
        raft.node.tick_at = now.mono.plus_ms(TICK_MS);
        // Skip the tick if the log has no space for an entry. A tick can start an election, and the winner must append
        // one.
        if raft.log.check_capacity(ENTRY_MARKER_BYTES).is_ok() {
            raft.node.tick();
        }
        let is_checked = raft.check_connections();
        raft.probe_peers();
        raft.reconcile_members();
        raft.record_commit(now.mono);
        if is_checked {
            self.log_raft_status();
        }
        self.record_raft_changes();
        self.request_peer_repair();
        self.sync_tables(now.mono);
        self.expire_commit_waiters(now.mono);
        self.step_down_if_unfit(now.mono);
    }

    /// Returns the time of the next Raft tick or peer dial.
    pub(crate) fn raft_deadline(&self) -> Option<Instant> {
        let node = self.replication.raft.as_ref().filter(|node| !matches!(node.state, NodeState::Halted))?;
        node.peers.deadline().into_iter().chain([node.tick_at]).min()
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::TestBroker;
    use skylark_core::config::BrokerConfig;
    use skylark_core::output::ServerEvent;
    use skylark_core::testing::message;
    use skylark_core::wire::request::Request;

    #[test]
    fn node_halts_before_an_entry_with_an_unknown_change() {
        let mut config = BrokerConfig::default();
        config.raft.enabled = true;
        config.raft.id = 1;
        config.raft.members = [(1, "10.0.0.1:1".into())].into();
        let mut node = TestBroker::new(config);
        (0..100).for_each(|_| node.advance(100));
        let visible = node.broker.status().visible;
        node.broker.replication.leader_state().expect("a leader").payload = b"\xFF\x63\0\0\0\0".into();
        node.request(Request::Send(message("T", "", b"x")));
        let is_halt =
            |event| matches!(event, ServerEvent::RaftError { reason } if reason.contains("upgrade this node"));
        assert!(node.events.into_iter().any(is_halt));
        assert_eq!(node.broker.status().visible, visible);
    }
}
