//! Finds out whether a consumer group has consumed a topic before.
//!
//! The option `from` applies only to a group without progress. A group with progress reads a queue without an offset
//! from its first message, because that queue was added after the group started (DEL-1).
//!
//! A consumer with the default start needs no answer, but asks too, because the query reports an unreachable broker.
//!
//! Queues are added at the end, so the client asks each broker only about its first queue. Start offsets look like
//! progress, so a member of a new group has the brokers record them for all queues at once, before it commits any.
//!
//! Apache's broker ignores that request. If another member is faster there, this client delivers older messages than
//! `from` requests, and skips none. It asks as soon as it knows the route, which makes that rare.

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{QueueRef, Request};
use skylark_core::wire::response::Response;

use super::GroupProgress;
use crate::config::StartFrom;
use crate::connections::Urgency;
use crate::error::{ClientError, no_broker};
use crate::message::MessageQueue;
use crate::timers::Timer;
use crate::vec_map::VecSet;
use crate::{Client, GroupId, Purpose, refused};

impl Client {
    /// Asks the brokers that have not answered yet, unless the result is known or a query is in flight.
    pub(super) fn query_progress(&mut self, now: Now, id: GroupId, topic: &str) {
        let Some(group) = self.consumers.groups.get_mut(&id) else { return };
        let Some(sub) = group.subs.get_mut(topic) else { return };
        let GroupProgress::Unknown { without_offset, in_flight: in_flight @ 0 } = &mut sub.progress else { return };
        let Some(initial) = &sub.initial_queues else { return };
        let route = &self.routes.topic(topic).read;
        let is_unanswered = |queue: &&MessageQueue| queue.id == 0 && !without_offset.contains(&queue.broker);
        let queues: Vec<MessageQueue> =
            route.iter().filter(is_unanswered).filter(|queue| initial.contains(*queue)).cloned().collect();
        *in_flight = queues.len();
        if queues.is_empty() {
            sub.progress = if sub.options.from == StartFrom::First { GroupProgress::None } else { GroupProgress::New };
        }
        let name = group.name.clone();
        let version = sub.version;
        for queue in queues {
            let Some(address) = self.routes.master_or_any(&queue.broker).map(ToString::to_string) else {
                self.on_progress(now, id, &queue, version, Err(no_broker(&queue)));
                continue;
            };
            let request = Request::QueryOffset {
                group: &name,
                queue: QueueRef { topic, queue_id: queue.id },
                zero_if_none: false,
            };
            let purpose = Purpose::Progress { group: id, queue: Box::new(queue), version };
            self.send_request(now, &address, &request, self.config.request_timeout, Urgency::Background, purpose);
        }
    }

    /// Records one broker's answer. Once the result is known, starts the queues that wait for it.
    pub(crate) fn on_progress(
        &mut self,
        now: Now,
        id: GroupId,
        queue: &MessageQueue,
        version: i64,
        has_offset: Result<bool, ClientError>,
    ) {
        let Some(sub) = self.consumers.sub_mut(id, &queue.topic).filter(|sub| sub.version == version) else { return };
        let GroupProgress::Unknown { without_offset, in_flight } = &mut sub.progress else { return };
        *in_flight = in_flight.saturating_sub(1);
        match has_offset {
            Ok(true) => sub.progress = GroupProgress::Some,
            Ok(false) => {
                without_offset.push(queue.broker.clone());
                self.query_progress(now, id, &queue.topic);
            }
            // A queue that needs the result repeats the query after its backoff.
            Err(error) => return self.report_consumer_error(id, &queue.topic, &error),
        }
        self.resume_queues(now, id, &queue.topic);
    }

    /// Asks the brokers to record the start of a new group, unless that has been done.
    pub(super) fn start_group(&mut self, now: Now, id: GroupId, topic: &str, commits: bool) {
        let Some(group) = self.consumers.groups.get_mut(&id) else { return };
        let Some(sub) = group.subs.get_mut(topic).filter(|sub| sub.progress == GroupProgress::New) else { return };
        // A broker's queues are adjacent and in order. A pop records its own start.
        let mut queues: Vec<MessageQueue> = Vec::new();
        for queue in sub.initial_queues.iter().flat_map(VecSet::iter).filter(|_| commits && sub.tail == 0) {
            queues.pop_if(|last| last.broker == queue.broker);
            queues.push(queue.clone());
        }
        sub.progress = if queues.is_empty() { GroupProgress::None } else { GroupProgress::Starting(queues.len()) };
        let at = if let StartFrom::Time(at) = sub.options.from { Some(at) } else { None };
        let name = group.name.clone();
        let version = sub.version;
        for queue in queues {
            let Some(address) = self.routes.master_or_any(&queue.broker).map(ToString::to_string) else {
                self.on_group_started(now, id, topic, version);
                continue;
            };
            let request = Request::StartGroup { group: &name, last: QueueRef { topic, queue_id: queue.id }, at };
            let purpose = Purpose::StartGroup { group: id, queue: Box::new(queue), version };
            self.send_request(now, &address, &request, self.config.request_timeout, Urgency::Background, purpose);
        }
    }

    /// Records one broker's response. After a failure, each queue's owner commits the start offset itself.
    pub(crate) fn on_group_started(&mut self, now: Now, id: GroupId, topic: &str, version: i64) {
        let Some(sub) = self.consumers.sub_mut(id, topic).filter(|sub| sub.version == version) else { return };
        let GroupProgress::Starting(count) = sub.progress else { return };
        sub.progress = if count > 1 { GroupProgress::Starting(count - 1) } else { GroupProgress::None };
        self.resume_queues(now, id, topic);
    }

    fn resume_queues(&mut self, now: Now, id: GroupId, topic: &str) {
        let Some(sub) = self.consumers.sub(id, topic) else { return };
        if !matches!(sub.progress, GroupProgress::Unknown { .. } | GroupProgress::Starting(_)) {
            for assign in sub.assigned.values().copied().collect::<Vec<_>>() {
                if self.consumers.assigned.get(&assign).is_some_and(|assigned| assigned.needs_progress) {
                    self.timers.unset(&Timer::Queue(assign));
                    self.on_queue_timer(now, assign);
                }
            }
        }
    }
}

/// Returns whether a response to an offset query contains a committed offset.
pub(crate) fn parse(queue: &MessageQueue, response: &Response<'_>) -> Result<bool, ClientError> {
    match response.code {
        Code::SUCCESS => Ok(matches!(response.offset(), Ok(0..))),
        Code::QUERY_NOT_FOUND | Code::TOPIC_NOT_EXIST | Code::SUBSCRIPTION_GROUP_NOT_EXIST => Ok(false),
        _ => Err(refused(&format!("cannot get the group's consumer offset for {queue}"), response)),
    }
}
