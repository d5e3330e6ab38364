//! Handles queue lock and unlock requests (codes 41 and 42) from orderly consumers. `clients::locks` holds the lock
//! table.

use skylark_core::config::limit_reached;
use skylark_core::ids::{Call, ConnId};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::body::{LockRequest, MessageQueue, consumers};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

use crate::state::refusals::bad_body;
use crate::{Broker, HandlerResult};

impl<S: Store> Broker<S> {
    /// Locks or unlocks queues, ignoring those that are not on this broker. The response to a lock request lists the
    /// queues that the client now holds.
    pub(crate) fn lock_queues(&mut self, now: Now, call: Call, body: &[u8], lock: bool) -> HandlerResult<S::LogSlice> {
        let request = LockRequest::decode(body).map_err(|error| bad_body("lock", &error))?;
        if request.client_id.is_empty() {
            return Err(Refusal::new(Code::INVALID_PARAMETER, "invalid lock request: clientId is empty"));
        }
        self.check_lock_request(&request.client_id)?;
        let group = &request.group;
        self.tables.groups.get_or_create(&self.config, now.wall, group)?;
        let mut queues = Vec::new();
        for queue in &request.queues {
            let topic = self.tables.topics.get(&queue.topic).filter(|_| queue.broker == self.config.name);
            let count = topic.map_or(0, |topic| topic.config.read_queues.max(topic.config.write_queues));
            if let Some(topic) = topic.filter(|_| (0..count).contains(&queue.queue_id)) {
                queues.push(((topic.key, queue.queue_id as u32), queue));
            }
        }
        let client = &request.client_id;
        if !lock {
            for (key, _) in queues {
                self.unlock_queue(now, group, key, client);
                self.release_queue(call.conn, &(group.as_str().into(), key.0, key.1));
            }
            return Ok(Some(Reply::Done));
        }
        // A renewal adds no entry, so it succeeds even if the table is full.
        let added = queues.iter().filter(|(key, _)| !self.clients.locks.contains(group, *key)).count();
        let max = self.config.max_locks;
        if added > 0 && self.clients.locks.len() + added > max {
            return Err(limit_reached(
                "queue locks",
                max,
                "maxLocks",
                "reduce the number of consumer groups that consume in order",
            ));
        }
        let knows_all = self.knows_all_locks() && self.clients.locks.incomplete_until.is_none_or(|at| at <= now.mono);
        queues.retain(|((_, id), queue)| !self.has_missed_skip(group, &queue.topic, *id));
        queues.retain(|(key, queue)| {
            let claimant = self.clients.claims.holder(&(group.as_str().into(), key.0, key.1));
            let is_claimed = claimant.is_some_and(|conn| conn != call.conn && self.is_member(conn, group));
            self.clients.locks.contains(group, *key)
                || !(is_claimed || self.has_ordered_batch(group, &queue.topic, key.1))
        });
        let locks = &mut self.clients.locks;
        for (key, _) in queues.iter().filter(|_| self.config.in_browser) {
            let holder = locks.holder(group, *key).filter(|holder| holder != client);
            self.out.extend(holder.map(|holder| Output::Event(ServerEvent::LocksWanted { holder: holder.into() })));
        }
        queues
            .retain(|(key, _)| (knows_all || locks.contains(group, *key)) && locks.lock(now.mono, group, *key, client));
        for (key, _) in &queues {
            self.replicate_lock(group, *key, client, true);
        }
        if self.saves_locks() {
            let queues = queues.into_iter().map(|(key, queue)| (key, queue.clone())).collect();
            return Ok(self.grant_when_saved(call, group, client, queues));
        }
        let locked: Vec<MessageQueue> = queues.into_iter().map(|(_, queue)| queue.clone()).collect();
        let reply = Reply::Body(consumers::encode_locked_queues(&locked));
        if locked.is_empty() { Ok(Some(reply)) } else { self.reply_when_committed(call, reply) }
    }

    fn unlock_queue(&mut self, now: Now, group: &str, queue: (TopicKey, u32), client: &str) {
        if self.clients.locks.unlock(now.mono, group, queue, client) {
            self.replicate_lock(group, queue, client, false);
            self.save_locks();
        }
    }

    /// Releases the locks of a client that no longer exists.
    pub fn release_locks(&mut self, now: Now, client: &str) {
        let held: Vec<_> = self.clients.locks.held().map(|(group, queue, _)| (String::from(group), queue)).collect();
        for (group, queue) in held {
            self.unlock_queue(now, &group, queue, client);
        }
    }

    /// Refuses an offset commit from this connection if another consumer holds or recently held the queue's lock
    /// (ORD-4).
    pub(crate) fn check_lock_holder(
        &self,
        conn: ConnId,
        group: &str,
        topic: &str,
        queue: (TopicKey, u32),
    ) -> Result<(), Refusal> {
        let Some(members) = self.clients.groups.consumers(group) else { return Ok(()) };
        let Some(client) = members.client_of(conn) else { return Ok(()) };
        let is_member = |client: &str| members.conn_of(client).is_some();
        let Some(other) = self.clients.locks.conflicting_holder(self.now.mono, group, queue, client, is_member) else {
            return Ok(());
        };
        let remark = format!(
            "cannot commit the offset: client [{}] lost the lock on queue {} of topic [{topic}] to client [{}]; lock the queue again",
            client.escape_debug(),
            queue.1,
            other.escape_debug()
        );
        Err(Refusal::new(Code::ILLEGAL_OPERATION, remark))
    }

    /// Returns `true` once if the holder of a queue's lock has not learned that an operator has skipped its message.
    pub(crate) fn has_missed_skip(&mut self, group: &str, topic: &str, id: u32) -> bool {
        self.tables.offsets.has_pending_reset(group, topic, id)
            && self.observations.heads.remove(&(group.into(), topic.into(), id)).is_some_and(|head| head.is_skipped)
    }
}
