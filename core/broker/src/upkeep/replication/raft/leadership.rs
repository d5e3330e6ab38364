//! Raft role changes: a node starts or stops serving as the master.
//!
//! A new leader serves clients only after an entry of its own term is committed, which guarantees that it has applied
//! all earlier entries. Its tables and its delivery progress then match the end of the log. A follower acts as a slave,
//! except that its log and its tables come from Raft.
//!
//! A leader that lacks tables never serves. It only replicates its log, and then hands the leadership to a peer.

use skylark_core::config::Role;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_store::{Store, Table};

use super::metadata::not_committed;
use crate::Broker;
use crate::state::deferred::transaction::Transactions;
use crate::state::refusals::not_master;
use crate::state::replication::raft::pending::LeaderState;
use crate::state::replication::raft::table_sync::TableSync;

/// Time that a stopping leader waits for the leadership transfer, in ms.
const TRANSFER_TIMEOUT_MS: u64 = 3000;
/// Time that a leader may be unable to serve clients before it transfers leadership, in ms.
const UNFIT_TIMEOUT_MS: u64 = 5000;

impl<S: Store> Broker<S> {
    /// Starts or stops serving as the master to match the Raft role.
    pub(crate) fn sync_raft_role(&mut self) {
        let visible = self.log.visible();
        let Some(node) = &self.replication.raft else { return };
        let is_leader = node.is_leader();
        let term = node.meta.term;
        let is_caught_up = node.entries().is_some_and(|entries| {
            let last_committed = entries.get(entries.commit_index);
            last_committed.is_some_and(|meta| meta.term == term && meta.end <= visible)
        });
        if node.is_serving() && !is_leader {
            self.become_follower();
        } else if !node.is_serving() && is_leader && is_caught_up && !node.meta.lacks_tables && !self.stopping {
            self.become_master();
        }
        self.stop_after_transfer();
    }

    fn become_master(&mut self) {
        let now = self.now;
        let Some(node) = &mut self.replication.raft else { return };
        node.serving = Some(Box::new(LeaderState::new(&mut self.tables, node.meta.term, now.mono)));
        self.out.push_back(Output::Event(ServerEvent::BecameLeader { term: node.meta.term }));
        self.config.role = Role::SyncMaster;
        self.config.id = 0;
        self.history.own_from = self.log.end();
        // A first attempt may still arrive here, although the former leader has stored its retry.
        self.log.dedup.link();
        // A member with an outdated route may have claimed a queue here, and released it at the former leader.
        (self.clients.claims, self.clients.pullers) = Default::default();
        node.table_sync = TableSync::Idle;
        if core::mem::take(&mut node.meta.tables_outdated) {
            // No node with intact tables could win the election, so the group continues with this node's tables.
            node.meta.tables_in_log = false;
            self.writer.mark_changed(Table::Replica);
        }
        if !node.meta.tables_in_log {
            self.write_snapshot(u64::MAX);
        }
        // Create the built-in topics. Also create any topic that has messages but is missing from the topic table.
        // Deleted topics are not recreated, because their queues are empty.
        self.create_system_topics(now);
        self.reload_lite_groups();
        self.reset_edge_contacts();
        self.resume_delay_levels();
        self.deferred.transactions = Transactions::new(self.log.queues(), &self.tables.offsets.table(now, 0));
        self.deferred.timer.drop_finished_slots(now, &self.deferred.progress);
        self.deferred.resolve_topics(self.log.queues());
        self.deferred.request_rescan();
        self.log.retry_lost_records();
        self.record_raft_changes();
        self.register_now();
    }

    /// Stops serving, and discards every change that is not known to be committed. If such a change commits after all,
    /// this node applies it like any follower.
    fn become_follower(&mut self) {
        let Some(node) = &mut self.replication.raft else { return };
        let Some(leader) = node.serving.take() else { return };
        node.repair_request = None;
        node.corrupt_record = None;
        self.config.role = Role::Slave;
        self.config.id = node.id as i64;
        self.out.push_back(Output::Event(ServerEvent::BecameFollower { term: node.meta.term }));
        self.restart = None;
        self.lanes.on_leadership_lost();
        // The members release their queues at the next leader. A claim that stayed here would block pops in a later term.
        (self.clients.claims, self.clients.pullers) = Default::default();
        self.reset_edge_contacts();
        self.deferred.timer.roll_back();
        self.deferred.request_rescan();
        self.expire_commit_waiters(Instant(u64::MAX));
        while let Some(waiter) = self.links.waiters.pop_front() {
            self.finish(waiter.call, Err(not_committed()));
        }
        // Fail suspended pops so that the consumers retry on the new master.
        while let Some(pop) = self.parked.pops.take_due(Instant(u64::MAX)) {
            self.finish(pop.call, Err(not_master()));
        }
        self.install_tables(leader.committed);
    }

