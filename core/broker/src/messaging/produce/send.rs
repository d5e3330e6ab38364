//! The send path: validates a message, appends it, and acknowledges it once it has the configured durability.
//!
//! [`Broker::send`] passes a message through [`Broker::append`] to the `Log`. The response waits there until the record
//! is written and, if the settings require it, flushed and replicated. [`Broker::dispatch_and_ack`] then wakes the
//! consumers and sends the response.
//!
//! Invariants:
//! - A refused send has no effect.
//! - The broker acknowledges a send only after its whole record is as durable as the flush and replication settings
//!   require (DUR-3).

use alloc::borrow::Cow;
use core::net::SocketAddr;

use skylark_core::config::FlushMode;
use skylark_core::ids::Call;
use skylark_core::machine::Admission;
use skylark_core::planted::{Bug, planted};
use skylark_core::prelude::*;
use skylark_core::record::properties::{
    self, REAL_QID, REAL_TOPIC, RESERVED, SystemProperties, TRANSACTION_ID, UNIQ_KEY,
};
use skylark_core::record::sys_flag::TRANSACTION;
use skylark_core::record::{NewRecord, batch, tag_code};
use skylark_core::time::Now;
use skylark_core::wire::body::drain::DrainState;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::{Positions, Refusal, Reply, SendResponse};
use skylark_core::wire::request::{Attempt, SendMessage};
use skylark_core::wire::types::TopicConfig;
use skylark_store::Store;
use skylark_store::light::lanes::EntryProperties;

use super::dedup::first_outcome;
use super::light::{BatchMessage, without_offsets};
use super::priority::priority_queue;
use crate::messaging::deferred::divert::BROKER_PROPERTIES;
use crate::state::deferred::transaction::HALF_TOPIC;
use crate::state::log::{AppendItem, AppendResult, Watermark, WatermarkSet};
use crate::state::parked::PendingAck;
use crate::state::put::{Destination, Diversion, PutError, PutResult, TargetTopic};
use crate::state::refusals::illegal;
use crate::state::statistics::{Amount, MessageKind, TopicEvent};
use crate::state::tables::topics::{self, DLQ, READ, RETRY, SendRules, WRITE, plain_config};
use crate::{Broker, HandlerResult};

/// Maximum number of messages in a batch. The limit bounds the memory used for per-message state while the batch is
/// stored.
const MAX_BATCH: usize = 1 << 16;
/// A wasm broker takes no part in transfers, and ignores the times of a message.
const ACCEPTS_TRANSFERS: bool = cfg!(not(target_family = "wasm"));

/// A send whose messages are in the log.
#[derive(Debug)]
pub(crate) struct StoredSend {
    pub response: SendResponse,
    /// Whether the response waits for the configured durability.
    pub wait: bool,
    /// The amount that the send has added to the log. A duplicate adds nothing.
    pub(super) amount: Amount,
}

impl<S: Store> Broker<S> {
    pub(crate) fn send(&mut self, now: Now, call: Call, send: &SendMessage<'_>) -> Admission {
        let result = self.store_send(now, call, send, SystemProperties::parse(send.properties));
        self.finish_send(now, call, result)
    }

    /// Refuses a send, or parks its response.
    #[inline]
    pub(crate) fn finish_send(&mut self, now: Now, call: Call, result: Result<StoredSend, PutError>) -> Admission {
        let result = result.map(|StoredSend { response, wait, amount }| {
            // The log keeps acks in log order, so the response to a duplicate also waits for the whole log.
            let end = self.log.end();
            self.park_ack(now, call, &AppendResult { at: end, end, first: 0 }, wait, Reply::Sent(response));
            if amount.count == 0 {
                self.dispatch_and_ack(now);
            }
        });
        self.finish_put(call, result)
    }

    /// Stores the messages of a send, and charges them to the quotas. `props` holds the parsed `send.properties`.
    #[inline]
    pub(crate) fn store_send(
        &mut self,
        now: Now,
        call: Call,
        send: &SendMessage<'_>,
        props: SystemProperties<'_>,
    ) -> Result<StoredSend, PutError> {
        let result = self.store(now, call, send, props);
        let stored = result.as_ref().map_or_default(|stored| stored.amount);
        self.charge_send_quota(now.mono, call.conn, send.topic, stored.count, stored.bytes);
        if let Err(PutError::Refused(_)) = result {
            self.on_send_refused(call.conn, send.properties);
        }
        result
    }

