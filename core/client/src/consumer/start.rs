//! Determines the offset at which a consumer starts reading an assigned queue: a seek target, the group's committed
//! offset, or else the position that the option `from` names.

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Boundary, QueueRef, Request};
use skylark_core::wire::response::Response;

use super::GroupProgress;
use super::ack_window::AckWindow;
use super::process_queue::{ANY_QUEUE, Lock, QueuePosition};
use crate::config::StartFrom;
use crate::connections::Urgency;
use crate::error::{ClientError, ErrorKind, no_broker};
use crate::message::MessageQueue;
use crate::timers::Timer;
use crate::{AssignId, Client, ConsumerId, Purpose, refused};

impl Client {
    /// Moves the read position of a queue and commits the new offset. The queue's unacked messages are discarded.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if the queue is not assigned to the consumer.
    pub fn seek(
        &mut self,
        now: Now,
        consumer: ConsumerId,
        queue: &MessageQueue,
        position: QueuePosition,
    ) -> Result<(), ClientError> {
        let assign = self.consumers.assignment(consumer, queue).filter(|_| queue.id != ANY_QUEUE);
        let Some(assigned) = assign.and_then(|assign| self.consumers.assigned.get_mut(&assign)) else {
            let description = format!("cannot seek in queue {queue}: it is not assigned to this consumer");
            return Err(ClientError::usage(description));
        };
        assigned.window = None;
        assigned.seek_to = Some(position);
        assigned.resume_at = None;
        assigned.existed = true;
        let group = assigned.group;
        let request_id = assigned.in_flight.take();
        if let Some(request_id) = request_id {
            self.connections.cancel(request_id);
        }
        self.drop_events(group, queue);
        if let Some(assign) = assign {
            self.timers.unset(&Timer::Queue(assign));
            self.find_start(now, assign);
        }
        self.process_pending(now);
        Ok(())
    }

    /// Returns the next offset that a reader of a lite topic will pull, once it has started.
    pub fn reader_position(&self, consumer: ConsumerId) -> Option<u64> {
        let (group, topic) = self.consumers.find(consumer)?;
        let assign = self.consumers.sub(group, topic)?.assigned.values().next()?;
        self.consumers.assigned.get(assign)?.window.as_ref().map(AckWindow::position)
    }

    /// Determines the offset to start reading a queue at: the seek target, or else the group's committed offset. An
    /// ordered queue is locked first.
    pub(crate) fn find_start(&mut self, now: Now, assign: AssignId) {
        if self.consumers.assigned.get(&assign).is_some_and(|assigned| assigned.lock == Some(Lock::Wanted)) {
            return self.lock(now, assign);
        }
        if let Some(cursor) = self.consumers.assigned.get(&assign).and_then(|assigned| assigned.resume_at) {
            return self.start_and_commit(now, assign, cursor.offset);
        }
        match self.consumers.assigned.get(&assign).and_then(|assigned| assigned.seek_to) {
            Some(QueuePosition::Offset(offset)) => return self.start_and_commit(now, assign, offset),
            Some(QueuePosition::At(from)) => return self.start_from(now, assign, from),
            None => {}
        }
        if self.consumers.assigned.get(&assign).is_some_and(|assigned| assigned.queue.id == ANY_QUEUE) {
            return self.pop(now, assign);
        }
        if self.skips_commits(assign) {
            self.start_without_offset(now, assign);
            return;
        }
        if self.defer_claim(now, assign) {
            return;
        }
        let claim = self.next_claim(now, assign);
        self.query_offset(
            now,
            assign,
            |group, queue| match claim {
                Some(claim) => Request::ClaimQueue { group, queue, claim },
                None => Request::QueryOffset { group, queue, zero_if_none: false },
            },
            false,
        );
    }

    /// Returns `true` if offsets are not committed for this queue, as in broadcast and pop mode.
    pub(crate) fn skips_commits(&self, assign: AssignId) -> bool {
        self.consumers.assigned.get(&assign).is_some_and(|assigned| assigned.skips_commits)
    }

    fn query_offset(
        &mut self,
        now: Now,
        assign: AssignId,
        request: impl for<'a> FnOnce(&'a str, QueueRef<'a>) -> Request<'a>,
        is_start_offset: bool,
    ) {
        let Some(assigned) = self.consumers.assigned.get(&assign) else { return };
        let Some(group) = self.consumers.groups.get(&assigned.group).map(|group| group.name.clone()) else { return };
        let queue = assigned.queue.clone();
        let Some(address) = self.routes.master_or_any(&queue.broker).map(ToString::to_string) else {
            self.on_read_failed(now, assign, &no_broker(&queue));
            return;
        };
        let request = request(&group, QueueRef { topic: &queue.topic, queue_id: queue.id });
        let purpose = if is_start_offset { Purpose::StartOffset(assign) } else { Purpose::QueryOffset(assign) };
        let request_id =
            self.send_request(now, &address, &request, self.config.request_timeout, Urgency::Background, purpose);
        if let Some(assigned) = self.consumers.assigned.get_mut(&assign) {
            assigned.in_flight = Some(request_id);
        }
    }

