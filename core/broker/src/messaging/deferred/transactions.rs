//! Handles transactional messages. A half message stays in [`HALF_TOPIC`] until its producer commits or rolls back. A
//! commit appends the message to its original queue. Either outcome appends an op record to [`OP_TOPIC`] that marks the
//! half message as resolved, in Apache RocketMQ's format.
//!
//! The broker checks unresolved transactions with their producers in rounds. A half message whose producers have
//! received the maximum number of checks is discarded to `TRANS_CHECK_MAX_TIME_TOPIC`, where operators can inspect it. `deferred::transaction` tracks
//! the open transactions.
//!
//! Invariants (DEL-5):
//! - A half message is resolved only by a commit, a rollback or the check limit.
//! - A committed message is appended directly before its op record, so a crash between the two causes a duplicate but
//!   no loss.
//! - Persisted offsets only count op records that are in the flushed log.
//! - Only producers that may send to the message's topic receive checks or can end the transaction (SEC-4).

use alloc::borrow::Cow;

use crate::messaging::deferred::deliver::{DELIVERY_COST, DeliveryBudget};
use crate::messaging::produce::light::MAX_ASSIGNED_BYTES;
use crate::state::deferred::Blocked;
use crate::state::deferred::DeliveryPlan;
use crate::state::deferred::transaction::{GROUP, HALF_TOPIC, OP_TOPIC, PendingEnd};
use crate::state::log::AppendResult;
use crate::state::put::{Destination, Diversion, PutError};
use crate::state::refusals::illegal;
use crate::state::statistics::{MessageKind, TopicEvent};
use crate::{Broker, HandlerResult};
use skylark_core::auth::Actions;
use skylark_core::ids::{Call, ConnId, LogPos, QueueOffset};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::record::properties::{
    self, CHECK_IMMUNITY, CHECK_TIMES, PGROUP, REAL_QID, REAL_TOPIC, SystemProperties, UNIQ_KEY,
};
use skylark_core::record::{NewRecord, Record, offset_id, parse_offset_id, sys_flag, tag_code};
use skylark_core::time::{Instant, Now};
use skylark_core::wire::codes::{Code, request};
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Body, ProducerRequest, Request};
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

/// The topic for half messages that reached the transaction check limit.
const DISCARD_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
/// The message tag of an op record, which marks half messages as committed or rolled back.
const OP_TAG: &str = "d";
/// Log space in bytes that a committed message and its op record need beyond the size of the half message.
const COMMIT_OVERHEAD: usize = 1024 + MAX_ASSIGNED_BYTES;