    fn store(
        &mut self,
        now: Now,
        call: Call,
        send: &SendMessage<'_>,
        mut props: SystemProperties<'_>,
    ) -> Result<StoredSend, PutError> {
        if let Some(reason) = self.exclusion() {
            return Err(Refusal::new(Code::SERVICE_NOT_AVAILABLE, reason).into());
        }
        if let Some(duplicate) = self.deduplicate(now, call.conn, send, &mut props)? {
            return Ok(duplicate);
        }
        self.check_not_sealed(send)?;
        self.check_writable_for(send)?;
        self.check_send_quota(now.mono, call.conn, send.topic)?;
        self.check_predecessor(call.conn, send, &props)?;
        let stored = if send.batch {
            self.store_batch(now, call, send, props)?
        } else {
            self.store_single(now, call, send, props)?
        };
        // The first attempt may still arrive, and must find this one.
        if send.attempt == Some(Attempt::Repeated) {
            self.log.dedup.link();
        }
        Ok(stored)
    }

    /// Finishes a send, given the result of appending its message. If the append was refused, sends the error response
    /// now. A successful append is acknowledged later.
    pub(crate) fn finish_put(&mut self, call: Call, result: Result<(), PutError>) -> Admission {
        match result {
            Ok(()) => Admission::Accepted,
            Err(PutError::WouldBlock) => Admission::WouldBlock,
            Err(PutError::Refused(refusal)) => {
                self.statistics.failed += u64::from(refusal.code == Code::SERVICE_NOT_AVAILABLE);
                self.finish(call, Err(refusal));
                Admission::Accepted
            }
        }
    }

    /// Converts the result of an append into a response, for a request that resumed after waiting for a storage read.
    ///
    /// If the append would block, the client is told to retry. Normally the connection retries a blocked request
    /// itself, but it no longer holds this one.
    pub(crate) fn finish_resumed_put(result: Result<(), PutError>) -> HandlerResult<S::LogSlice> {
        match result {
            Ok(()) => Ok(None),
            Err(PutError::Refused(refusal)) => Err(refusal),
            Err(PutError::WouldBlock) => Err(Refusal::new(
                Code::SYSTEM_BUSY,
                "cannot store the message yet: the broker is allocating disk space for the commit log; retry the request",
            )),
        }
    }

