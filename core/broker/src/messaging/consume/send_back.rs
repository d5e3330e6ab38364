//! Retry and dead-letter handling. A consumer that fails to process a message either sends it back (request code 36)
//! for later redelivery, or sends a copy to its group's retry topic. A message that reaches the retry limit is moved to
//! the group's dead-letter topic.
//!
//! Invariants:
//! - An acknowledged send-back is as durable as an acknowledged send (DEL-1), regardless of the stored message's `WAIT`
//!   property.
//! - A send-back cannot expose messages in broker-only topics.

use super::retry::{Added, Original};
use crate::Broker;
use crate::state::failure::Failure;
use crate::state::put::{Destination, PutError};
use crate::state::tables::group_attributes::bound_topic;
use crate::state::tables::topics::{DLQ, RETRY, WRITE};
use skylark_core::auth::Actions;
use skylark_core::ids::ConnId;
use skylark_core::ids::{Call, LogPos};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::record::failure::Cause;
use skylark_core::record::properties::{self, CRC32, DELAY, ORIGIN_MESSAGE_ID, RETRY_TOPIC, SystemProperties, WAIT};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::BROKER_ONLY;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::SendMessage;
use skylark_store::Store;

/// Delay level of the first retry if the consumer does not specify one. Each further retry uses the next level.
const FIRST_RETRY_LEVEL: i32 = 3;

/// A send-back request. Owns its data, so that it can resume after the message is loaded from storage.
#[derive(Clone, Debug)]
pub(crate) struct SendBack {
    pub call: Call,
    /// The message's physical offset.
    pub at: i64,
    pub group: String,
    /// The topic that the request was authorized for. The message must belong to it (SEC-4).
    pub authorized_topic: Option<String>,
    /// The delay level. Zero derives the level from the retry count, and a negative value dead-letters the message.
    pub level: i32,
    /// The consumer's retry limit, which overrides the group's.
    pub max_retries: Option<i32>,
    pub failure: Failure,
}

impl<S: Store> Broker<S> {
    /// Schedules a message for redelivery or dead-letters it. If `is_loaded`, another cache miss fails the request.
    pub(crate) fn send_back(&mut self, now: Now, request: SendBack, is_loaded: bool) -> Result<(), PutError> {
        self.check_writable()?;
        let group = self.tables.groups.get_or_create(&self.config, now.wall, &request.group)?;
        let queues = group.retry_queues;
        let can_consume = group.consume_enable;
        // A lite group reads no retry topic, so a retry copy would be lost. Its clients retry by not acknowledging.
        let is_lite = bound_topic(group).is_some();
        // A pop consumer retries without the group's retry queues, and sends back only its dead letters.
        let is_final = request.level < 0 && request.max_retries == Some(0);
        if queues <= 0 && !is_lite && !is_final {
            self.finish(request.call, Ok(Some(Reply::Done)));
            return Ok(());
        }
        let not_found = || {
            let at = request.at;
            let group = &request.group;
            let remark = format!(
                "look message by offset failed, {at}: no message is stored at that offset; to retry the message, send a copy to topic {RETRY}{group}"
            );
            PutError::Refused(Refusal::new(Code::SYSTEM_ERROR, remark))
        };
        let at = LogPos(u64::try_from(request.at).map_err(|_| not_found())?);
        let slice = match self.log.record_at(at) {
            Ok(slice) => slice,
            Err(missing) if !is_loaded || missing.is_kept() => {
                self.park_load(missing, request.call, move |broker, now, _| {
                    Self::finish_resumed_put(broker.send_back(now, request, true))
                });
                return Ok(());
            }
            Err(_) => None,
        };
        let slice = slice.ok_or_else(not_found)?;
        let (record, _) = Record::parse(slice.as_ref()).map_err(|_| not_found())?;
        if BROKER_ONLY.contains(&record.topic) {
            let remark = format!(
                "cannot send the message back for retry: the offset refers to an internal record in system topic [{}], such as a delayed or uncommitted message; use the offset of a message that the consumer received",
                record.topic
            );
            return Err(Refusal::new(Code::NO_PERMISSION, remark).into());
        }
        let get = |name| properties::get(record.properties, name);
        let original = Original::of(&record, record.topic.starts_with(RETRY) || record.topic.starts_with(DLQ));
        let belongs_to = |topic: &str| {
            record.topic == topic
                || original.topic == topic
                || is_lite && properties::light_offset(record.properties, topic).is_some()
        };
        if request.authorized_topic.as_deref().is_some_and(|topic| !belongs_to(topic)) {
            let remark = "cannot send the message back for retry: the message at the given offset does not belong to the topic named in the request";
            return Err(Refusal::new(Code::NO_PERMISSION, remark).into());
        }
        if !self.is_readable(&record) {
            return Err(not_found());
        }
        let attempts = record.reconsume_times.saturating_add(1);
        let level = match request.level {
            _ if is_lite || self.is_exhausted(&request.group, attempts, request.max_retries) => None,
            ..0 => None,
            0 => Some(FIRST_RETRY_LEVEL.saturating_add(record.reconsume_times.max(0))),
            level => Some(level),
        };
        let (name, queues, mut added) = match level {
            Some(_) => (format!("{RETRY}{}", request.group), queues, original.retry()),
            None => {
                (format!("{DLQ}{}", request.group), 1, original.dead_letter(&request.group, Some(&request.failure)))
            }
        };
        if level.is_some() && record.topic.starts_with(DLQ) {
            // Anyone in a group can write its dead letters, and consumers see the retry as a message of this topic.
            let sender = self.conn_identity(request.call.conn);
            self.tables.access.permit_topic(&sender, request.call.code, original.topic, Actions::SUB)?;
        }
        if level.is_some() {
            // A group that cannot consume stands in for a pop retry topic during a resend.
            if can_consume {
                self.reserve_own_retry_topic(&name)
            } else {
                self.check_group_topic(request.call, &name)
            }?;
        }
        let destination = self.retry_destination(&name, queues)?;
        let subject = get(properties::SUBJECT).unwrap_or_default().to_string();
        added.extend([
            (WAIT, "false".into()),
            (DELAY, level.unwrap_or(0).to_string().into()),
            (properties::SUBJECT, subject.into()),
        ]);
        let (text, added) = apply(record.properties, &added);
        let send = SendMessage {
            group: "",
            topic: &name,
            default_topic: "",
            default_topic_queues: 0,
            queue_id: destination.queue_id as i32,
            sys_flag: record.sys_flag,
            born_at: record.born_at,
            flag: record.flag,
            properties: &text,
            reconsume_times: attempts,
            max_reconsume_times: None,
            batch: false,
            attempt: None,
            after: None,
            is_any_queue: false,
            body: record.body,
        };
        let props =
            SystemProperties { delay: level.unwrap_or(0), half: false, timer: false, ..SystemProperties::parse(&text) };
        let stored = self.put(now, record.born_host, &send, &props, &destination, &added)?;
        // An operator resends a dead letter with the same request.
        if !record.topic.starts_with(DLQ) {
            self.count_failure(&request.group, original.topic, &request.failure);
            if level.is_some() {
                self.count_attempts(&request.group, original.topic, attempts);
            }
        }
        if level.is_none() {
            self.count_dead_letter(&request.group, original.topic);
        }
        self.park_ack(now, request.call, &stored.log, true, Reply::Done);
        Ok(())
    }

