//! Resets a consumer group's offsets at an operator's request.
//!
//! Apache RocketMQ has two modes. In a server-side reset (the default), the broker sets the offsets, ignores commits
//! until each queue's next pull, and returns the new offset in that pull's response. No consumer has to be online. In a
//! client-side reset, the broker sends the offsets to the consumers, which commit them. Both modes look up the target
//! offset of every queue before applying any.

use crate::commit::IfUnsaved;
use crate::messaging::consume::offsets::ResetTarget;
use crate::state::refusals::not_master;
use crate::{Broker, HandlerResult};
use skylark_core::ids::{Call, ConnId};
use skylark_core::ordered::OrdMap;
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::wire::body::MessageQueue;
use skylark_core::wire::body::consume_stats::{encode_queue_offset_list, encode_queue_offsets};
use skylark_core::wire::codes::Code;
use skylark_core::wire::encode;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Admin, Body, Boundary, Request};
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

/// An offset reset whose target offsets are being looked up.
#[derive(Debug)]
pub struct PendingReset {
    pub call: Call,
    group: String,
    topic: String,
    key: TopicKey,
    queues: Vec<u32>,
    /// The target offsets found so far, in the order of `queues`.
    offsets: Vec<i64>,
    at: i64,
    force: bool,
}

impl<S: Store> Broker<S> {
    pub(crate) fn reset_offset(
        &mut self,
        call: Call,
        group: &str,
        topic: &str,
        to: ResetTarget,
    ) -> HandlerResult<S::LogSlice> {
        if self.is_lite_reset(group, topic) {
            return self.reset_lite_offsets(call, group, topic, to);
        }
        let group = group.to_owned();
        let name = topic.to_owned();
        self.with_current_bounds(call, &|other| other == topic, move |broker| {
            broker.start_reset(call, &group, &name, to)
        })
    }

    fn start_reset(&mut self, call: Call, group: &str, topic: &str, to: ResetTarget) -> HandlerResult<S::LogSlice> {
        let entry = self.existing_topic(topic)?;
        let key = entry.key;
        let config = &entry.config;
        let count = if self.config.server_side_reset { config.read_queues } else { config.write_queues };
        if self.config.server_side_reset && self.tables.groups.get(group).is_none() {
            let reason = format!("consumer group [{}] does not exist on this broker", group.escape_debug());
            return Err(Refusal::new(Code::SUBSCRIPTION_GROUP_NOT_EXIST, reason));
        }
        let all = to.queue_id < 0;
        if !all && to.queue_id >= count {
            let reason =
                format!("queue {} of topic [{topic}] does not exist: the topic has {count} queues", to.queue_id);
            return Err(Refusal::new(Code::INVALID_PARAMETER, reason));
        }
        let queues: Vec<u32> = if all { (0..count as u32).collect() } else { alloc::vec![to.queue_id as u32] };
        let mut offsets = Vec::with_capacity(queues.len());
        if !all && to.offset != -1 {
            let bounds = self.known_bounds(key, queues[0]);
            if !(bounds.min as i64..=bounds.max as i64).contains(&to.offset) {
                let min = bounds.min;
                let max = bounds.max;
                let reason = format!("Target offset {} not in consume queue range [{min}-{max}]", to.offset);
                return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
            }
            offsets.push(to.offset);
        }
        let group = group.to_owned();
        let topic = topic.to_owned();
        self.run_reset(PendingReset { call, group, topic, key, queues, offsets, at: to.at, force: to.force })
    }

    pub(crate) fn run_reset(&mut self, mut reset: PendingReset) -> HandlerResult<S::LogSlice> {
        while let Some(id) = reset.queues.get(reset.offsets.len()) {
            let offset = if reset.at < 0 {
                Ok(self.log.queues().bounds(reset.key, *id).max as i64)
            } else {
                self.log.offset_at((reset.key, *id), Unix(reset.at), Boundary::Lower, &mut OrdMap::new())
            };
            match offset {
                Ok(offset) => reset.offsets.push(offset.max(self.expired_end(reset.key, *id) as i64)),
                Err(missing) => {
                    self.park_load(missing, reset.call, move |broker, _, _| broker.run_reset(reset));
                    return Ok(None);
                }
            }
        }
        // The broker may have lost the leadership while the request waited for storage.
        if self.is_raft_follower() {
            return Err(not_master());
        }
        let PendingReset { group, topic, queues, offsets, .. } = &reset;
        let mut targets: Vec<(u32, i64)> = queues.iter().copied().zip(offsets.iter().copied()).collect();
        self.tables.offsets.count_reset();
        if self.config.server_side_reset {
            for (id, offset) in &targets {
                self.tables.offsets.reset(self.config.max_offsets, group, topic, *id, *offset)?;
            }
        } else {
            for (id, offset) in &mut targets {
                let current = self.tables.offsets.get(group, topic, *id).ok_or_else(|| {
                    let reason = format!(
                        "THe consumer group <{}> not exist: cannot reset the offset of queue {id}, because the group has no committed offset for that queue",
                        group.escape_debug()
                    );
                    Refusal::new(Code::SYSTEM_ERROR, reason)
                })?;
                *offset = if reset.force { *offset } else { current.min(*offset) };
            }
            self.send_client_reset((group, topic), (reset.at, reset.force), &targets)?;
        }
        self.record_offset_reset(group, topic, !self.config.server_side_reset);
        if self.config.server_side_reset {
            for id in queues {
                self.on_queue_unblocked(self.now, &(group.clone(), topic.clone(), *id));
            }
        }
        let body = encode_queue_offsets(&self.with_message_queues(topic, &targets));
        self.save_position(group, topic);
        self.reply_when_position_is_durable(reset.call, Reply::Body(body), (group, topic), IfUnsaved::Refuse)
    }

    fn with_message_queues(&self, topic: &str, targets: &[(u32, i64)]) -> Vec<(MessageQueue, i64)> {
        targets.iter().map(|(id, offset)| (self.message_queue(topic, *id), *offset)).collect()
    }

    /// Sends the new offsets to a group's connected consumers. Fails if none is online.
    pub(crate) fn send_client_reset(
        &mut self,
        (group, topic): (&str, &str),
        (timestamp, force): (i64, bool),
        targets: &[(u32, i64)],
    ) -> Result<(), Refusal> {
        let connected = self.clients.groups.consumers(group);
        let members: Vec<(ConnId, bool)> = connected
            .into_iter()
            .flat_map(|group| group.members().map(|(conn, member)| (conn, member.language == "CPP")))
            .collect();
        if members.is_empty() {
            let reason = format!(
                "Consumer not online, so can not reset offset, Group: {group} Topic: {topic}; start a consumer in the group and retry, or set useServerSideResetOffset=true on the broker"
            );
            return Err(Refusal::new(Code::CONSUMER_NOT_ONLINE, reason));
        }
        let table = self.with_message_queues(topic, targets);
        let bodies = [encode_queue_offsets(&table), encode_queue_offset_list(&table)];
        for (conn, wants_list) in members {
            let offsets = Body(&bodies[usize::from(wants_list)]);
            let request = Admin::ResetClient { group, topic, timestamp, force, offsets };
            let mut frame = Vec::new();
            encode::request(&Request::Admin(request), self.links.next_request_id(), true, &mut frame);
            self.out.push_back(Output::SendFrame { conn, frame });
        }
        Ok(())
    }
}
