//! Reports a topic's size, its oldest message and the retention that `plan` applies to it, for `GET_TOPIC_STORAGE`.

use crate::state::tables::topics::Topic;
use crate::{Broker, HandlerResult};
use skylark_core::ids::{Call, QueueOffset};
use skylark_core::prelude::*;
use skylark_core::time::Unix;
use skylark_core::topic_attributes::{Recovery, Retention};
use skylark_core::wire::body::drain::MOVED_QUEUE;
use skylark_core::wire::body::storage::{
    FOREVER_HOURS, LOG_LIMIT, REPLICA_INCOMPLETE, REPLICA_UNSUPPORTED, RETENTION_UNKNOWN, SYSTEM_TOPIC, TopicStorage,
};
use skylark_core::wire::reply::Reply;
use skylark_store::consume_queue::TopicKey;
use skylark_store::{CacheMiss, Store};

/// The progress of the search for a topic's oldest message, which continues after each load.
#[derive(Default)]
struct OldestSearch {
    queue_id: u32,
    offset: QueueOffset,
    oldest: Option<Unix>,
}

impl<S: Store> Broker<S> {
    pub(crate) fn topic_storage(&mut self, call: Call, name: &str) -> HandlerResult<S::LogSlice> {
        self.log.enable_topic_sizes();
        self.continue_report(call, name.into(), OldestSearch::default())
    }

    fn continue_report(&mut self, call: Call, name: String, mut search: OldestSearch) -> HandlerResult<S::LogSlice> {
        let topic = self.existing_topic(&name)?;
        let key = topic.key;
        let read_queues = topic.config.read_queues as u32;
        while search.queue_id < self.log.queues().queue_count(key) {
            if (search.queue_id < read_queues || self.is_moved_queue(&name, search.queue_id))
                && let Err(missing) = self.find_oldest_in_queue(key, &mut search)
            {
                self.park_load(missing, call, move |broker, _, _| broker.continue_report(call, name, search));
                return Ok(None);
            }
            search.queue_id += 1;
            search.offset = 0;
        }
        Ok(Some(Reply::Body(self.describe_storage(self.existing_topic(&name)?, search.oldest).encode())))
    }

    fn find_oldest_in_queue(&mut self, topic: TopicKey, search: &mut OldestSearch) -> Result<(), CacheMiss> {
        let bounds = self.served_bounds(topic, search.queue_id)?;
        // A corrupt record has no store time.
        for offset in search.offset.max(bounds.min)..bounds.max {
            search.offset = offset;
            if let Some(at) = self.log.stored_at(topic, search.queue_id, offset)? {
                search.oldest = Some(search.oldest.map_or(at, |oldest| oldest.min(at)));
                break;
            }
        }
        Ok(())
    }

    fn describe_storage(&self, Topic { config, key, policy, .. }: &Topic, oldest: Option<Unix>) -> TopicStorage {
        let name = &*config.name;
        let kept_bytes = self.log.kept_record_bytes(*key);
        let max_log_bytes = Some(self.config.max_log_bytes).filter(|bytes| *bytes > 0);
        let problem = if self.is_system_topic(name) {
            Some(SYSTEM_TOPIC)
        } else if policy.recovery == Some(Recovery::UNKNOWN) {
            Some(RETENTION_UNKNOWN)
        } else if !self.replicas_can_keep() {
            Some(if self.log.kept().is_empty() { REPLICA_UNSUPPORTED } else { REPLICA_INCOMPLETE })
        } else {
            max_log_bytes.filter(|limit| policy.reserve_bytes >= Some(*limit)).map(|_| LOG_LIMIT)
        };
        let can_keep = !matches!(problem, Some(SYSTEM_TOPIC | REPLICA_UNSUPPORTED));
        let default_ms = self.default_retention_ms();
        let retention = if policy.has_retention() { policy.retention() } else { self.retentions_of(name).current };
        let age_ms = retention.max_age_ms(default_ms).min(if can_keep { i64::MAX } else { default_ms });
        let covers_topic = |held: &String| held.split('/').next() == Some(name);
        let holds =
            self.active_holds().filter(|hold| hold.topics.iter().any(covers_topic) || self.is_held_by(hold, name));
        let moved = self.is_moved_queue(name, MOVED_QUEUE).then(|| self.log.queues().bounds(*key, MOVED_QUEUE));
        TopicStorage {
            bytes: self.log.stored_bytes(*key),
            default_retention_ms: Some(Retention::default().max_age_ms(default_ms)),
            recoverable_until: policy.recovery.filter(|it| *it != Recovery::UNKNOWN).map(|recovery| recovery.until),
            holds: holds.map(|hold| hold.group.clone()).collect(),
            keeps_owed: (!policy.has_retention() && !self.config.retention.expires_owed() && self.can_be_owed(name))
                .then_some(true),
            kept_bytes,
            max_log_bytes,
            moved_messages: moved.map(|bounds| bounds.max - bounds.min).filter(|count| *count > 0),
            now: Some(self.now.wall.0),
            oldest_stored_at: oldest.map(|at| at.0),
            is_own_retention: can_keep && retention.is_set() || policy.reserve_ms == Some(age_ms),
            retention_bytes: retention.bytes.filter(|_| can_keep),
            retention_ms: Some(age_ms).filter(|ms| *ms < FOREVER_HOURS * 3_600_000),
            retention_problem: problem
                .filter(|_| policy.has_retention() || policy.recovery.is_some() || kept_bytes > 0)
                .map(String::from),
        }
    }
}