    /// Counts the failure behind a copy that a consumer has sent to its group's retry or dead-letter topic.
    #[cold]
    pub(crate) fn count_retry_copy(&mut self, conn: ConnId, topic: &str) {
        if let Some(group) =
            topic.strip_prefix(RETRY).or(topic.strip_prefix(DLQ)).filter(|group| self.is_member(conn, group))
        {
            self.count_failure(group, "", &self.expiry_on(conn, group).with((Cause::Handler, "")));
        }
    }

    /// Chooses a queue of a retry or dead-letter topic round-robin. A missing topic is created, unless the topic limit
    /// is reached.
    fn retry_destination(&mut self, name: &str, queues: i32) -> Result<Destination, Refusal> {
        let mut count = queues;
        match self.tables.topics.get(name) {
            None => self.tables.topics.check_capacity(&self.config, 1)?,
            Some(topic) => {
                count = count.min(topic.config.write_queues);
                if self.config.permission & topic.config.perm & WRITE == 0 {
                    let remark = format!(
                        "topic [{name}] is not writable: the topic or the broker lacks write permission; set both the topic's permission and brokerPermission to 6 (read-write)"
                    );
                    return Err(Refusal::new(Code::NO_PERMISSION, remark));
                }
            }
        }
        self.defaults.last_queue = self.defaults.last_queue.wrapping_add(1);
        Ok(Destination {
            topic: self.internal_target(name, queues),
            queue_id: self.defaults.last_queue % count.max(1) as u32,
        })
    }

    /// Returns the topic and the properties of a dead letter, if a message that a client sends to a retry topic must become
    /// one: it exceeds the retry limit, or the group holds queue locks, so that later messages would overtake the retry.
    pub(crate) fn divert_to_dead_letters(
        &mut self,
        now: Now,
        call: Call,
        send: &SendMessage<'_>,
    ) -> Result<Option<(String, String)>, Refusal> {
        let Some(group) = send.topic.strip_prefix(RETRY) else { return Ok(None) };
        self.check_not_pop_retry_topic(send.topic)?;
        self.tables.groups.get_or_create(&self.config, now.wall, group)?;
        let is_exhausted = self.is_exhausted(group, send.reconsume_times, send.max_reconsume_times);
        if !is_exhausted && !self.clients.locks.has_any(now.mono, group) {
            return Ok(None);
        }
        let get = |name| properties::get(send.properties, name).unwrap_or_default();
        let original =
            Original { topic: get(RETRY_TOPIC), id: get(ORIGIN_MESSAGE_ID).into(), properties: send.properties };
        let mut added = original.dead_letter(group, Some(&self.expiry_on(call.conn, group).with((Cause::Handler, ""))));
        added.push((DELAY, "-1".into()));
        let (text, added) = apply(send.properties, &added);
        Ok(Some((format!("{DLQ}{group}"), text + &added)))
    }
}

/// Returns the properties that a copy keeps, and the encoded ones that it gains.
fn apply(text: &str, added: &Added) -> (String, String) {
    let replaced: Vec<&str> = added.iter().map(|(name, _)| *name).chain([CRC32]).collect();
    (
        properties::without(text, &replaced).into(),
        properties::encode(added.iter().map(|(name, value)| (*name, &**value))),
    )
}
