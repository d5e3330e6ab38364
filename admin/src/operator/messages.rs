//! Reads stored messages without creating a consumer group or committing an offset.

use std::ops::Range;

use skylark_core::record::is_stray;
use skylark_core::time::Unix;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Boundary, QueryMessage, QueueRef, Request};

use super::{Broker, Cluster, Result};
use crate::discovery::reads::pull_request;

/// The maximum number of messages in one pull.
const PAGE_SIZE: i64 = 256;
/// The maximum number of messages that one broker returns for a key.
const MAX_MATCHES: i32 = 64;

impl Cluster {
    /// Pulls once from the start of `offsets`. Returns the records and the offset to continue from, which is not after
    /// the start if the queue ends there. Brokers limit the size of a response, so it may cover only some offsets.
    pub async fn pull(&self, broker: &Broker, queue: QueueRef<'_>, offsets: Range<i64>) -> Result<(Vec<u8>, i64)> {
        let pull = pull_request(queue, offsets.start, (offsets.end - offsets.start).min(PAGE_SIZE) as i32);
        let mut response = self.cmd.request_raw(&broker.address, &pull).await?;
        if ![Code::PULL_NOT_FOUND, Code::PULL_RETRY_IMMEDIATELY, Code::PULL_OFFSET_MOVED].contains(&response.code) {
            response = response.into_result()?;
        }
        if offsets.start == 0 && is_stray(&response.body, queue.topic, queue.queue_id) {
            return Ok((Vec::new(), 1));
        }
        let next = response.number()?;
        Ok((response.body, next))
    }

    /// Returns the offset of the first message that was stored at or after a time in Unix milliseconds.
    pub async fn offset_at(&self, broker: &Broker, queue: QueueRef<'_>, at: i64) -> Result<i64> {
        let request = Request::SearchOffset { queue, timestamp: Unix(at), boundary: Boundary::Lower, lite: None };
        self.request(broker, &request).await?.number()
    }

    /// Returns each broker's records that have a key, or a message ID if `unique` is set. Brokers compare hashes, so
    /// the result can include other records.
    pub async fn query(&self, topic: &str, key: &str, unique: bool) -> Vec<(&Broker, Vec<u8>)> {
        let query =
            QueryMessage { topic, key, max: MAX_MATCHES, start: Unix(0), end: Unix(i64::MAX), unique, by_tag: false };
        let request = Request::QueryMessage(query);
        let absent = [Code::QUERY_NOT_FOUND, Code::TOPIC_NOT_EXIST];
        self.on_each(async |broker| Ok(self.find(broker, &request, &absent).await?.map_or_default(|at| at.body))).await
    }
}