    pub(crate) fn on_query_offset_response(&mut self, now: Now, assign: AssignId, response: &Response<'_>) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        assigned.in_flight = None;
        match (response.code, response.offset()) {
            (Code::SUCCESS, Ok(offset @ 0..)) => {
                assigned.committed = Some(offset as u64);
                self.start_at(now, assign, offset as u64);
                self.pull_next(now, assign);
            }
            (Code::SUCCESS, Ok(_)) | (Code::QUERY_NOT_FOUND, _) => self.start_without_offset(now, assign),
            (Code::ILLEGAL_OPERATION, _) if assigned.uses_claim() => self.wait_for_claim(now, assign),
            (Code::SUCCESS, Err(cause)) => {
                let description = format!("malformed consumer offset response for {}: {cause}", assigned.queue);
                self.on_read_failed(now, assign, &ClientError::new(ErrorKind::Malformed, description));
            }
            _ => {
                let description = format!("cannot get the group's consumer offset for {}", assigned.queue);
                self.on_read_failed(now, assign, &refused(&description, response));
            }
        }
    }

    fn start_without_offset(&mut self, now: Now, assign: AssignId) {
        if let Some(from) = self.initial_position(now, assign) {
            self.start_from(now, assign, from);
        }
    }

    /// Returns the position at which to start if the group has no offset in the queue. If that depends on a query that
    /// has not completed, returns `None` and sets the queue's timer.
    pub(super) fn initial_position(&mut self, now: Now, assign: AssignId) -> Option<StartFrom> {
        let assigned = self.consumers.assigned.get(&assign)?;
        let group = assigned.group;
        let topic = assigned.queue.topic.clone();
        let commits = !assigned.skips_commits;
        self.query_progress(now, group, &topic);
        self.start_group(now, group, &topic, commits);
        let sub = self.consumers.sub(group, &topic)?;
        let from = match sub.progress {
            _ if sub.options.from == StartFrom::First => Some(StartFrom::First),
            GroupProgress::Unknown { .. } | GroupProgress::New | GroupProgress::Starting(_) => None,
            GroupProgress::Some => Some(StartFrom::First),
            GroupProgress::None => Some(sub.options.from),
        };
        let assigned = self.consumers.assigned.get_mut(&assign)?;
        assigned.needs_progress = from.is_none();
        if assigned.needs_progress {
            self.timers.set(now.mono.plus_ms(self.config.pull_error_delay), Timer::Queue(assign));
        }
        // All messages in a queue that was created after the consumer started are new to the consumer.
        from.map(|from| if from == StartFrom::Last && !assigned.existed { StartFrom::First } else { from })
    }

    /// Resolves `from` to an offset and starts reading there.
    fn start_from(&mut self, now: Now, assign: AssignId, from: StartFrom) {
        match from {
            StartFrom::Last => self.query_offset(now, assign, |_, queue| Request::MaxOffset(queue), true),
            StartFrom::First => self.start_at_retained(now, assign, 0),
            StartFrom::Time(timestamp) => {
                let lower = Boundary::Lower;
                self.query_offset(
                    now,
                    assign,
                    |_, queue| Request::SearchOffset { queue, timestamp, boundary: lower, lite: None },
                    true,
                );
            }
        }
    }

    pub(crate) fn on_start_offset_response(&mut self, now: Now, assign: AssignId, response: &Response<'_>) {
        let Some(assigned) = self.consumers.assigned.get_mut(&assign) else { return };
        assigned.in_flight = None;
        let sub = self.consumers.groups.get(&assigned.group).and_then(|group| group.subs.get(&assigned.queue.topic));
        let tail = sub.filter(|_| assigned.seek_to.is_none()).map_or(0, |sub| sub.tail);
        match (response.code, response.offset()) {
            (Code::SUCCESS, Ok(end)) if tail > 0 => {
                self.start_at_retained(now, assign, (end.max(0) as u64).saturating_sub(tail.into()));
            }
            (Code::SUCCESS, Ok(offset)) => self.start_and_commit(now, assign, offset.max(0) as u64),
            _ => {
                let description = format!("cannot determine where to start consuming {}", assigned.queue);
                self.on_read_failed(now, assign, &refused(&description, response));
            }
        }
    }

    /// Starts reading at the first retained message from `offset` on, without reporting a gap before it.
    fn start_at_retained(&mut self, now: Now, assign: AssignId, offset: u64) {
        self.start_and_commit(now, assign, offset);
        if let Some(assigned) = self.consumers.assigned.get_mut(&assign) {
            assigned.seeks_first = true;
        }
    }

    /// Starts reading at an offset other than the group's committed offset, and commits it.
    fn start_and_commit(&mut self, now: Now, assign: AssignId, offset: u64) {
        if let Some(assigned) = self.consumers.assigned.get_mut(&assign) {
            assigned.committed = None;
        }
        self.start_at(now, assign, offset);
        // Commit now, so that the queue's next owner starts at the same offset.
        self.commit_and_pull(now, assign);
    }

    fn start_at(&mut self, now: Now, assign: AssignId, offset: u64) {
        if let Some(assigned) = self.consumers.assigned.get_mut(&assign) {
            let window = assigned.window.insert(AckWindow::new(offset));
            window.last_read = assigned.resume_at.take().and_then(|cursor| Some((offset as i64 - 1, cursor.stored?)));
            assigned.seek_to = None;
            assigned.served_at = now.mono;
            assigned.is_served = false;
            assigned.requested_at = now.mono;
            assigned.undecoded = None;
            assigned.highest_acked = 0;
            assigned.waiting_since = None;
            assigned.is_failing = false;
            assigned.seeks_first = false;
            let group = assigned.group;
            let topic = assigned.queue.topic.clone();
            self.clear_consumer_error(group, &topic);
            self.report_assignment(group, &topic, false);
        }
    }
}