    fn store_single(
        &mut self,
        now: Now,
        call: Call,
        send: &SendMessage<'_>,
        props: SystemProperties<'_>,
    ) -> Result<StoredSend, PutError> {
        if let Some((topic, properties)) = self.divert_to_dead_letters(now, call, send)? {
            let stored = self.store_single(
                now,
                call,
                &SendMessage { topic: &topic, queue_id: 0, properties: &properties, ..*send },
                SystemProperties::parse(&properties),
            )?;
            let origin = properties::get(send.properties, properties::RETRY_TOPIC).unwrap_or(send.topic);
            self.count_dead_letter(&topic[DLQ.len()..], origin);
            return Ok(stored);
        }
        // A retried message is no longer a half message, but clients before 4.6.1 leave its `TRAN_MSG` property set.
        let mut props = SystemProperties { half: props.half && send.reconsume_times == 0, ..props };
        let lane =
            props.has_lane.then(|| self.check_conditional_send(call.conn, send.properties, props.half)).transpose()?;
        self.validate_message(send, &props)?;
        let destination = self.writable_destination(send, props.has_lite)?;
        let mut send = send;
        let mut stored_at = now.wall;
        let transferred;
        if props.has_times && ACCEPTS_TRANSFERS {
            let times = self.admit_transferred_send(call.conn, send, &destination, [send.properties].into_iter())?;
            transferred = SendMessage { born_at: times[0].0, ..*send };
            send = &transferred;
            stored_at = times[0].1;
        }
        let generated_key = props.unique_key.is_none().then(|| self.defaults.unique_keys.next(now));
        props.unique_key = props.unique_key.or(generated_key.as_deref());
        let unique_key = props.unique_key.unwrap_or_default();
        let default_properties = core::mem::take(&mut self.defaults.default_properties);
        let mut extended =
            generated_key.as_deref().map(|key| [&default_properties, UNIQ_KEY, "\u{1}", key, "\u{2}"].concat());
        if let Some((lane, index)) = lane {
            lane.write_property(index, extended.get_or_insert_with(|| default_properties.clone()));
            props.light = true;
        }
        let stored = self.put(
            Now { wall: stored_at, ..now },
            self.born_host(call.conn, send),
            send,
            &props,
            &destination,
            extended.as_ref().unwrap_or(&default_properties),
        );
        self.defaults.default_properties = default_properties;
        let stored = stored?;
        if send.reconsume_times > 0 {
            self.count_retry_copy(call.conn, send.topic);
        }
        if let Some((lane, _)) = lane {
            self.on_lane_appended(lane);
        }
        let at = Positions::One(stored.log.at);
        let mut response = self.send_response(&stored.log, at, &destination, unique_key);
        response.dedup = first_outcome(send, &props);
        self.record_predecessor(call.conn, send, &props, stored.log.at);
        if let Some(due) = stored.due.filter(|_| !send.topic.starts_with(RETRY)) {
            response.recall_handle = self.recall_handle(send.topic, due, unique_key).into();
        }
        // A consumer commits past a message once its retry copy is acknowledged. The copy can inherit `WAIT=false`.
        let wait = props.wait || send.reconsume_times > 0 || send.topic.starts_with(RETRY);
        Ok(StoredSend { response, wait, amount: self.account_for(now, &stored.log, 1, props.has_times) })
    }

    /// Appends a message to its destination queue. A delay-level, timer or half message is instead appended to the
    /// internal topic that holds it until delivery.
    #[cfg_attr(not(target_family = "wasm"), inline(always))]
    pub(crate) fn put(
        &mut self,
        now: Now,
        born_host: SocketAddr,
        send: &SendMessage<'_>,
        props: &SystemProperties<'_>,
        destination: &Destination,
        extra: &str,
    ) -> Result<PutResult, PutError> {
        self.check_log_space(send, 1)?;
        let deferral = (props.half || props.delay > 0 || props.timer)
            .then(|| self.divert_if_deferred(now, send, props, destination))
            .transpose()?;
        if let Some(diversion) = deferral.flatten() {
            if !props.half && !send.properties.contains(properties::TIMER_DEL_UNIQKEY) {
                self.check_delay_space(diversion.topic)?;
            }
            let stored = self.append_deferred(now, born_host, send, props, &diversion, extra)?;
            if let TargetTopic::New(config) = &destination.topic {
                self.create_for_send(config, props.has_lite);
            }
            match (stored.due, properties::get(send.properties, properties::TIMER_DEL_UNIQKEY)) {
                (Some(due), Some(target)) => self.deferred.timer.on_recall_appended(now.wall.0, target, due),
                (Some(_), None) => self.count_topic_event(send.topic, TopicEvent::TimerIn),
                (None, _) => {}
            }
            return Ok(stored);
        }
        let record = NewRecord {
            properties: &strip_reserved(send.properties, props),
            extra,
            prepared_offset: props.fingerprint,
            ..self.new_record(now, born_host, send, destination)
        };
        let log = if props.has_light_properties() {
            self.append_light(&record, props, destination)?
        } else {
            self.append(&mut [(record, tag_code(props.tags), props)], destination, MessageKind::of(props))?
        };
        Ok(PutResult { log, due: None })
    }

