//! Saves the holders of queue locks, so that a restart never gives an ordered queue to a second consumer (ORD-4).
//!
//! A master confirms a new holder only after `queueLocks.json` names it. A renewal writes nothing. After a restart, the
//! saved holders can renew their locks at once, and queues without a saved holder are free at once.
//!
//! A slave or Raft node saves only the fact that its table is incomplete. If its store is later started as a master,
//! that master grants no lock during the grace period.

use skylark_core::backend::table_writer::Version;
use skylark_core::ids::Call;
use skylark_core::ordered::OrdMap;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::wire::body::locks::{LockHolder, LockTable};
use skylark_core::wire::body::{MessageQueue, consumers};
use skylark_core::wire::reply::Reply;
use skylark_store::consume_queue::TopicKey;
use skylark_store::{Store, Table};

use crate::Broker;
use crate::state::clients::locks::{GRACE_PERIOD_MS, PendingGrant};

/// Maximum number of lock requests that wait for a save. A further request gets only the locks that are already saved,
/// and the consumer asks for the others again.
const MAX_PENDING_GRANTS: usize = 4096;

impl<S: Store> Broker<S> {
    /// Restores the saved locks at startup.
    pub(crate) fn restore_locks(&mut self, saved: LockTable) {
        let now = self.now.mono;
        for LockHolder { group, client, topic, queue_ids } in saved.holders {
            // A deleted topic can be created again while a consumer still relies on its lock.
            let topic = self.log.topic(&topic);
            for id in queue_ids {
                self.clients.locks.restore(now, &group, (topic, id), &client);
            }
            self.out
                .extend(self.config.in_browser.then_some(Output::Event(ServerEvent::LocksWanted { holder: client })));
        }
        if self.saves_locks() {
            self.clients.locks.incomplete_until = saved.is_incomplete.then(|| now.plus_ms(GRACE_PERIOD_MS));
        } else if !saved.is_incomplete {
            self.writer.mark_changed(Table::QueueLocks);
        }
    }

    /// Returns whether this broker is a master outside a Raft group.
    pub(super) fn saves_locks(&self) -> bool {
        !self.is_slave() && !self.is_raft_node()
    }

    /// Removes the expired locks.
    pub(crate) fn expire_locks(&mut self) {
        if self.clients.locks.expire(self.now.mono) {
            self.save_locks();
        }
    }

    /// Schedules a save after locks were released, so that a restart does not restore them.
    pub(super) fn save_locks(&mut self) {
        if self.saves_locks() {
            self.writer.mark_changed(Table::QueueLocks);
        }
    }

    /// Returns the response to a request that has locked `queues`, or `None` if the response waits for a save.
    pub(super) fn grant_when_saved(
        &mut self,
        call: Call,
        group: &str,
        client: &str,
        queues: Vec<((TopicKey, u32), MessageQueue)>,
    ) -> Option<Reply<S::LogSlice>> {
        let writer = &mut self.writer;
        let locks = &mut self.clients.locks;
        let next = writer.version(Table::QueueLocks) + 1;
        let version = queues.iter().map(|(queue, _)| locks.schedule_save(group, *queue, next)).max().unwrap_or(0);
        if version == next {
            writer.mark_changed(Table::QueueLocks);
        }
        let grant = PendingGrant { call, group: group.into(), client: client.into(), queues, version };
        let pending = &mut self.clients.pending_grants;
        if version > writer.saved_version(Table::QueueLocks) && pending.len() < MAX_PENDING_GRANTS {
            pending.push(grant);
            return None;
        }
        Some(self.saved_grants(grant))
    }

    /// Responds to the lock requests that waited for a write of the lock file. After a failed write, a response still
    /// lists the locks that were saved earlier, so that their holders keep consuming.
    pub(crate) fn on_locks_written(&mut self, succeeded: bool) {
        let saved = self.writer.saved_version(Table::QueueLocks);
        for grant in core::mem::take(&mut self.clients.pending_grants) {
            if succeeded && grant.version > saved {
                self.clients.pending_grants.push(grant);
            } else {
                self.queue_reply(grant.call, self.saved_grants(grant));
            }
        }
    }

    /// Returns a response that lists those queues of `grant` whose holder is saved.
    fn saved_grants(&self, grant: PendingGrant) -> Reply<S::LogSlice> {
        let PendingGrant { group, client, mut queues, .. } = grant;
        // A store over its quota may save nothing until its messages are consumed.
        let saved =
            if self.log.store().is_over_quota() { Version::MAX } else { self.writer.saved_version(Table::QueueLocks) };
        queues.retain(|(key, _)| self.clients.locks.is_saved(&group, *key, &client, saved));
        let queues: Vec<MessageQueue> = queues.into_iter().map(|(_, queue)| queue).collect();
        Reply::Body(consumers::encode_locked_queues(&queues))
    }

    /// Returns the content of the lock file.
    pub(crate) fn lock_table(&self) -> LockTable {
        if !self.saves_locks() {
            return LockTable { is_incomplete: true, holders: Vec::new() };
        }
        let mut queue_ids: OrdMap<_, Vec<u32>> = OrdMap::new();
        for (group, (topic, id), client) in self.clients.locks.held() {
            queue_ids.entry((group, client, topic)).or_default().push(id);
        }
        let holders = queue_ids.into_iter().map(|((group, client, topic), queue_ids)| {
            let topic = self.log.queues().topic_name(topic).into();
            LockHolder { group: group.into(), client: client.into(), topic, queue_ids }
        });
        LockTable { is_incomplete: self.clients.locks.incomplete_until.is_some(), holders: holders.collect() }
    }
}