    /// Registers the broker's current role with all NameServers immediately.
    pub(super) fn register_now(&mut self) {
        self.links.namesrvs.iter_mut().for_each(|namesrv| namesrv.register_at = self.now.mono);
        self.poll_register();
    }

    /// Returns whether this node could serve clients as the leader. That requires a complete log, free disk space and a
    /// connection to a NameServer, unless no NameServer is configured.
    pub(super) fn can_serve_clients(&self) -> bool {
        let is_current = self.replication.raft.as_ref().is_some_and(|node| node.raw().is_some() && !node.is_lagging());
        let namesrvs = &self.links.namesrvs;
        let is_registered = namesrvs.is_empty() || namesrvs.iter().any(|namesrv| namesrv.conn().is_some());
        let can_append = self.log.disk_full_state() != Some(false) && self.log.store().shortage().is_none();
        is_current && is_registered && can_append && !self.stopping
    }

    /// Transfers leadership if this leader has been unable to serve clients for [`UNFIT_TIMEOUT_MS`] and a peer is able
    /// to. If no peer is, the leader stays: it still serves consumers, and clients that have cached its address.
    /// A leader that lacks tables transfers leadership at once, to any peer that has them.
    pub(super) fn step_down_if_unfit(&mut self, now: Instant) {
        let is_fit = self.can_serve_clients() || self.stopping;
        let Some(node) = &mut self.replication.raft else { return };
        if node.is_leader() && node.meta.lacks_tables {
            if node.can_propose() && !node.transfer_leadership(|peer| peer.can_serve) {
                node.transfer_leadership(|peer| peer.is_current);
            }
        } else if is_fit || !node.is_serving() {
            node.unfit_since = None;
        } else if now.ms_since(*node.unfit_since.get_or_insert(now)) >= UNFIT_TIMEOUT_MS {
            node.unfit_since = None;
            if node.peers.0.values().any(|peer| peer.can_serve) {
                self.propose_all_locks();
            }
            if let Some(node) = &mut self.replication.raft {
                node.transfer_leadership(|peer| peer.can_serve);
            }
        }
    }

    /// Starts a leadership transfer before shutdown. Returns `false` if there is no transfer to wait for.
    pub(crate) fn transfer_leadership(&mut self, now: Now) -> bool {
        self.propose_all_locks();
        self.propose_now();
        let Some(node) = self.replication.raft.as_mut().filter(|node| node.is_serving()) else { return false };
        if node.transfer_deadline.is_none()
            && (node.transfer_leadership(|peer| peer.can_serve) || node.transfer_leadership(|_| true))
        {
            node.transfer_deadline = Some(now.mono.plus_ms(TRANSFER_TIMEOUT_MS));
        }
        self.is_transferring_leadership()
    }

    /// Begins the shutdown once the leadership transfer has completed or timed out.
    fn stop_after_transfer(&mut self) {
        let Some(node) = &mut self.replication.raft else { return };
        if node.transfer_deadline.take_if(|deadline| node.serving.is_none() || *deadline <= self.now.mono).is_some() {
            self.stop(self.now);
        }
    }

    /// Returns whether this broker is a Raft follower that keeps running, so that its driver may pass sends to the leader.
    #[inline]
    pub fn can_forward_sends(&self) -> bool {
        self.is_raft_follower() && !self.stopping
    }

    /// Returns the client address of the Raft leader, if that is another node. Returns `None` while the
    /// leader is known to wait for the first commit of its term, because it refuses sends until then.
    pub fn raft_leader_address(&self) -> Option<&str> {
        let node = self.replication.raft.as_ref()?;
        let leader = node.peers.0.get(&node.leader()?)?;
        let entries = node.entries()?;
        let is_starting = entries.last_term_index().0 == node.meta.term
            && entries.get(entries.commit_index).is_some_and(|entry| entry.term < node.meta.term);
        (!is_starting).then_some(&*leader.client_address)
    }

    /// Returns the Raft node's state for debug output.
    pub fn raft_debug_state(&self) -> Option<impl core::fmt::Debug + '_> {
        self.replication.raft.as_ref()
    }
}
