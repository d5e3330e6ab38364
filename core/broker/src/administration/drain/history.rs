//! Receives the history of a draining broker in incoming queues, and then adds them to their topic as read-only queues.
//!
//! Invariant: a copy is stored only at the offset that it names, so a repeated import stores nothing.

use skylark_core::prelude::*;
use skylark_core::record::properties as p;
use skylark_core::record::{NewRecord, Record};
use skylark_core::time::Now;
use skylark_core::topic_attributes::{Recovery, TopicPolicy, set_attribute, set_recovery};
use skylark_core::wire::body::drain::{DrainStep, MOVED_QUEUE};
use skylark_core::wire::body::transfer::{
    HISTORY_ORIGINS, HistoryOrigin, INCOMING_QUEUES, IncomingQueue, add_fences, fences,
};
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::types::TopicConfig;
use skylark_store::Store;

use super::steps::conflict;
use crate::Broker;
use crate::state::put::PutError;
use crate::state::tables::topics::{MAX_QUEUES, check_name};

impl<S: Store> Broker<S> {
    /// Gives each listed queue of the source an incoming queue, unless it has one. Takes over the source's fences, and
    /// the retention that still protects its recoverable messages.
    pub(super) fn expect_history(&mut self, step: &DrainStep) -> Result<(), Refusal> {
        check_name("broker", &step.broker)?;
        let topic = self.existing_topic(&step.topic)?;
        let mut queues: Vec<_> = IncomingQueue::list(&topic.config.attributes).collect();
        let count = topic.config.read_queues.max(topic.config.write_queues) as u32;
        let first = queues.iter().map(|queue| queue.id + 1).fold(count, u32::max);
        // The queue of moved lite messages must stay beyond the topic's queues.
        let end = if count > MOVED_QUEUE { MAX_QUEUES as u32 } else { MOVED_QUEUE };
        let stored = self.log.queues();
        let mut unused =
            (first..end).filter(|id| stored.bounds(topic.key, *id).min == stored.next_offset(topic.key, *id));
        for source_id in step.offsets.iter().map(|position| position.queue_id) {
            if queues.iter().all(|queue| (queue.source, queue.source_id) != (&step.broker, source_id)) {
                let id = unused.next().ok_or_else(|| {
                    let remark = format!(
                        "cannot move the history of [{}]: the topic would have more than {end} queues on broker {}; give it fewer queues there",
                        step.topic, self.config.name
                    );
                    Refusal::new(Code::INVALID_PARAMETER, remark)
                })?;
                queues.push(IncomingQueue { id, source: &step.broker, source_id });
            }
        }
        let mut origins: Vec<_> = HistoryOrigin::list(&topic.config.attributes).collect();
        for IncomingQueue { id, source_id, .. } in queues.iter().copied().filter(|it| it.source == step.broker) {
            if let Some(end) = step.offsets.iter().find(|position| position.queue_id == source_id) {
                origins.retain(|origin| origin.id != id);
                origins.push(HistoryOrigin { id, source: step.broker.clone(), source_id, source_end: end.offset });
            }
        }
        let mut attributes = topic.config.attributes.clone();
        set_attribute(&mut attributes, INCOMING_QUEUES, &IncomingQueue::format(queues.into_iter()));
        set_attribute(&mut attributes, HISTORY_ORIGINS, &HistoryOrigin::format(&origins));
        add_fences(&mut attributes, fences(&step.attributes));
        if let Some(moved) = TopicPolicy::of(&step.attributes).recovery {
            let own = topic.policy.recovery.unwrap_or(moved);
            let retention = own.retention.union(moved.retention, self.default_retention_ms());
            set_recovery(&mut attributes, Some(Recovery { retention, until: own.until.max(moved.until) }));
        }
        if !self.tables.topics.has_drain_topic() {
            self.set_drain_values(&[]);
        }
        let values: Vec<_> = attributes.iter().map(|(name, value)| (&**name, &**value)).collect();
        self.set_attributes(&step.topic, &values);
        self.record_arrival(&step.topic, step.since);
        Ok(())
    }

    /// Stores a copy that names its incoming queue and its offset there.
    pub(super) fn import_history(&mut self, source: &str, record: &Record<'_>) -> Result<(), PutError> {
        let key = self.existing_topic(record.topic)?.key;
        let id = record.queue_id as u32;
        let next = self.log.queues().next_offset(key, id);
        if !self.incoming_queues(record.topic, source).contains(&id) || record.queue_offset as u64 > next {
            return Err(conflict(&format!("queue {id} of [{}] does not expect this history", record.topic)).into());
        }
        if (record.queue_offset as u64) < next {
            return Ok(());
        }
        // A lite message is already in its lite topic, which has moved by itself.
        let dropped = [p::CRC32, p::LANE_ENTRY, p::MULTI_DISPATCH, p::MULTI_QUEUE_OFFSET, p::LITE_FIRST];
        self.append_import(&NewRecord::from_record(record, &p::without(record.properties, &dropped)))
    }

    /// Adds the incoming queues of a source to the topic's read queues.
    pub(super) fn adopt_history(&mut self, now: Now, step: &DrainStep) -> Result<(), Refusal> {
        if let Some(last) = self.incoming_queues(&step.topic, &step.broker).into_iter().max() {
            let config = self.existing_topic(&step.topic)?.config.clone();
            self.set_topic(now, TopicConfig { read_queues: last as i32 + 1, ..config });
        }
        Ok(())
    }

    pub(super) fn incoming_queues(&self, topic: &str, source: &str) -> Vec<u32> {
        let queues = self.topic_config(topic).into_iter().flat_map(|config| IncomingQueue::list(&config.attributes));
        queues.filter(|queue| queue.source == source).map(|queue| queue.id).collect()
    }
}
