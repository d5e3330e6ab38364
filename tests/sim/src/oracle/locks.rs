//! Checks that a broker never grants a queue lock while another client may still rely on its lock (ORD-4).

use std::collections::BTreeMap;

use skylark_core::ids::Call;
use skylark_core::wire::body::{LockRequest, MessageQueue, locked_queues};
use skylark_core::wire::reply::Reply;

use super::{CheckResult, Oracle};

/// Time for which a client relies on a lock after it was granted or renewed, in microseconds.
const LOCK_VALIDITY_US: u64 = 30_000_000;
/// Time after which a client ignores the response to a lock request, in microseconds.
const REQUEST_TIMEOUT_US: u64 = 3_000_000;

/// Identifies a lock: consumer group, broker name, topic and queue id.
type LockKey = (String, String, String, i32);

#[derive(Debug, Default)]
pub(super) struct Locks {
    /// The lock requests that await a response and their arrival times, by connection and request id.
    pending: BTreeMap<(u64, i32), (u64, LockRequest)>,
    grants: BTreeMap<LockKey, Grant>,
}

/// The latest grant or renewal of a lock.
#[derive(Debug)]
struct Grant {
    broker: usize,
    client: String,
    time: u64,
    is_released: bool,
}

impl Locks {
    pub(super) fn on_lock_request(&mut self, time: u64, call: &Call, request: LockRequest) {
        self.pending.retain(|_, (arrived_at, _)| time <= *arrived_at + REQUEST_TIMEOUT_US);
        self.pending.insert((call.conn.0, call.opaque), (time, request));
    }

    /// Records that a client no longer relies on its locks, including those whose grant is still pending.
    pub(super) fn on_unlock_request(&mut self, request: &LockRequest) {
        for queue in &request.queues {
            if let Some(grant) = self.grants.get_mut(&lock_key(&request.group, queue)) {
                grant.is_released |= grant.client == request.client_id;
            }
        }
        for (_, pending) in self.pending.values_mut().filter(|(_, pending)| pending.client_id == request.client_id) {
            pending.queues.retain(|queue| !request.queues.contains(queue));
        }
    }
}

impl Oracle {
    /// Records that a single broker continues with an empty disk or a backup, so that no record of its grants remains.
    pub fn on_lock_file_lost(&mut self, broker: usize) {
        self.locks.grants.retain(|_, grant| grant.broker != broker);
    }

    /// Checks the locks that `reply` grants, if it is the response of `broker` to a lock request.
    pub fn check_lock_response<L>(&mut self, time: u64, broker: usize, call: &Call, reply: &Reply<L>) -> CheckResult {
        let request = self.locks.pending.remove(&(call.conn.0, call.opaque));
        let request = request.filter(|(arrived_at, _)| time <= arrived_at + REQUEST_TIMEOUT_US);
        let (Some((_, request)), Reply::Body(body)) = (request, reply) else { return Ok(()) };
        for queue in locked_queues(body).unwrap_or_default().iter().filter(|queue| request.queues.contains(queue)) {
            let grant = Grant { broker, client: request.client_id.clone(), time, is_released: false };
            let previous = self.locks.grants.insert(lock_key(&request.group, queue), grant);
            let Some(previous) = previous.filter(|previous| previous.client != request.client_id) else { continue };
            self.coverage.hit_if(self.uses_raft, "queue lock changed holder in a Raft group");
            if !previous.is_released && time < previous.time + LOCK_VALIDITY_US {
                let client = &request.client_id;
                let holder = previous.client;
                let age_ms = (time - previous.time) / 1000;
                return Err((
                    "ORD-4",
                    format!("{client} got the lock on {queue:?}, which {holder} locked {age_ms} ms ago"),
                ));
            }
        }
        Ok(())
    }
}

fn lock_key(group: &str, queue: &MessageQueue) -> LockKey {
    (group.into(), queue.broker.clone(), queue.topic.clone(), queue.queue_id)
}
