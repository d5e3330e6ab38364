//! Transfers the next offsets of the queues that retention has emptied. A replica that has skipped part of the log has no
//! record of those queues, and would reuse their offsets after a failover (ORD-1).

use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::body::{EmptyQueue, RaftMeta};
use skylark_store::Store;
use skylark_store::consume_queue::ConsumeQueues;
use skylark_store::light::LightQueues;

use super::Log;

impl<S: Store, A> Log<S, A> {
    /// Encodes the offsets for a replica.
    pub fn encode_empty_queues(&self) -> Vec<u8> {
        let ordinary =
            self.queues.emptied().map(|(topic, queue, next)| EmptyQueue { topic: topic.into(), queue, next });
        let light = self.light.ends().into_iter().map(|(name, end)| EmptyQueue::light(&name, end));
        let empty_queues = ordinary.chain(light).collect();
        RaftMeta { empty_queues, keeps_records: true, ..RaftMeta::default() }.to_file()
    }

    /// Applies the offsets that a slave has received from its master.
    pub fn restore_empty_queues(&mut self, received: &RaftMeta, now: Now) {
        restore_empty_queues(&mut self.queues, &mut self.light, Some(received), now);
        self.request_checkpoint(now);
    }
}

/// Restores the next offset of each queue that has no messages left in the local log.
pub fn restore_empty_queues(queues: &mut ConsumeQueues, light: &mut LightQueues, saved: Option<&RaftMeta>, now: Now) {
    let emptied = saved.iter().flat_map(|meta| &meta.empty_queues);
    for empty in emptied.filter(|_| !planted(Bug::EmptiedQueuesAgain)) {
        if let Some(name) = empty.light_name() {
            light.restore_end(name, empty.next, now.wall);
        } else {
            let key = queues.intern(&empty.topic);
            queues.advance_empty(key, empty.queue, empty.next);
        }
    }
}
