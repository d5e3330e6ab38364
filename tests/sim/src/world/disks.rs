//! Executes the store requests of brokers, with simulated latency and crashes in the middle of an operation.

use skylark_store::kept::{KeptWrite, Purpose};
use skylark_store::{CacheMiss, StoreCompletion, StoreError, StoreRequest, StoreRequestKind, Table};

use super::{Event, World};
use crate::node::Machine;
use crate::workload::topic_name;

impl World {
    /// Submits a store request to the node's simulated disk, where it completes after a random latency. The simulator
    /// also chooses at random whether the disk changes immediately or just before the completion.
    pub fn submit_store_request(&mut self, node: usize, request: StoreRequest) {
        let max_latency = self.plan.cluster.disk;
        let host = &mut self.nodes[node];
        let factor = if let StoreRequest::Write { .. } | StoreRequest::Load { .. } = request { 1 } else { 10 };
        let at = self.time + host.random.between(20, max_latency * factor) * host.disk_slowdown;
        let incarnation = host.incarnation;
        let executes_at_completion = host.random.once_in(2);
        self.oracle.on_disk_request(self.time, node, &request);
        if let StoreRequest::Write { bytes, .. } = &request {
            self.stats.bytes += bytes.len() as u64;
        }
        match (&request, self.logical_broker(node).filter(|_| !self.has_edges())) {
            (StoreRequest::Write { bytes, .. }, Some(broker)) => self.oracle.on_log_write(broker, bytes),
            (StoreRequest::DeleteSegments { new_start, .. }, Some(_)) => self.observe_log_start(node, new_start.0),
            (StoreRequest::Kept(KeptWrite::Delete(parts)), Some(broker)) => {
                self.oracle.on_parts_deleted(broker, node, parts, &self.saved_subscriptions(node));
            }
            (StoreRequest::WriteTable { table: Table::Losses, .. }, _) => self.oracle.on_losses_saved(node),
            (StoreRequest::Kept(KeptWrite::Put(_)), _) => self.cover("records kept beyond their segment"),
            (StoreRequest::Load { miss: CacheMiss::Kept(load), .. }, broker) => match load.purpose {
                Purpose::Transfer(_) => self.cover("kept records copied to a replica"),
                Purpose::Verify => {}
                Purpose::Runs(_) => self.cover("kept runs loaded from a summary"),
                _ if broker.is_some_and(|broker| self.oracle.must_keep(broker, &topic_name(0), u64::MAX)) => {
                    self.cover("kept history checked");
                }
                _ => {}
            },
            _ => {}
        }
        if let StoreRequest::Load { .. } = request {
            self.cover("cache miss loaded from disk");
        }
        if executes_at_completion {
            self.push(at, Event::Execute { node, incarnation, request: Box::new(request) });
        } else if let Some(completion) = self.execute(node, request) {
            self.push(at, Event::Complete { node, incarnation, completion: Box::new(completion) });
        }
    }

    /// Executes a store request. Returns `None` if the disk crashed during it.
    pub fn execute(&mut self, node: usize, request: StoreRequest) -> Option<StoreCompletion> {
        self.observe_store_request(node, &request);
        let host = &mut self.nodes[node];
        host.disk.set_clock(host.wall(self.time));
        let Some(Machine::Broker(_, store)) = &host.machine else { return None };
        match request {
            StoreRequest::Write { flushed, .. } => host.trailer_offsets.0 = flushed.0,
            StoreRequest::Flush => host.trailer_offsets.1 = host.trailer_offsets.0,
            _ => {}
        }
        let completion = store.execute(request);
        if host.disk.has_crashed() {
            let incarnation = host.incarnation;
            self.push(self.time, Event::Crash { node, incarnation });
            return None;
        }
        if let StoreCompletion::Stored { kind: StoreRequestKind::Flush, result: Err(_) } = completion {
            // Report the failed flush to the guarantee checker now, because the simulator may kill the process before
            // the broker sees the error.
            self.oracle.on_flush_failed(node);
        }
        Some(completion)
    }

    /// Delivers the completion of a store request to the oracle and the broker.
    pub fn complete_store_request(&mut self, node: usize, completion: StoreCompletion) {
        if let StoreCompletion::Stored { result: Err(StoreError::Full), .. } = completion {
            self.cover("disk full");
        }
        self.oracle.on_space(self.logical_broker(node).unwrap_or(node), &completion);
        let result = self.oracle.on_disk_completion(self.time, node, &completion);
        self.record_check(result);
        self.with(node, |machine, now| machine.store_completion(now, completion));
        self.retry_blocked(node);
    }
}
