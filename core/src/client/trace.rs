//! Message traces: what became of each message, for `mqadmin queryMsgTraceById` and dashboards.
//!
//! With [`ClientConfig::trace`](super::ClientConfig::trace) the client collects records of what it sent and consumed, in the format of Java's clients, and sends
//! several at once to a topic of the cluster. Traces that cannot be sent are lost: they hold up nothing.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::message::{DELAY, KEYS, OutgoingMessage, TAGS, TRAN_MSG};
use super::timers::Timer;
use super::{Client, GroupId, Received, SendResult, SendStatus};
use crate::record::properties;
use crate::time::{Instant, Now, Unix};

/// Where traces are kept.
const TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";
/// The producer group that sends them.
const GROUP: &str = "_INNER_TRACE_PRODUCER";
/// What Java's clients write where the broker names no region.
const REGION: &str = "DefaultRegion";
/// Records are sent when there are so many bytes of them.
const FULL: usize = 64 << 10;
/// Or with so many ids: they belong to the properties, for which a message has 32 KB.
const MOST_IDS: usize = 450;
/// Or after so long, ms.
const PAUSE_MS: u64 = 5_000;

/// Records that wait to be sent.
#[derive(Debug, Default)]
pub(super) struct Traces {
    text: String,
    /// The ids of their messages: a trace is found by them.
    ids: Vec<String>,
}

/// What a trace tells of a message that was sent.
pub(super) struct Sent<'a> {
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    pub(super) properties: &'a str,
    pub(super) bytes: usize,
    pub(super) born: Unix,
}

impl Client {
    /// Notes that messages were sent.
    pub(super) fn trace_sent(&mut self, now: Now, sent: &Sent<'_>, results: &[SendResult]) {
        let Some(first) = results.first().filter(|_| self.config.trace && sent.topic != TOPIC) else { return };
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

    /// Notes that a message was consumed, which began at `since`, or given back.
    pub(super) fn trace_consumed(&mut self, now: Now, group: GroupId, message: &Received, since: Instant, done: bool) {
        if !self.config.trace || message.property("TRACE_ON") == Some("false") || *message.topic == *TOPIC {
            return;
        }
        let Some(group) = self.consumers.groups.get(&group).map(|group| group.name.clone()) else { return };
        let (id, keys) = (&message.message_id(), message.property(KEYS).unwrap_or_default());
        let took = now.mono.ms_since(since);
        // The two records of one delivery have a number in common.
        let delivery = format!("{id}-{}", message.reconsume_times);
        let record = format!(
            "SubBefore\u{1}{}\u{1}{REGION}\u{1}{group}\u{1}{delivery}\u{1}{id}\u{1}{}\u{1}{keys}\u{2}\
             SubAfter\u{1}{delivery}\u{1}{id}\u{1}{took}\u{1}{done}\u{1}{keys}\u{1}{}\u{1}{}\u{1}{group}\u{2}",
            now.wall.0 - took as i64,
            message.reconsume_times,
            // Java's `ConsumeReturnType`: SUCCESS or FAILED.
            if done { 0 } else { 4 },
            now.wall.0,
        );
        self.trace(now, &[id], &record);
    }

    fn trace(&mut self, now: Now, ids: &[&str], record: &str) {
        let traces = &mut self.traces;
        traces.text += record;
        traces.ids.extend(ids.iter().take(MOST_IDS).map(ToString::to_string));
        let full = traces.text.len() >= FULL || traces.ids.len() >= MOST_IDS;
        self.timers.set_sooner(now.mono.plus_ms(if full { 0 } else { PAUSE_MS }), Timer::Trace);
    }

    /// Sends what has been noted.
    pub(super) fn send_traces(&mut self, now: Now) {
        let Traces { text, ids } = core::mem::take(&mut self.traces);
        self.timers.unset(&Timer::Trace);
        if !text.is_empty() {
            self.send_unowned(now, GROUP, OutgoingMessage { keys: ids, ..OutgoingMessage::new(TOPIC, text) });
        }
    }
}