    /// Appends a deferred message to the internal topic that holds it until delivery, with properties that name its
    /// real topic and queue.
    #[inline(never)]
    fn append_deferred(
        &mut self,
        now: Now,
        born_host: SocketAddr,
        send: &SendMessage<'_>,
        props: &SystemProperties<'_>,
        diversion: &Diversion<'_>,
        extra: &str,
    ) -> Result<PutResult, PutError> {
        let timer_out = diversion.timer_out.as_ref().map(|timer_out| (properties::TIMER_OUT_MS, &**timer_out));
        let transaction = diversion.transaction.map(|key| (TRANSACTION_ID, key));
        let real_destination = [(REAL_TOPIC, send.topic), (REAL_QID, &*diversion.real_queue)];
        let all_extra =
            extra.to_owned() + &properties::encode(real_destination.into_iter().chain(timer_out).chain(transaction));
        // A delay level takes precedence over timer properties.
        let timer = [properties::TIMER_DELAY_SEC, properties::TIMER_DELAY_MS, properties::TIMER_DELIVER_MS];
        let dropped: Vec<&str> =
            BROKER_PROPERTIES.into_iter().chain(timer.into_iter().filter(|_| diversion.timer_out.is_none())).collect();
        let own = without_offsets(send.properties);
        if props.has_light_properties() {
            self.check_deferred_light(send.topic, &own)?;
        }
        let text = properties::without(&own, &dropped);
        let record = NewRecord {
            topic: diversion.topic,
            properties: &text,
            extra: &all_extra,
            prepared_offset: props.fingerprint,
            ..self.new_record(now, born_host, send, &diversion.destination)
        };
        let tags = diversion.due.unwrap_or_else(|| tag_code(props.tags));
        let kind = if diversion.topic == HALF_TOPIC { MessageKind::Transaction } else { MessageKind::Delay };
        let log = self.append(&mut [(record, tags, props)], &diversion.destination, kind)?;
        if diversion.due.is_some() {
            self.deferred.levels.count(diversion.destination.queue_id as usize, log.first, send.topic);
        }
        self.deferred.resolve_topics(self.log.queues());
        let due = diversion
            .timer_out
            .as_ref()
            .and_then(|timer_out| timer_out.parse::<i64>().ok())
            .map(|timer_out| timer_out + 1);
        Ok(PutResult { log, due })
    }

    #[inline(never)]
    fn store_batch(
        &mut self,
        now: Now,
        call: Call,
        send: &SendMessage<'_>,
        header: SystemProperties<'_>,
    ) -> Result<StoredSend, PutError> {
        let lane = header
            .has_lane
            .then(|| self.check_conditional_send(call.conn, send.properties, header.half))
            .transpose()?;
        self.validate_message(send, &header)?;
        if send.topic.starts_with(RETRY) {
            return Err(illegal("a batch cannot be sent to a retry topic; send the messages individually").into());
        }
        // The messages are checked for lite topics below.
        let destination = self.writable_destination(send, true)?;
        let mut entries = Vec::<BatchMessage<'_>>::new();
        let mut kind = MessageKind::Normal;
        let mut has_light = header.has_lite;
        let mut all_lite = true;
        let mut has_times = false;
        for entry in batch::entries(send.body) {
            let entry = entry.map_err(|e| illegal(&format!("malformed batch body: {e}")))?;
            let props = SystemProperties::parse(entry.properties);
            self.validate_message(send, &props)?;
            if entries.len() == MAX_BATCH {
                return Err(illegal(&format!("the batch has more than {MAX_BATCH} messages; split it")).into());
            }
            kind = MessageKind::of(&props);
            has_light |= props.has_light_properties();
            all_lite &= props.has_lite;
            has_times |= props.has_times;
            entries.push((
                entry.flag,
                strip_reserved(entry.properties, &props),
                entry.body,
                SystemProperties { light: lane.is_some(), ..props },
            ));
        }
        if entries.is_empty() {
            return Err(illegal("the batch is empty; send at least one message").into());
        }
        if !all_lite && self.tables.topics.for_send(send.topic).is_some_and(|(_, rules)| rules.is_lite) {
            return Err(lite_required(send.topic).into());
        }
        let mut times = Vec::new();
        if has_times && ACCEPTS_TRANSFERS {
            let texts = batch::entries(send.body).flatten().map(|entry| entry.properties);
            times = self.admit_transferred_send(call.conn, send, &destination, texts)?;
        }
        self.check_log_space(send, entries.len())?;
        if has_light {
            self.assign_batch_light(send.topic, send.properties, &mut entries)?;
        }
        let default_properties = core::mem::take(&mut self.defaults.default_properties);
        let common = NewRecord {
            extra: &default_properties,
            ..self.new_record(now, self.born_host(call.conn, send), send, &destination)
        };
        let mut records: Vec<_> = entries
            .iter()
            .map(|(flag, properties, body, props)| {
                (NewRecord { flag: *flag, properties, body, ..common }, tag_code(props.tags), props)
            })
            .collect();
        records[0].0.prepared_offset = header.fingerprint;
        for ((record, ..), times) in records.iter_mut().zip(times) {
            (record.born_at, record.stored_at) = times;
        }
        let extras = lane.map(|first| EntryProperties::new(first, records.len(), &default_properties));
        if let Some(extras) = &extras {
            records.iter_mut().zip(extras.iter()).for_each(|((record, ..), extra)| record.extra = extra);
        }
        let stored = self.append(&mut records, &destination, kind);
        let count = records.len();
        self.defaults.default_properties = default_properties;
        let stored = stored?;
        if let Some((lane, _)) = lane {
            self.on_lane_appended(lane);
        }
        let at = Positions::Many(self.log.last_positions(count).collect());
        let response =
            SendResponse { dedup: first_outcome(send, &header), ..self.send_response(&stored, at, &destination, "") };
        Ok(StoredSend { response, wait: true, amount: self.account_for(now, &stored, count as u64, has_times) })
    }

