//! Starts a queue above offset 0, so that migrated messages keep their offsets.
//!
//! A *start marker* is an empty record at the offset before the first one. Replicas, archives and recovery therefore learn
//! the start from the log, also if the queue never gets a message.

use crate::Broker;
use crate::state::put::PutError;
use crate::state::tables::topics::check_sendable;
use skylark_core::ids::Call;
use skylark_core::record::NewRecord;
use skylark_core::record::delivery::{START_MARKER, START_TAG};
use skylark_core::record::properties::SystemProperties;
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::QueueRef;
use skylark_store::Store;
use skylark_store::recovery::MAX_OFFSET;

impl<S: Store> Broker<S> {
    /// Changes nothing if the queue has been used, because an offset is never reused or skipped (ORD-1).
    pub(crate) fn start_queue(
        &mut self,
        now: Now,
        call: Call,
        QueueRef { topic, queue_id }: QueueRef<'_>,
        offset: i64,
    ) -> Result<(), PutError> {
        self.check_writable()?;
        check_sendable(topic)?;
        let existing = self.existing_topic(topic)?;
        if !(0..existing.config.read_queues).contains(&queue_id) || !(1..MAX_OFFSET / 2).contains(&(offset as u64)) {
            let remark = "cannot start the queue: name an existing queue, and an offset above 0 and below 2^57";
            return Err(Refusal::new(Code::INVALID_PARAMETER, remark).into());
        }
        let key = existing.key;
        let id = queue_id as u32;
        if self.log.queues().next_offset(key, id) == 0 {
            let marker = NewRecord {
                queue_id,
                prepared_offset: START_MARKER,
                ..NewRecord::internal(topic, self.config.host, now.wall)
            };
            let len = marker.size()?;
            self.log.queues_mut().advance_next_offset(key, id, offset as u64 - 1);
            let result = self.log.append((key, id), &mut [(marker, START_TAG, &SystemProperties::parse(""))], len);
            result.inspect_err(|_| self.log.queues_mut().unassign_offset(key, id, 0))?;
        }
        self.reply_when_log_is_durable(now, call);
        Ok(())
    }
}
