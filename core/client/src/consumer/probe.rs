//! Finds dead connections with short requests, because a long poll reveals one only when it ends.
//!
//! A slow download can delay a probe too. A periodic probe that times out therefore only refreshes the route, and the
//! connection closes once the route names another node.

use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::request::{QueueRef, Request};

use crate::connections::Urgency;
use crate::message::MessageQueue;
use crate::timers::{PROBE_INTERVAL_MS, Timer};
use crate::{Client, Purpose};

impl Client {
    /// Returns each address from which the client reads, with one of its queues.
    pub(crate) fn read_sources(&self) -> Vec<(String, MessageQueue)> {
        let mut sources: Vec<(String, MessageQueue)> = Vec::new();
        for assigned in self.consumers.assigned.values() {
            if let Some((address, _)) = self.routes.pull_address(&assigned.queue.broker, assigned.suggested)
                && sources.iter().all(|(other, _)| other != address)
            {
                sources.push((address.into(), assigned.queue.clone()));
            }
        }
        sources
    }

    /// Probes the brokers that are being read. The periodic probe skips those that have no replica to fail over to.
    pub(crate) fn probe_readers(&mut self, now: Now, is_periodic: bool) {
        self.timers.set(now.mono.plus_ms(PROBE_INTERVAL_MS), Timer::Probe);
        for (address, queue) in self.read_sources() {
            if !is_periodic {
                self.probe(now, &address, &queue, Purpose::Notify);
            } else if self.routes.is_replicated(&queue.broker) {
                self.probe(now, &address, &queue, Purpose::Probe(queue.topic.clone()));
            }
        }
    }

    /// Probes those of the `earlier` sources that a new route has replaced, and that still hold a request.
    pub(crate) fn probe_replaced(&mut self, now: Now, earlier: Vec<(String, MessageQueue)>) {
        let current = self.read_sources();
        for (address, queue) in earlier {
            if current.iter().all(|(other, _)| *other != address) && self.connections.is_busy(&address) {
                self.probe(now, &address, &queue, Purpose::Notify);
            }
        }
    }

    fn probe(&mut self, now: Now, address: &str, queue: &MessageQueue, purpose: Purpose) {
        let request = Request::MaxOffset(QueueRef { topic: &queue.topic, queue_id: 0 });
        self.send_request(now, address, &request, self.config.request_timeout, Urgency::Background, purpose);
    }
}
