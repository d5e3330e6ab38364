//! Decodes the records in a broker's response into a [`Batch`] of messages. It validates each record, decompresses
//! bodies, and unpacks inner batches (single records that contain several messages).
//!
//! An invalid record is an error and is never skipped. A message whose body cannot be decompressed is still delivered,
//! with an error in place of the body. The decompressed size is limited (SEC-9).

use alloc::sync::Arc;

use skylark_core::prelude::*;
use skylark_core::record::compression::{self, CompressionError};
use skylark_core::record::{Record, RecordError, batch, properties, sys_flag};
use skylark_core::wire::light::is_light;

use super::received::{Batch, Envelope};
use crate::message::{
    BodyErrorKind, MAX_RECONSUME_TIMES, MessageQueue, ORIGIN_MESSAGE_ID, RECONSUME_TIME, RETRY_PREFIX, RETRY_TOPIC,
    UNIQ_KEY, lite_offset,
};

impl Batch {
    /// Creates a batch from one record, which may contain several messages.
    pub(crate) fn from_record(record: &Record<'_>, queue: MessageQueue, max_body: usize) -> Result<Self, RecordError> {
        let mut batch = Self::new(queue, 0);
        batch.add_record(record, max_body)?;
        Ok(batch)
    }

    /// Adds messages from the start of `records` until the bodies reach `max_bytes`, and advances `records` past them.
    /// Stops with an error at the first corrupt record.
    pub(crate) fn add_records(
        &mut self,
        records: &mut &[u8],
        max_body: usize,
        max_bytes: usize,
    ) -> Result<(), RecordError> {
        while !records.is_empty() && self.bodies.len() < max_bytes {
            // Borrow the record in place, because moving a value of this size is slow in WebAssembly.
            let parsed = Record::parse(records);
            let (record, rest) = parsed.as_ref().map_err(|error| *error)?;
            self.add_record(record, max_body)?;
            *records = rest;
        }
        Ok(())
    }

    /// Adds the message in a record, or all of its messages if the record is an inner batch. Adds nothing if the record
    /// is corrupt.
    pub(crate) fn add_record(&mut self, record: &Record<'_>, max_body: usize) -> Result<(), RecordError> {
        record.verify()?;
        if record.queue_offset < 0 {
            return Err(RecordError::Malformed);
        }
        if is_light(&self.queue.topic) {
            // A record holds its offset and topic in the parent.
            let offset = lite_offset(record.properties).ok_or(RecordError::Malformed)?;
            self.add(&Record { queue_offset: offset as i64, ..*record }, max_body);
            return Ok(());
        }
        let inner = sys_flag::NEED_UNWRAP | sys_flag::INNER_BATCH;
        if record.sys_flag & inner != inner {
            self.add(record, max_body);
            return Ok(());
        }
        let initial_len = self.envelopes.len();
        let mut part = Record { sys_flag: 0, ..*record };
        for entry in batch::entries(record.body) {
            let entry = entry.inspect_err(|_| self.envelopes.truncate(initial_len))?;
            part.body = entry.body;
            part.properties = entry.properties;
            part.flag = entry.flag;
            self.add(&part, max_body);
            part.queue_offset = part.queue_offset.wrapping_add(1);
        }
        Ok(())
    }

    /// Adds one message with the fields of a record, and decompresses its body.
    pub(crate) fn add(&mut self, record: &Record<'_>, max_body: usize) {
        let body_start = self.bodies.len();
        let properties_start = self.properties.len();
        let decompressed = (record.sys_flag & sys_flag::COMPRESSED != 0).then(|| decompress(record, max_body));
        self.bodies.extend_from_slice(if let Some(Ok(body)) = &decompressed { body } else { record.body });
        self.properties.push_str(record.properties);
        let is_retry = record.topic.starts_with(RETRY_PREFIX);
        let original_topic = is_retry.then(|| properties::get(record.properties, RETRY_TOPIC)).flatten();
        let original_topic = original_topic.or(is_light(&self.queue.topic).then_some(record.topic));
        self.envelopes.push(Envelope {
            topic: original_topic.map_or_else(|| self.queue.topic.clone(), Arc::from),
            offset: record.queue_offset as u64,
            position: record.position,
            flag: record.flag,
            born: record.born_at,
            stored: record.stored_at,
            born_host: record.born_host,
            store_host: record.store_host,
            body_error: decompressed.and_then(Result::err),
            body_range: body_start..self.bodies.len(),
            properties_range: properties_start..self.properties.len(),
            record_size: record.size(),
            stored_reconsume_times: record.reconsume_times,
        });
    }
}

/// Decompresses a record's body to at most `max` bytes.
fn decompress(record: &Record<'_>, max: usize) -> Result<Vec<u8>, BodyErrorKind> {
    compression::decompress(record.sys_flag, record.body, max).map_err(|error| {
        match (error, record.sys_flag & sys_flag::COMPRESSION) {
            (CompressionError::TooLarge, _) => BodyErrorKind::TooLarge { max },
            (CompressionError::Corrupt, _) => BodyErrorKind::Corrupt,
            (CompressionError::Unsupported, sys_flag::LZ4) => BodyErrorKind::Lz4,
            (CompressionError::Unsupported, sys_flag::ZSTD) => BodyErrorKind::Zstd,
            (CompressionError::Unsupported, _) => BodyErrorKind::UnknownCompression,
        }
    })
}

/// Returns `true` for properties that brokers and clients manage themselves. They are omitted when a nacked message is
/// copied to the retry topic.
pub(crate) fn is_system_property(name: &str) -> bool {
    matches!(
        name,
        UNIQ_KEY
            | RETRY_TOPIC
            | ORIGIN_MESSAGE_ID
            | RECONSUME_TIME
            | MAX_RECONSUME_TIMES
            | "DELAY"
            | "REAL_TOPIC"
            | "REAL_QID"
            | "MSG_REGION"
            | "TRACE_ON"
            | "CLUSTER"
            | "MIN_OFFSET"
            | "MAX_OFFSET"
            | "POP_CK"
            | "__CRC32#"
            | properties::LITE_TOPIC
            | properties::MULTI_DISPATCH
            | properties::MULTI_QUEUE_OFFSET
            | properties::LITE_FIRST
            | properties::MOVED_FROM
            | properties::MOVED_OFFSET
            | properties::SUBJECT
            | properties::LANE_ENTRY
    )
}
