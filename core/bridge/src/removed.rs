//! Counts the messages in the source queues at and above `readQueueNums`, which a drain must not leave behind.
//!
//! No route lists these queues and no broker serves pulls from them, but brokers report their offsets.

use skylark_core::prelude::*;
use skylark_core::time::Instant;
use skylark_core::wire::body::bridge::BridgeState;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{QueueRef, Request};
use skylark_core::wire::response::Response;

use crate::cluster::{Fault, Owner, Ticket};
use crate::context::Context;
use crate::topic::Names;

/// The number of consecutive unused queues that ends a scan. Apache's broker responds for any queue ID.
const MAX_UNUSED: i32 = 64;
/// The delay before a failed request, or a scan that found messages, is repeated, in ms.
const RETRY_MS: u64 = 10_000;

/// The scan of one topic on one broker.
#[derive(Debug)]
pub struct Scan {
    pub broker: String,
    pub read_queues: i32,
    /// The time of the next request, or `None` once the scan has ended without finding a message.
    pub due_at: Option<Instant>,
    pub fault: Option<Fault>,
    pub ticket: Option<Ticket>,
    queue_id: i32,
    step: RemovalStep,
    /// The queue count that includes the last used queue.
    used_queues: i32,
    messages: i64,
}

/// The next request about the current queue.
#[derive(Clone, Copy, Debug)]
enum RemovalStep {
    End,
    /// The queue has this positive maximum offset.
    Start(i64),
    /// The offsets span this many messages. Apache RocketMQ 4 does not raise the minimum of a queue whose messages have
    /// all expired, but reports the store time -1.
    FirstStoreTime(i64),
}

impl Scan {
    pub const fn new(broker: String, read_queues: i32) -> Self {
        Self {
            broker,
            read_queues,
            due_at: Some(Instant(0)),
            fault: None,
            ticket: None,
            queue_id: read_queues,
            step: RemovalStep::End,
            used_queues: read_queues,
            messages: 0,
        }
    }

    pub fn advance(&mut self, cx: &mut Context, names: &Names, owner: Owner) {
        let now = cx.now;
        let cluster = cx.cluster_mut(names.side);
        if self.due_at.is_none_or(|at| now.mono < at) {
            return;
        }
        self.due_at = Some(now.mono.plus_ms(RETRY_MS));
        let Some(address) = cluster.routes.master(&self.broker).cloned() else { return };
        let queue = QueueRef { topic: &names.source_queue, queue_id: self.queue_id };
        let request = match self.step {
            RemovalStep::End => Request::MaxOffset(queue),
            RemovalStep::Start(_) => Request::MinOffset(queue),
            RemovalStep::FirstStoreTime(_) => Request::EarliestStoreTime(queue),
        };
        self.ticket = Some(cluster.send(now, &address, &request, owner));
    }

    pub fn on_response(&mut self, names: &Names, response: &Response<'_>) {
        let source = format!("topic '{}' on {} broker '{}'", names.source_queue, names.side, self.broker);
        let next = self.queue_id.saturating_add(1);
        match (self.step, response.offset().ok().filter(|_| response.is_success())) {
            // A Skylark broker refuses this request for a removed queue, and its minimum is exact.
            (RemovalStep::FirstStoreTime(count), _) => {
                if !response.is_success() || response.timestamp().ok() != Some(-1) {
                    self.messages = self.messages.saturating_add(count);
                }
                self.step = RemovalStep::End;
                self.queue_id = next;
                self.used_queues = next;
            }
            (RemovalStep::Start(end), Some(start)) => {
                self.step = RemovalStep::FirstStoreTime(end - start.clamp(0, end));
            }
            (RemovalStep::End, Some(end @ 1..)) => self.step = RemovalStep::Start(end),
            (RemovalStep::End, Some(_)) => self.queue_id = next,
            // A Skylark broker refuses the first queue that it has never stored.
            (_, None) if response.code == Code::INVALID_PARAMETER => self.queue_id = i32::MAX,
            (_, None) => {
                let request = format!("cannot check the removed queues of {source}");
                self.fault = Some(Fault::refused(&request, response, "the bridge needs Sub on the topic"));
                return;
            }
        }
        if self.queue_id < self.used_queues.saturating_add(MAX_UNUSED) {
            self.due_at = Some(Instant(0));
            return;
        }
        let messages = self.messages;
        let count = self.used_queues;
        let fault = (messages > 0).then(|| {
            let message = format!(
                "{source} has messages in removed queues ({messages} in total); raise readQueueNums to {count}"
            );
            Fault::new(BridgeState::Paused, message)
        });
        let due_at = self.due_at.filter(|_| messages > 0);
        *self = Self { due_at, fault, ..Self::new(core::mem::take(&mut self.broker), self.read_queues) };
    }
}
