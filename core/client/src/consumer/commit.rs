//! Commits consumer offsets to brokers, periodically and when a queue is released.
//!
//! [`AckWindow`] determines the offset to commit. Periodic commits are one-way requests, so the client cannot tell
//! whether they arrived. It therefore repeats them after a connection is lost.

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::request::{QueueRef, Request};

use super::ack_window::AckWindow;
use super::process_queue::{LOCK_RETRY_MS, ProcessQueue};
use crate::connections::Urgency;
use crate::timers::Timer;
use crate::{AssignId, Client, ConsumerId, Purpose};

impl Client {
    /// Adapts the client to brokers in the same browser. Their page can unload at any time, so the client commits each
    /// acknowledgment at once. They release a suspended page's locks, so the client confirms its locks after it reconnects.
    pub fn set_local(&mut self) {
        self.is_local = true;
    }

    /// Commits every offset that has changed since its last commit.
    pub(crate) fn commit_all(&mut self, now: Now) {
        for assign in self.consumers.assigned.keys().copied().collect::<Vec<_>>() {
            self.commit(now, assign);
        }
    }

    pub(crate) fn commit(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let Some(offset) = assigned.window.as_ref().map(AckWindow::commit_offset) else { return };
        let Some(group) = self.consumers.groups.get(&assigned.group) else { return };
        let Some(address) = self.routes.master_or_any(&assigned.queue.broker) else { return };
        if assigned.committed == Some(offset) || assigned.skips_commits {
            return;
        }
        assigned.committed = Some(offset);
        let request = commit_request(now, &group.name, assigned, offset);
        self.connections.send_request(
            now.mono,
            &mut self.timers,
            address,
            &request,
            true,
            self.config.request_timeout,
            Urgency::Background,
            Purpose::Commit(assign),
        );
    }

    /// Commits a position that the consumer has jumped to, and then pulls. The pull waits for the response, because
    /// Apache's broker runs commits on a thread pool, where this one could overwrite a later one.
    pub(super) fn commit_and_pull(&mut self, now: Now, assign: AssignId) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        let offset = assigned.window.as_ref().filter(|_| !assigned.skips_commits).map(AckWindow::commit_offset);
        let group = self.consumers.groups.get(&assigned.group);
        let (Some(offset), Some(group), Some(address)) =
            (offset, group, self.routes.master_or_any(&assigned.queue.broker))
        else {
            return self.pull_next(now, assign);
        };
        let request = commit_request(now, &group.name, assigned, offset);
        let timers = &mut self.timers;
        let timeout = self.config.request_timeout;
        let purpose = Purpose::CommitStart(assign);
        let request_id = self.connections.send_request(
            now.mono,
            timers,
            address,
            &request,
            false,
            timeout,
            Urgency::Background,
            purpose,
        );
        assigned.committed = Some(offset);
        assigned.in_flight = Some(request_id);
    }

    pub(crate) fn on_start_committed(&mut self, now: Now, assign: AssignId, is_committed: bool) {
        if let Some(assigned) = self.consumers.assigned.get_mut(&assign) {
            assigned.in_flight = None;
            assigned.committed = assigned.committed.filter(|_| is_committed);
        }
        self.pull_next(now, assign);
    }

    pub(crate) fn on_commit_failed(&mut self, assign: AssignId) {
        if let Some(assigned) = self.consumers.assigned.get_mut(&assign) {
            assigned.committed = None;
        }
    }

    /// Handles a lost broker connection by scheduling new offset commits, claims and lock requests for that broker's
    /// queues. The broker may have missed the last commits, and it may have lost the locks in a restart.
    pub(crate) fn on_broker_disconnected(&mut self, now: Now, address: &str) {
        for (assign, assigned) in self.consumers.assigned.iter_mut() {
            assigned.is_served = false;
            if self.routes.master_or_any(&assigned.queue.broker) == Some(address) {
                assigned.committed = None;
                if assigned.claimed_on.take().is_some() {
                    self.timers.set_sooner(now.mono, Timer::Watch);
                }
                if assigned.lock.is_some() {
                    assigned.is_lock_failing |= self.is_local;
                    self.timers.set_sooner(now.mono.plus_ms(LOCK_RETRY_MS), Timer::Lock(*assign));
                }
            }
        }
    }

    /// Commits the offset of a queue that is being released. The commit is sent even if the offset has not changed,
    /// because a late commit from the previous owner may have overwritten it.
    pub(super) fn commit_final(
        &mut self,
        now: Now,
        assigned: &ProcessQueue,
        group_name: &str,
        leaving: Option<ConsumerId>,
    ) {
        let Some(offset) = assigned.window.as_ref().filter(|_| !assigned.skips_commits).map(AckWindow::commit_offset)
        else {
            return;
        };
        let Some(address) = self.routes.master_or_any(&assigned.queue.broker).map(ToString::to_string) else { return };
        let request = commit_request(now, group_name, assigned, offset);
        match leaving {
            Some(consumer) => self.send_leave_request(now, &address, &request, consumer),
            None => {
                self.connections.send_request(
                    now.mono,
                    &mut self.timers,
                    &address,
                    &request,
                    true,
                    self.config.request_timeout,
                    Urgency::Background,
                    Purpose::Notify,
                );
            }
        }
    }
}

fn commit_request<'a>(now: Now, group: &'a str, assigned: &'a ProcessQueue, offset: u64) -> Request<'a> {
    let queue = QueueRef { topic: &assigned.queue.topic, queue_id: assigned.queue.id };
    Request::UpdateOffset { group, queue, offset: offset as i64, last_read: assigned.last_read(now) }
}