    /// Returns the amount that a send has stored, and keeps space free for the next ones. A transfer evicts nothing.
    #[inline]
    pub(super) fn account_for(&mut self, now: Now, stored: &AppendResult, count: u64, is_transfer: bool) -> Amount {
        let bytes = stored.end.0 - stored.at.0;
        if !is_transfer {
            self.log.keep_headroom(now.mono, bytes);
        }
        Amount { count, bytes }
    }

    /// Refuses a message with an invalid body size or an unsupported combination of flags and properties.
    pub(crate) fn validate_message(&self, send: &SendMessage<'_>, props: &SystemProperties<'_>) -> Result<(), Refusal> {
        if send.body.is_empty() {
            return Err(illegal("the message body is empty; send at least one byte"));
        }
        if send.body.len() > self.config.max_message_size {
            let len = send.body.len();
            let max = self.config.max_message_size;
            return Err(illegal(&format!(
                "the message body is {len} bytes, but maxMessageSize is {max}; send a smaller body or raise the limit"
            )));
        }
        if !props.half && send.sys_flag & TRANSACTION != 0 && send.reconsume_times == 0 {
            return Err(illegal(
                "the message's sysFlag marks it as transactional, but its TRAN_MSG property is not true; set TRAN_MSG=true, or clear the flag",
            ));
        }
        if send.batch && (props.half || props.delay > 0 || props.timer) {
            return Err(illegal(
                "a batch cannot contain delayed or transactional messages (DELAY, TIMER or TRAN_MSG property); send them individually",
            ));
        }
        if props.has_times && (props.half || props.delay > 0 || props.timer) {
            return Err(illegal(
                "a delayed or transactional message cannot set its times; remove the property __TIMES",
            ));
        }
        Ok(())
    }

    /// Resolves the topic and queue of a send and requires write permission on the topic. `has_lite` is whether
    /// every message of the send names a lite topic.
    pub(crate) fn writable_destination(
        &mut self,
        send: &SendMessage<'_>,
        has_lite: bool,
    ) -> Result<Destination, Refusal> {
        self.resolve_destination(send, WRITE, has_lite)
    }

