//! Message traces, for `mqadmin queryMsgTraceById` and dashboards.
//!
//! If [`ClientConfig::trace`](super::ClientConfig::trace) is set, the client records each sent and consumed message in
//! the Java client's format, and publishes the records to the trace topic in batches. Trace messages do not count
//! toward the limits on in-flight sends. Traces that cannot be sent are dropped and never block other work.

use skylark_core::prelude::*;
use skylark_core::record::properties;
use skylark_core::time::{Instant, Now, Unix};

use super::message::{DELAY, KEYS, OutgoingMessage, TAGS, TRAN_MSG};
use super::timers::Timer;
use super::{Client, GroupId, Received, SendResult, SendStatus};

/// The topic that stores traces.
const TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";
/// The producer group that sends traces.
const GROUP: &str = "_INNER_TRACE_PRODUCER";
/// The region that the Java client records if the broker specifies none.
const REGION: &str = "DefaultRegion";
/// Buffered records are flushed before they exceed this size, in bytes.
const FLUSH_BYTES: usize = 64 << 10;
/// Maximum total size of the message IDs that one trace message refers to, in bytes. Each ID becomes a message key of
/// the trace message, whose properties are limited to 32 KB.
const MAX_ID_BYTES: usize = 24 << 10;
/// Maximum number of message IDs in one trace record. A larger batch is split into several records.
const MAX_RECORD_IDS: usize = 256;
/// Maximum time for which records are buffered, in ms.
const FLUSH_INTERVAL_MS: u64 = 5_000;

/// Trace records that have not been sent yet.
#[derive(Debug, Default)]
pub(super) struct Traces {
    text: String,
    /// The IDs of the traced messages, by which traces are queried.
    ids: Vec<String>,
    /// Total size of `ids` in bytes, including separators.
    id_bytes: usize,
}

/// The fields of a sent message that go into its trace record.
pub(super) struct SendTrace<'a> {
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    pub(super) properties: &'a str,
    pub(super) bytes: usize,
    pub(super) born: Unix,
}

impl Client {
    /// Records a trace for a successful send.
    pub(super) fn trace_sent(&mut self, now: Now, sent: &SendTrace<'_>, results: &[SendResult]) {
        if !self.config.trace || sent.topic == TOPIC {
            return;
        }
        for results in results.chunks(MAX_RECORD_IDS) {
            self.trace_results(now, sent, results);
        }
        // A closing client has already flushed its traces, and stops as soon as its last send completes.
        if self.closing.is_some() && self.producers.application_sends() == 0 {
            self.send_traces(now);
        }
    }

    fn trace_results(&mut self, now: Now, sent: &SendTrace<'_>, results: &[SendResult]) {
        let Some(first) = results.first() else { return };
        let property = |name| properties::get(sent.properties, name).unwrap_or_default();
        let timed = [DELAY, "TIMER_DELAY_SEC", "TIMER_DELAY_MS", "TIMER_DELIVER_MS"];
        let kind = if !property(TRAN_MSG).is_empty() {
            1
        } else if timed.iter().any(|name| !property(name).is_empty()) {
            3
        } else {
            0
        };
        let ids: Vec<&str> = results.iter().map(|result| &*result.message_id).collect();
        let record = format!(
            "Pub\u{1}{}\u{1}{REGION}\u{1}{}\u{1}{}\u{1}{}\u{1}{}\u{1}{}\u{1}{}\u{1}{}\u{1}{}\u{1}{kind}\u{1}{}\u{1}{}\u{2}",
            sent.born.0,
            sent.group,
            sent.topic,
            ids.join(","),
            property(TAGS),
            property(KEYS),
            self.routes.master(&first.queue.broker).unwrap_or_default(),
            sent.bytes,
            now.wall - sent.born,
            first.offset_message_id,
            first.status == SendStatus::SendOk,
        );
        self.trace(now, &ids, &record);
    }

    /// Records a trace for a consumed message. `received_at` is when the message arrived, and `acked` is `false` for a
    /// nack.
    pub(super) fn trace_consumed(
        &mut self,
        now: Now,
        group: GroupId,
        message: &Received,
        received_at: Instant,
        acked: bool,
    ) {
        if !self.config.trace || message.property("TRACE_ON") == Some("false") || *message.topic == *TOPIC {
            return;
        }
        let Some(group) = self.consumers.groups.get(&group).map(|group| group.name.clone()) else { return };
        let id = &message.message_id();
        let keys = message.property(KEYS).unwrap_or_default();
        let elapsed = now.mono.ms_since(received_at);
        // This ID links the `SubBefore` and `SubAfter` records of one delivery.
        let delivery = format!("{id}-{}", message.reconsume_times);
        let record = format!(
            "SubBefore\u{1}{}\u{1}{REGION}\u{1}{group}\u{1}{delivery}\u{1}{id}\u{1}{}\u{1}{keys}\u{2}\
             SubAfter\u{1}{delivery}\u{1}{id}\u{1}{elapsed}\u{1}{acked}\u{1}{keys}\u{1}{}\u{1}{}\u{1}{group}\u{2}",
            now.wall.0 - elapsed as i64,
            message.reconsume_times,
            // Java's `ConsumeReturnType`: SUCCESS or FAILED.
            if acked { 0 } else { 4 },
            now.wall.0,
        );
        self.trace(now, &[id], &record);
    }

    fn trace(&mut self, now: Now, ids: &[&str], record: &str) {
        let id_bytes: usize = ids.iter().map(|id| id.len() + 1).sum();
        if self.traces.id_bytes + id_bytes > MAX_ID_BYTES || self.traces.text.len() + record.len() > FLUSH_BYTES {
            self.send_traces(now);
        }
        let traces = &mut self.traces;
        traces.text += record;
        traces.ids.extend(ids.iter().map(ToString::to_string));
        traces.id_bytes += id_bytes;
        self.timers.set_sooner(now.mono.plus_ms(FLUSH_INTERVAL_MS), Timer::Trace);
    }

    /// Sends the buffered trace records.
    pub(super) fn send_traces(&mut self, now: Now) {
        let Traces { text, ids, .. } = core::mem::take(&mut self.traces);
        self.timers.unset(&Timer::Trace);
        if !text.is_empty() {
            self.send_internal(now, GROUP, OutgoingMessage { keys: ids, ..OutgoingMessage::new(TOPIC, text) });
        }
    }
}