impl<S: Store> Broker<S> {
    /// Validates a half message. Returns the `Diversion` that makes the broker store it in [`HALF_TOPIC`] instead of
    /// its destination.
    pub(crate) fn divert_half<'k>(
        &self,
        props: &SystemProperties<'k>,
        destination: &Destination,
    ) -> Result<Diversion<'k>, Refusal> {
        let refuse = |code, reason: &str| Err(Refusal::new(code, reason));
        if self.config.reject_transactions {
            return refuse(
                Code::NO_PERMISSION,
                "this broker rejects transactional messages (rejectTransactionMessage); send to another broker",
            );
        }
        if props.delay > 0 || props.timer {
            return Err(illegal("a transactional message cannot be delayed; remove its DELAY and TIMER properties"));
        }
        if props.producer_group.is_none() {
            return Err(illegal(
                "a transactional message needs a producer group for transaction checks; set the PGROUP property",
            ));
        }
        if self.deferred.transactions.is_full() {
            return refuse(
                Code::SYSTEM_BUSY,
                "too many unresolved transactions; commit or roll them back, or retry after the next transaction check",
            );
        }
        Ok(Diversion {
            destination: Destination { topic: self.internal_target(HALF_TOPIC, 1), queue_id: 0 },
            topic: HALF_TOPIC,
            timer_out: None,
            real_queue: destination.queue_id.to_string(),
            due: None,
            transaction: props.unique_key,
        })
    }

    /// Handles a producer's request to commit or roll back a transaction.
    pub(crate) fn end_transaction(
        &mut self,
        now: Now,
        call: Call,
        request: &ProducerRequest<'_>,
    ) -> Result<(), PutError> {
        let ProducerRequest::EndTransaction { group, offset, position, outcome, transaction, .. } = *request else {
            return Ok(());
        };
        let commit = match outcome {
            sys_flag::TRANSACTION_COMMIT => true,
            sys_flag::TRANSACTION_ROLLBACK => false,
            // The outcome is still unknown, so a later transaction check will request it again.
            _ => {
                self.finish(call, Ok(Some(Reply::Done)));
                return Ok(());
            }
        };
        let transaction = transaction.map(String::from);
        let sender = self.conn_identity(call.conn);
        self.resolve_transaction(
            now,
            PendingEnd { call, sender, group: group.into(), offset, at: position, commit, transaction, loaded: false },
        )
    }

    /// Resumes a transaction commit or rollback that had to wait. It waited either for a read from storage, or for the
    /// broker to replay its records of earlier commits and rollbacks.
    pub(crate) fn resume_end_transaction(&mut self, now: Now, end: PendingEnd) -> HandlerResult<S::LogSlice> {
        Self::finish_resumed_put(self.resolve_transaction(now, end))
    }

    fn resolve_transaction(&mut self, now: Now, end: PendingEnd) -> Result<(), PutError> {
        if self.limits.is_waiting_for_deferred() { self.check_accepts_writes() } else { self.check_writable() }?;
        let error = |reason: &str| {
            let remark = format!(
                "cannot end the transaction: no pending half message at queue offset {} (physical offset {}): {reason}",
                end.offset, end.at
            );
            PutError::Refused(Refusal::new(Code::SYSTEM_ERROR, remark))
        };
        let offset = u64::try_from(end.offset).unwrap_or(u64::MAX);
        let at = LogPos(end.at.max(0) as u64);
        let transactions = &mut self.deferred.transactions;
        let exists = transactions.half_topic().is_some_and(|half| self.log.queues().range(half, 0).contains(&offset));
        if exists && transactions.next_op_to_replay().is_some() {
            if transactions.queue_until_replayed(end) {
                return Ok(());
            }
            return Err(Refusal::new(
                Code::SYSTEM_BUSY,
                "the broker is still recovering its transaction state; retry the request",
            )
            .into());
        }
        if !exists || transactions.first_open_from(offset) != offset {
            return Err(error(
                "the transaction was already committed, rolled back or abandoned after too many checks (see TRANS_CHECK_MAX_TIME_TOPIC)",
            ));
        }
        let slice = match self.log.record_at(at) {
            Ok(slice) => slice.ok_or_else(|| error("no record starts at that offset"))?,
            Err(_) if end.loaded => return Err(error("the record could not be read from storage")),
            Err(missing) => {
                let call = end.call;
                let end = PendingEnd { loaded: true, ..end };
                self.park_load(missing, call, move |broker, now, _| broker.resume_end_transaction(now, end));
                return Ok(());
            }
        };
        let (half, _) = Record::parse(slice.as_ref()).map_err(|_| error("the record is corrupt"))?;
        let get = |name| properties::get(half.properties, name);
        if half.topic != HALF_TOPIC || half.queue_offset != end.offset {
            return Err(error("a different message is stored at that offset"));
        }
        if get(PGROUP) != Some(&end.group) {
            return Err(error("the message at that offset belongs to a different producer group"));
        }
        if end.transaction.as_deref().is_some_and(|key| Some(key) != get(UNIQ_KEY)) {
            return Err(error("the message at that offset belongs to a different transaction"));
        }
        self.tables.access.permit_transaction(&end.sender, half.properties)?;
        self.log.check_capacity((half.size() + COMMIT_OVERHEAD).min(self.log.max_append_len()))?;
        // As in Java, add the number of transaction checks as a message property that consumers can read.
        let check_times = match self.check_rounds_for(&half, self.deferred.transactions.is_pending_in_round(offset)) {
            0 => Vec::new(),
            times => [(CHECK_TIMES, Cow::Owned(times.to_string()))].into(),
        };
        let delivery = DeliveryPlan { added: check_times, ..DeliveryPlan::default() };
        let forwarded = if end.commit { self.forward_record(now, &half, &delivery)? } else { None };
        let resolved = self.append_op_record(now, offset)?;
        let event = if end.commit { TopicEvent::Commit } else { TopicEvent::Rollback };
        self.count_topic_event(get(REAL_TOPIC).unwrap_or_default(), event);
        // Acknowledge a commit only when an ordinary send would be acknowledged. With synchronous flush, that is after
        // the flush.
        self.park_ack(now, end.call, forwarded.as_ref().unwrap_or(&resolved), true, Reply::Done);
        Ok(())
    }

    /// Replaces an open half message with a copy at the end of the log. The producer learns the new offset from the next
    /// transaction check.
    pub(crate) fn carry_half(&mut self, now: Now, half: &Record<'_>) -> Result<(), PutError> {
        self.log.check_capacity((half.size() + COMMIT_OVERHEAD).min(self.log.max_append_len()))?;
        let offset = half.queue_offset as QueueOffset;
        let times = self.check_rounds_for(half, self.deferred.transactions.is_pending_in_round(offset));
        let added = [(CHECK_TIMES, Cow::Owned(times.to_string()))].into();
        let plan = DeliveryPlan { topic: Some(HALF_TOPIC.into()), added, ..DeliveryPlan::default() };
        self.forward_record(now, half, &plan)?;
        self.append_op_record(now, offset).map(drop)
    }

    /// Appends the op record that marks a half message as resolved.
    fn append_op_record(&mut self, now: Now, offset: QueueOffset) -> Result<AppendResult, PutError> {
        let body = format!("{offset},");
        let text = properties::encode([(properties::TAGS, OP_TAG)]);
        let new_record = NewRecord {
            body: body.as_bytes(),
            properties: &text,
            ..NewRecord::internal(OP_TOPIC, self.config.host, now.wall)
        };
        let destination = Destination { topic: self.internal_target(OP_TOPIC, 1), queue_id: 0 };
        let stored = self.append(
            &mut [(new_record, tag_code(Some(OP_TAG)), &SystemProperties::parse(&text))],
            &destination,
            MessageKind::Normal,
        )?;
        self.deferred.resolve_topics(self.log.queues());
        self.deferred.transactions.resolve(offset);
        Ok(stored)
    }

    /// Sends transaction checks for half messages that were not resolved in time. Returns the time at which to call
    /// again.
    pub(crate) fn run_transaction_checks(
        &mut self,
        now: Now,
        budget: &mut DeliveryBudget,
    ) -> Result<Option<Instant>, Blocked> {
        let Some(half) = self.deferred.transactions.half_topic() else { return Ok(None) };
        self.replay_op_records(now, budget)?;
        for end in self.deferred.transactions.take_queued_ends() {
            let call = end.call;
            let result = self.resume_end_transaction(now, end);
            self.finish(call, result);
        }
        let rounds = (self.config.transaction_check_interval, self.config.transaction_check_max);
        loop {
            let queue = self.log.queues().range(half, 0);
            let offset = match self.deferred.transactions.next_to_check(now, queue, rounds) {
                Ok(offset) => offset,
                Err(retry_at) => return Ok(retry_at),
            };
            budget.spend(DELIVERY_COST)?;
            self.check_half(now, (half, offset), budget)?;
            self.deferred.transactions.advance_round(offset);
        }
    }

    fn check_half(
        &mut self,
        now: Now,
        (half, offset): (TopicKey, u64),
        budget: &mut DeliveryBudget,
    ) -> Result<(), Blocked> {
        let unit = self.read_cq_unit((half, 0), offset)?;
        self.log
            .check_capacity((unit.size as usize + COMMIT_OVERHEAD).min(self.log.max_append_len()))
            .map_err(PutError::from)?;
        let mut stays_open = false;
        let mut discarded = None;
        if unit.size > 0 {
            self.deliver_record(now, unit.at, unit.size, budget, |broker, record| {
                if record.topic != HALF_TOPIC || record.queue_offset != offset as i64 {
                    broker.skip_undeliverable(record.position);
                    return None;
                }
                let is_due = broker.previous_check_count(record).is_some();
                if is_due && broker.select_producer(record, 1).0.is_none() {
                    broker.deferred.transactions.mark_unasked(producer_group(record));
                }
                let times = broker.previous_check_count(record);
                stays_open = times.is_none_or(|times| times < broker.config.transaction_check_max);
                match times {
                    Some(times) if stays_open => broker.send_transaction_check(record, times + 1),
                    Some(times) => {
                        let get = |name| properties::get(record.properties, name).unwrap_or_default().into();
                        discarded =
                            Some(ServerEvent::TransactionDiscarded { topic: get(REAL_TOPIC), id: get(UNIQ_KEY) });
                        let added = [(CHECK_TIMES, Cow::Owned(times.to_string()))].into();
                        return Some(DeliveryPlan {
                            topic: Some(DISCARD_TOPIC.into()),
                            added,
                            ..DeliveryPlan::default()
                        });
                    }
                    None => {}
                }
                None
            })?;
        }
        if let Some(event) = discarded {
            self.out.push_back(Output::Event(event));
        }
        if !stays_open {
            self.append_op_record(now, offset).map_err(Blocked::from)?;
        }
        Ok(())
    }

    /// Returns how many times an open half message has been checked, or `None` if it is not due for a check yet.
    fn previous_check_count(&self, half: &Record<'_>) -> Option<usize> {
        // The broker checks open transactions in periodic rounds. Skip this message if it was not yet due when the
        // latest round started. Exception: if that round started before the message's store time, assume that the clock
        // was set back, and treat the message as due.
        let due = self.first_check_time(half);
        let round = self.deferred.transactions.newest_round();
        let too_recent = round.is_some_and(|round| (half.stored_at.0..due).contains(&round.0));
        (!too_recent).then(|| self.check_rounds_for(half, true))
    }

    /// Returns the number of transaction checks to count for a half message.
    ///
    /// The broker periodically scans the open transactions. Each scan since the message became due counts as one check,
    /// and is added to the count stored in the message. `skip_latest` excludes the latest scan.
    fn check_rounds_for(&self, half: &Record<'_>, skip_latest: bool) -> usize {
        let due = self.first_check_time(half);
        let unasked = self.deferred.transactions.last_unasked_round(producer_group(half));
        let due = unasked.map_or(due, |round| due.max(round.0.saturating_add(1)));
        let rounds = self.deferred.transactions.rounds_since(due, skip_latest);
        rounds + int_property(half, CHECK_TIMES).unwrap_or(0).max(0) as usize
    }

    /// Returns the earliest time at which a half message may be checked, as a Unix time in milliseconds.
    fn first_check_time(&self, half: &Record<'_>) -> i64 {
        let immunity = int_property(half, CHECK_IMMUNITY).filter(|seconds| *seconds >= 0);
        let immunity = immunity.map(|seconds| seconds.saturating_mul(1000));
        half.stored_at.0.saturating_add(immunity.unwrap_or(self.config.transaction_timeout as i64))
    }

    /// Sends a transaction check to a producer in the message's group. If no authorized producer is connected, the next
    /// round tries again.
    fn send_transaction_check(&mut self, half: &Record<'_>, times: usize) {
        let get = |name| properties::get(half.properties, name);
        let (producer, candidates) = self.select_producer(half, times);
        let Some(conn) = producer else { return self.deferred.transactions.record_check(candidates, None) };
        let mut record = Vec::new();
        let times = times.to_string();
        let text = properties::without(half.properties, &[CHECK_TIMES, properties::CRC32]);
        let times = properties::encode([(CHECK_TIMES, &*times)]);
        let new_record = NewRecord {
            topic: get(REAL_TOPIC).unwrap_or_default(),
            queue_id: get(REAL_QID).and_then(|id| id.parse().ok()).unwrap_or(0),
            extra: &times,
            crc: false,
            ..NewRecord::from_record(half, &text)
        };
        new_record.write(half.position, &mut record);
        let broker = self.config.name.clone();
        let offset_id = offset_id(&half.store_host, half.position);
        let request = ProducerRequest::CheckTransaction {
            broker: Some(&broker),
            topic: Some(HALF_TOPIC),
            offset: half.queue_offset,
            position: half.position.0 as i64,
            message: get(UNIQ_KEY),
            transaction: get(UNIQ_KEY),
            offset_id: Some(&offset_id),
            record: Body(&record),
        };
        self.deferred.transactions.record_check(candidates, Some(record.len()));
        self.send_oneway(conn, &Request::Producer(request));
    }

    /// Selects the recipient of a half message's check number `times`. Also returns the number of producers examined.
    ///
    /// While the connection that sent the message is open, it receives the checks, because only the sender knows that
    /// the transaction is still running. Another producer would find no trace of it and roll it back. The last check
    /// before the message is discarded prefers another producer, in case the sender cannot answer.
    fn select_producer(&self, half: &Record<'_>, times: usize) -> (Option<ConnId>, usize) {
        let group = producer_group(half);
        let prefers_sender = times == 1 || times < self.config.transaction_check_max;
        let ip = half.born_host.ip().to_canonical();
        let port = half.born_host.port();
        let mut fallback = None;
        let mut candidates = 0;
        for conn in self.clients.groups.producers(group, self.links.request_count()) {
            candidates += 1;
            let peer = self.peer(conn);
            let is_sender = peer.port() == port && (ip.is_unspecified() || peer.ip().to_canonical() == ip);
            let is_preferred = is_sender == prefers_sender;
            if (is_preferred || fallback.is_none())
                && self.tables.access.permit_transaction(&self.conn_identity(conn), half.properties).is_ok()
            {
                if is_preferred {
                    return (Some(conn), candidates);
                }
                fallback = Some(conn);
            }
        }
        (fallback, candidates)
    }

    /// Finds out which transactions were committed or rolled back before the restart. Reads the op topic, which records
    /// these outcomes, starting at the saved offset.
    fn replay_op_records(&mut self, now: Now, budget: &mut DeliveryBudget) -> Result<(), Blocked> {
        while let (Some((op, offset)), Some(half)) =
            (self.deferred.transactions.next_op_to_replay(), self.deferred.transactions.half_topic())
        {
            budget.spend(1)?;
            let unit = self.read_cq_unit((op, 0), offset)?;
            let half_range = self.log.queues().range(half, 0);
            let mut listed = Vec::new();
            if unit.size > 0 {
                self.deliver_record(now, unit.at, unit.size, budget, |_, record| {
                    let text = core::str::from_utf8(record.body).unwrap_or_default();
                    listed.extend(text.split(',').filter_map(|number| number.parse::<QueueOffset>().ok()));
                    None
                })?;
            }
            for offset in listed {
                if !half_range.contains(&offset) || self.deferred.transactions.first_open_from(offset) != offset {
                    continue;
                }
                // If the last half message was corrupt, a later one has reused its offset and is still open.
                let message = self.read_cq_unit((half, 0), offset)?;
                if message.size == 0 || message.at < unit.at {
                    self.deferred.transactions.resolve(offset);
                }
            }

            self.deferred.transactions.advance_replay();
        }
        Ok(())
    }

    /// Commits the broker's own read positions in two internal topics: the half message topic, and the op topic, which
    /// records commits and rollbacks.
    ///
    /// An offset moves past a transaction only after the record of its outcome is durable. The offsets are stored under
    /// the same consumer group as in Apache RocketMQ.
    pub(crate) fn commit_transaction_offsets(&mut self) {
        let positions = (self.durable_offset(), self.log.end());
        if let Some((half, op)) = self.deferred.transactions.offsets_to_commit(self.log.queues(), positions) {
            self.tables.offsets.commit(GROUP, HALF_TOPIC, 0, half as i64);
            self.tables.offsets.commit(GROUP, OP_TOPIC, 0, op as i64);
        }
    }

    /// Adds the runtime info about transactions that need an operator.
    pub(crate) fn describe_transactions(&self, add: &mut dyn FnMut(&str, String)) {
        if let Some(count @ 1..) = self.tables.topics.get(DISCARD_TOPIC).map(|topic| self.count_unconsumed(topic, 0)) {
            add("abandonedTransactions", count.to_string());
        }
        let transactions = &self.deferred.transactions;
        if let Some(group) = transactions.absent_group().filter(|_| transactions.len(self.log.queues()) > 0) {
            add("absentProducerGroup", group.into());
        }
    }

    /// Reopens a discarded half message so that transaction checks resume.
    pub(crate) fn resume_check(&mut self, now: Now, resume: ResumeCheck) -> HandlerResult<S::LogSlice> {
        let error = |reason: &str| {
            let id = resume.message_id.escape_debug();
            Refusal::new(Code::SYSTEM_ERROR, format!("cannot resume transaction checks for message [{id}]: {reason}"))
        };
        let (_, at) = parse_offset_id(&resume.message_id)
            .ok_or_else(|| error("the ID is not a valid offset message ID (offsetMsgId)"))?;
        let slice = match self.log.record_at(at) {
            Ok(slice) => slice.ok_or_else(|| error("the message was not found on this broker"))?,
            Err(_) if resume.loaded => return Err(error("the record could not be read from storage")),
            Err(missing) => {
                let call = resume.call;
                let resume = ResumeCheck { loaded: true, ..resume };
                self.park_load(missing, call, move |broker, now, _| broker.resume_check(now, resume));
                return Ok(None);
            }
        };
        let (record, _) = Record::parse(slice.as_ref()).map_err(|_| error("the record is corrupt"))?;
        if record.topic != DISCARD_TOPIC {
            return Err(error(
                "only a half message that reached the check limit (and was moved to TRANS_CHECK_MAX_TIME_TOPIC) can be checked again",
            ));
        }
        let topic = properties::get(record.properties, properties::REAL_TOPIC).unwrap_or_default();
        let sender = self.conn_identity(resume.call.conn);
        let actions = (Actions::UPDATE, Actions::UPDATE);
        self.tables.access.permit_message(&sender, request::RESUME_CHECK_HALF_MESSAGE, topic, actions)?;
        let added = [(CHECK_TIMES, Cow::Borrowed("0"))].into();
        let plan = DeliveryPlan { topic: Some(HALF_TOPIC.into()), added, ..DeliveryPlan::default() };
        let result = self.check_writable().and_then(|()| self.forward_record(now, &record, &plan)).map(|stored| {
            if let Some(stored) = stored {
                self.park_ack(now, resume.call, &stored, true, Reply::Done);
            }
        });
        Self::finish_resumed_put(result)
    }
}

fn producer_group<'a>(half: &Record<'a>) -> &'a str {
    properties::get(half.properties, PGROUP).unwrap_or_default()
}

fn int_property(record: &Record<'_>, name: &str) -> Option<i64> {
    properties::get(record.properties, name).and_then(|value| value.parse().ok())
}

/// A request to resume transaction checks for a discarded half message.
#[derive(Clone, Debug)]
pub struct ResumeCheck {
    pub call: Call,
    /// The offset message id of the discarded message.
    pub message_id: String,
    /// Whether the message was already loaded from storage once. A second cache miss fails the request.
    pub loaded: bool,
}