    /// Resolves the topic and queue of a send and requires the permission bits `perm` on the topic.
    pub(crate) fn resolve_destination(
        &mut self,
        send: &SendMessage<'_>,
        perm: i32,
        has_lite: bool,
    ) -> Result<Destination, Refusal> {
        let (topic, rules) = if let Some((key, rules)) = self.tables.topics.for_send(send.topic) {
            (TargetTopic::Existing(key), rules)
        } else {
            let config = self.auto_topic_config(send.topic, send.default_topic, send.default_topic_queues)?;
            let rules = SendRules::of(&config);
            (TargetTopic::New(config.into()), rules)
        };
        topics::check_not_broker_only(send.topic)?;
        let lacks_permission = rules.perm & perm != perm;
        // These two refusals come first, because clients retry them until their timeout.
        if lacks_permission && self.drain_state() != DrainState::Active {
            return Err(self.drain_refusal());
        }
        if self.now.wall.0 < rules.keys_moving_until {
            self.check_moving_keys(send)?;
        }
        if lacks_permission {
            let remark = format!(
                "topic [{}] is not writable; change its permission with `skylark topic update TOPIC --perm rw`",
                send.topic
            );
            return Err(Refusal::new(Code::NO_PERMISSION, remark));
        }
        if self.config.permission & WRITE == 0 && rules.order {
            let remark = format!(
                "cannot send to ordered topic [{}]: the broker setting brokerPermission does not allow writes; set brokerPermission to 6 (read-write)",
                send.topic
            );
            return Err(Refusal::new(Code::NO_PERMISSION, remark));
        }
        if rules.is_lite && !has_lite {
            return Err(lite_required(send.topic));
        }
        if rules.is_priority
            && let Some(queue_id) = priority_queue(send, rules.write_queues)?
        {
            return Ok(Destination { topic, queue_id });
        }
        let queues = rules.queues;
        let queue_id = match send.queue_id {
            ..0 => self.defaults.last_queue.wrapping_add(1) % rules.write_queues,
            id if (0..queues).contains(&id) => id as u32,
            // A broker with more queues has forwarded the message to this one, the home of its lite topic.
            id if has_lite => id as u32 % rules.write_queues,
            id => {
                let remark =
                    format!("queue {id} of topic [{}] does not exist: the topic has {queues} queues", send.topic);
                return Err(Refusal::new(Code::INVALID_PARAMETER, remark));
            }
        };
        if send.queue_id < 0 {
            self.defaults.last_queue = queue_id;
        }
        Ok(Destination { topic, queue_id })
    }

    /// Returns the configuration of a topic that a send would create. Fails unless the topic is the retry or dead-letter
    /// topic of an existing consumer group, or `template` allows automatic creation.
    #[cold]
    pub(crate) fn auto_topic_config(&self, topic: &str, template: &str, queues: i32) -> Result<TopicConfig, Refusal> {
        topics::check_sendable(topic)?;
        topics::check_not_light(&self.config, topic)?;
        self.tables.topics.check_capacity(&self.config, 1)?;
        let group = |prefix| topic.strip_prefix(prefix).and_then(|name| self.tables.groups.get(name));
        if let Some(group) = group(RETRY) {
            return Ok(plain_config(topic, group.retry_queues.max(1), READ | WRITE));
        }
        if group(DLQ).is_some() {
            return Ok(plain_config(topic, 1, READ | WRITE));
        }
        if self.drain_state() != DrainState::Active {
            return Err(self.drain_refusal());
        }
        self.tables.topics.auto_create_config(&self.config, topic, template, queues).ok_or_else(|| {
            let remark = format!(
                "topic[{topic}] not exist, apply first please! The topic does not exist; create it with: skylark topic create {topic}"
            );
            Refusal::new(Code::TOPIC_NOT_EXIST, remark)
        })
    }

