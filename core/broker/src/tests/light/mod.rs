//! Tests of light queues and lite topics. This file has the shared helpers.

mod expiry;
mod read;
mod send;

use super::*;
use skylark_core::record::Record;
use skylark_core::record::properties::{LITE_TOPIC, MULTI_DISPATCH};
use skylark_core::wire::names::READER_GROUP;
use skylark_core::wire::types::TopicConfig;

pub(super) const ANN: &str = "%LMQ%$T$ann";
pub(super) const BOB: &str = "%LMQ%$T$bob";
pub(super) const MINUTE: u64 = 60_000;

/// Returns a request that creates or updates a topic with one queue.
pub(super) fn set_topic(name: &str, attributes: &[(&str, &str)]) -> Request<'static> {
    let attributes = attributes.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    Request::UpdateTopic { config: TopicConfig { attributes, ..topics::plain_config(name, 1, 6) } }
}

/// Returns a reader's pull without long polling.
pub(super) fn read(queue: &str, offset: i64) -> PullMessage<'_> {
    PullMessage { group: READER_GROUP, ..pull(queue, offset) }
}

/// Returns a reader's long poll.
pub(super) fn wait(queue: &str, offset: i64) -> PullMessage<'_> {
    PullMessage { sys_flag: pull_flag::SUBSCRIPTION | pull_flag::SUSPEND, suspend_ms: 120_000, ..read(queue, offset) }
}

pub(super) fn queue(topic: &str) -> QueueRef<'_> {
    QueueRef { topic, queue_id: 0 }
}

/// Describes the response to a pull of `queue`: its messages as `offset:body`, or `gap` or `end` with the next offset.
pub(super) fn describe(queue: &str, reply: Option<Reply<ChunkSlice>>) -> String {
    let Some(Reply::Pulled(pulled)) = reply else { panic!("expected a pull response, got {reply:?}") };
    let message = |slice: &ChunkSlice| {
        let (record, _) = Record::parse(slice.as_ref()).expect("a record");
        let offset = properties::light_offset(record.properties, queue).unwrap_or(record.queue_offset as u64);
        format!("{offset}:{}", String::from_utf8_lossy(record.body))
    };
    match pulled.code {
        Code::SUCCESS => pulled.slices.iter().map(message).collect::<Vec<_>>().join(" "),
        Code::PULL_OFFSET_MOVED => format!("gap {}", pulled.next),
        Code::PULL_NOT_FOUND => format!("end {}", pulled.next),
        _ => format!("skip {}", pulled.next),
    }
}

fn with_dispatch() -> BrokerConfig {
    BrokerConfig { lmq: true, multi_dispatch: true, ..BrokerConfig::default() }
}

impl World {
    /// Creates a broker with the topic `T`.
    pub(super) fn with_topic(config: BrokerConfig, attributes: &[(&str, &str)]) -> Self {
        let mut world = Self::new(config);
        assert_eq!(world.request(set_topic("T", attributes)), Some(Reply::Done));
        world
    }

    /// Sends a message, and returns its physical offset.
    pub(super) fn send_with(&mut self, topic: &str, body: &str, pairs: &[(&str, &str)]) -> i64 {
        let text = properties::encode(pairs.iter().copied());
        match self.request(Request::Send(message(topic, &text, body.as_bytes()))) {
            Some(Reply::Sent(SendResponse { positions: Positions::One(at), .. })) => at.0 as i64,
            other => panic!("expected a send response, got {other:?}"),
        }
    }

    pub(super) fn send_lite(&mut self, name: &str, body: &str) -> i64 {
        self.send_with("T", body, &[(LITE_TOPIC, name)])
    }

    fn send_dispatched(&mut self, topic: &str, names: &str, body: &str) {
        self.send_with(topic, body, &[(MULTI_DISPATCH, names)]);
    }

    fn refuse_send(&mut self, pairs: &[(&str, &str)]) -> Refusal {
        let text = properties::encode(pairs.iter().copied());
        let end = self.broker.log.end();
        let refusal = self.expect_refusal(Request::Send(message("T", &text, b"x")));
        assert_eq!(self.broker.log.end(), end, "a refused send stores nothing");
        refusal
    }

    /// Pulls once, and returns the response as [`describe`] formats it.
    pub(super) fn read(&mut self, queue: &str, offset: i64) -> String {
        describe(queue, self.request(Request::Pull(read(queue, offset))))
    }

    pub(super) fn offset(&mut self, request: Request<'_>) -> i64 {
        match self.request(request) {
            Some(Reply::Offset(value) | Reply::Timestamp(value)) => value,
            other => panic!("expected an offset, got {other:?}"),
        }
    }

    /// Returns a queue's minimum and maximum offset.
    pub(super) fn min_max(&mut self, topic: &str) -> (i64, i64) {
        (self.offset(Request::MinOffset(queue(topic))), self.offset(Request::MaxOffset(queue(topic))))
    }

    /// Moves the wall clock without running any timer.
    pub(super) fn skip_wall(&mut self, ms: u64) {
        self.now.wall = self.now.wall + ms as i64;
    }
}