    fn new_record<'d>(
        &self,
        now: Now,
        born_host: SocketAddr,
        send: &SendMessage<'d>,
        destination: &Destination,
    ) -> NewRecord<'d> {
        NewRecord {
            topic: send.topic,
            queue_id: destination.queue_id as i32,
            flag: send.flag,
            queue_offset: 0,
            sys_flag: send.sys_flag & !TRANSACTION,
            born_at: send.born_at,
            born_host,
            stored_at: now.wall,
            store_host: self.config.host,
            reconsume_times: send.reconsume_times,
            prepared_offset: 0,
            body: send.body,
            properties: send.properties,
            extra: "",
            crc: true,
        }
    }

    /// Appends records contiguously, creating their topic first if it is new.
    #[cfg_attr(not(target_family = "wasm"), inline(always))]
    pub(crate) fn append(
        &mut self,
        records: &mut [AppendItem<'_>],
        destination: &Destination,
        kind: MessageKind,
    ) -> Result<AppendResult, PutError> {
        let mut total = 0;
        for (record, ..) in &*records {
            total += record.size()?;
        }
        let topic = match &destination.topic {
            TargetTopic::Existing(topic) => *topic,
            TargetTopic::New(config) => {
                self.log.check_capacity(total)?;
                self.create_for_send(config, records.iter().any(|(.., props)| props.has_lite));
                self.log.topic(&config.name)
            }
        };
        let appended = self.log.append((topic, destination.queue_id), records, total)?;
        self.statistics.record_put(topic, kind, records.len() as u64, total as u64);
        Ok(appended)
    }

    /// Creates the topic of a send. `has_lite` is whether a message names a lite topic.
    #[cold]
    fn create_for_send(&mut self, config: &TopicConfig, has_lite: bool) {
        self.set_topic(self.now, config.clone());
        if has_lite && !config.name.starts_with(RETRY) && !config.name.starts_with(DLQ) {
            self.record_lite_since(&config.name);
        }
    }

    pub(crate) fn send_response(
        &self,
        stored: &AppendResult,
        positions: Positions,
        destination: &Destination,
        unique_key: &str,
    ) -> SendResponse {
        SendResponse {
            code: Code::SUCCESS,
            host: self.config.host,
            positions,
            queue_id: destination.queue_id as i32,
            queue_offset: stored.first,
            unique_key: unique_key.into(),
            recall_handle: Box::default(),
            trace_on: self.config.trace_on,
            dedup: None,
        }
    }

    /// Holds `reply` until the appended records are as durable as the flush and replication settings require.
    ///
    /// `wait` is `false` if the message has the property `WAIT=false`. The reply is then sent as soon as the records
    /// are written. A Raft node ignores `wait` and always waits until Raft has committed the records.
    #[cfg_attr(not(target_family = "wasm"), inline(always))]
    pub(crate) fn park_ack(
        &mut self,
        now: Now,
        call: Call,
        stored: &AppendResult,
        wait: bool,
        mut reply: Reply<S::LogSlice>,
    ) {
        let needs_flush = wait && self.config.flush == FlushMode::Sync && !planted(Bug::AckBeforeFlush);
        let mut watermarks =
            if needs_flush { WatermarkSet::WRITTEN.with(Watermark::Flushed) } else { WatermarkSet::WRITTEN };
        let mut timeout_ms = self.config.sync_flush_timeout;
        if self.is_raft_node() {
            watermarks = WatermarkSet::WRITTEN.with(Watermark::Committed);
        }
        match self.sync_replicas_available(stored.end).filter(|_| wait && !planted(Bug::AckBeforeCopy)) {
            Some(true) => {
                watermarks = watermarks.with(Watermark::Replicated);
                // A semi-synchronous master stops waiting for its slave by itself, so only its flush can time out.
                timeout_ms = self.config.slave_timeout + if self.is_semi_sync_master() { timeout_ms } else { 0 };
            }
            Some(false) => {
                if let Some((code, _)) = reply.send_status() {
                    *code = Code::SLAVE_NOT_AVAILABLE;
                }
            }
            None => {}
        }
        let deadline = now.mono.plus_ms(timeout_ms);
        self.log.enqueue_ack(watermarks, stored.end, deadline, PendingAck { call, reply, started_at: now.mono });
    }
}

#[cold]
fn lite_required(topic: &str) -> Refusal {
    illegal(&format!("topic [{topic}] has type LITE, but a message names no lite topic; set the property __LITE_TOPIC"))
        .with_reason(Reason::LiteTopicRequired)
}

/// Returns `properties` without the reserved properties that only brokers may set.
fn strip_reserved<'a>(properties: &'a str, props: &SystemProperties<'_>) -> Cow<'a, str> {
    if props.reserved { properties::without(properties, &RESERVED) } else { Cow::Borrowed(properties) }
}
