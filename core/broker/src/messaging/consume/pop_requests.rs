//! Validates and dispatches the requests of pop consumers. `consume::pop` runs the pops.

use super::batch::{ORDERLY_REVIVE_QUEUE, pop_reply};
use super::lease;
use super::receipt::{Receipt, ReceiptSource, VisibilityChange};
use crate::state::clients::filter::{Filter, FilterText};
use crate::state::failure::Terms;
use crate::state::parked::pops::{HeldPop, PopKind, PopStart, Protocol};
use crate::state::refusals::bad_body;
use crate::state::tables::subscription_groups::check_group_name;
use crate::state::tables::topics::READ;
use crate::{Broker, HandlerResult};
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::record::failure::Cause;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::body::pop::acks;
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::retried_topic;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Pop as Request, QueueRef};
use skylark_store::Store;
use skylark_store::consume_queue::OffsetRange;

/// Maximum number of messages in one pop response, as in Apache RocketMQ.
const MAX_MESSAGES: i32 = 32;
/// Like [`MAX_MESSAGES`], for a pop with a lease.
const MAX_LEASED_MESSAGES: i32 = 1024;
/// Maximum long-polling time in milliseconds.
pub(crate) const MAX_HOLD_MS: i64 = 60_000;
/// Maximum length in bytes of the `attemptId` of an orderly pop. The id is persisted while the popped messages are in
/// flight.
const MAX_ATTEMPT_ID_LEN: usize = 255;

/// The parameters that pops, peeks and notification requests share.
#[derive(Clone, Copy)]
pub(super) struct PopRequest<'a> {
    pub group: &'a str,
    pub queue: QueueRef<'a>,
    pub kind: PopKind,
    pub max: i32,
    pub poll_ms: i64,
    /// The attempt id of an orderly pop, which may be empty.
    pub order: Option<&'a str>,
}

impl<S: Store> Broker<S> {
    /// Dispatches a request from a pop consumer to its handler.
    pub(crate) fn handle_pop_request(
        &mut self,
        now: Now,
        call: Call,
        request: Request<'_>,
    ) -> HandlerResult<S::LogSlice> {
        match request {
            Request::Receive { group, queue, max: 0, lease_ms: Some(_), .. } => {
                self.release_leases(now, call.conn, group, queue.topic);
                Ok(Some(Reply::Done))
            }
            Request::Receive {
                group,
                queue,
                max,
                invisible_ms,
                poll_ms,
                born_at: _,
                init_mode,
                exact_end,
                expression_type,
                expression,
                order,
                attempt,
                lease_ms,
            } => {
                let is_skylark = lease_ms.is_some();
                let lease_ms = lease_ms.filter(|_| !order);
                let extra =
                    if lease_ms.is_some() { max.clamp(MAX_MESSAGES, MAX_LEASED_MESSAGES) - MAX_MESSAGES } else { 0 };
                let invisible_ms = if lease_ms > Some(0) { 0 } else { invisible_ms };
                let kind = PopKind::Pop(self.validate_invisible_time(invisible_ms)?);
                self.check_pull_quota(now.mono, call.conn)?;
                let order = order.then(|| attempt.unwrap_or_default());
                let pop =
                    self.validate_pop(now, call, PopRequest { group, queue, kind, max: max - extra, poll_ms, order })?;
                let text = expression.filter(|text| !text.is_empty()).unwrap_or("*");
                let filter =
                    self.clients.filters.for_expression(&self.config, expression_type.unwrap_or_default(), text)?;
                let start = match (init_mode, exact_end) {
                    (Some(1), Some(true)) => PopStart::End,
                    (Some(1), _) => PopStart::Recent,
                    _ => PopStart::First,
                };
                let mut pop = HeldPop { filter, start, lease_ms, is_skylark, max: max as usize, ..pop };
                pop.selector = self.add_reader(
                    &pop,
                    queue.topic,
                    FilterText::new(expression_type.unwrap_or_default(), text),
                    Some(""),
                )?;
                self.run_pop(now, pop)
            }
            Request::Peek { group, queue, max } => {
                let pop = self.validate_pop(
                    now,
                    call,
                    PopRequest { group, queue, kind: PopKind::Peek, max, poll_ms: 0, order: None },
                )?;
                self.run_pop(now, pop)
            }
            Request::Notification { group, queue, poll_ms, order, attempt, expression_type, expression } => {
                let order = order.then(|| attempt.unwrap_or_default());
                let mut pop = self.validate_pop(
                    now,
                    call,
                    PopRequest { group, queue, kind: PopKind::Notification, max: 1, poll_ms, order },
                )?;
                // The filter only saves wake-ups, so one that cannot be applied is ignored, and the next pop reports the
                // cause. A sender who may not read the messages must not learn their properties through a filter.
                if let (Some(kind), Some(text)) = (expression_type.filter(|kind| !kind.is_empty()), expression)
                    && self.check_group_topic(call, queue.topic).is_ok()
                    && let Ok(filter) = self.clients.filters.for_expression(&self.config, kind, text)
                {
                    pop.filter = filter;
                    pop.selector =
                        self.add_reader(&pop, queue.topic, FilterText::new(kind, text), Some("")).ok().flatten();
                }
                self.run_pop(now, pop)
            }
            // A duplicate or late ack is not an error.
            Request::Ack { group, queue, receipt, offset, lite } => {
                self.ack_delivery(now, &self.parse_receipt(group, queue, lite, receipt, offset)?);
                self.reply_when_committed(call, Reply::Done)
            }
            Request::BatchAck { acks: body } => {
                let acks = acks(body.0).map_err(|reason| bad_body("acks", &reason))?;
                if acks.is_empty() {
                    return Err(Refusal::new(Code::NO_MESSAGE, "the batch ack contains no messages"));
                }
                for ack in acks {
                    let topic = if ack.retry { self.pop_retry_topic(&ack.group, &ack.topic) } else { ack.topic };
                    let Ok(queue_id) = u32::try_from(ack.queue_id) else { continue };
                    let group_queue = (ack.group, topic, queue_id);
                    for offset in ack.offsets {
                        self.ack_popped(now, &group_queue, offset, Unix(ack.popped_at));
                    }
                }
                self.reply_when_committed(call, Reply::Done)
            }
            Request::ChangeInvisible { .. } => self.change_invisible(now, call, request),
            Request::PollingInfo { group, queue } => {
                let topic = self.existing_topic(queue.topic)?.key;
                let key = (topic, group.into());
                let id = u32::try_from(queue.queue_id).ok();
                let count = self.parked.pops.waiting(&key).filter(|(_, pop)| pop.queue == id).count();
                Ok(Some(pop_reply(Code::SUCCESS, [("pollingNum", count.to_string())], Vec::new())))
            }
            // This request asks a Java broker to move its pop state out of RocksDB. Skylark does not use RocksDB, so
            // there is nothing to do.
            Request::Rollback => Ok(Some(Reply::Done)),
            Request::Assignment { query } => self.query_assignment(now, call, query.0),
            Request::SetMode { mode } => self.set_request_mode(now, call, mode.0),
            Request::Modes => Ok(Some(Reply::Body(self.tables.modes.encode()))),
        }
    }

    /// Renews, returns or fails a popped message.
    fn change_invisible(&mut self, now: Now, call: Call, request: Request<'_>) -> HandlerResult<S::LogSlice> {
        let Request::ChangeInvisible {
            group,
            queue,
            receipt: handle,
            offset,
            mut invisible_ms,
            suspend,
            failure,
            lease_ms,
            alone,
            max_retries,
            lite,
        } = request
        else {
            return Ok(None);
        };
        // A worker compares the response with its backoff.
        if max_retries.is_some() || lease_ms > Some(0) {
            invisible_ms = invisible_ms.min(self.config.timer_max_delay.saturating_mul(1000));
        }
        let (terms, invisible_ms) = lease::grant(now, call.conn, lease_ms, self.validate_invisible_time(invisible_ms)?);
        let receipt = self.parse_receipt(group, queue, lite, handle, offset)?;
        let failure = Cause::parse_report(failure);
        let change = VisibilityChange {
            invisible_ms,
            suspend: suspend == Some(true),
            failure,
            replaces_receipt: lease_ms.is_none(),
        };
        let popped = self.change_delivery(now, &receipt, change).ok_or_else(|| receipt.stale())?;
        let mut is_start = false;
        if let ReceiptSource::Queue(queue) = &receipt.source {
            let is_shared = terms.is_shared && alone != Some(true);
            let is_started = alone == Some(false);
            let terms = Terms { is_shared, is_started, limit: max_retries, ..terms };
            let mark = self.tables.offsets.in_flight_message(queue, offset).map(|message| message.redeliveries);
            is_start = alone.is_some() && mark != Some(terms.mark());
            self.tables.offsets.set_terms(queue, offset, terms);
        }
        self.serve_lite_pops(now);
        let revive_queue = match lite {
            None | Some("") => handle.split(' ').nth(3).and_then(|queue| queue.parse().ok()).unwrap_or(0),
            Some(_) => ORDERLY_REVIVE_QUEUE.into(),
        };
        let invisible = ((now.wall + invisible_ms as i64) - popped).max(0);
        let fields = [("popTime", popped.0), ("invisibleTime", invisible), ("reviveQid", revive_queue)];
        let fields = fields.into_iter().chain(lease_ms.map(|ms| ("lease", ms)));
        let fields = fields.map(|(name, value)| (name, value.to_string()));
        self.reply_before_job(call, pop_reply(Code::SUCCESS, fields, Vec::new()), is_start)
    }

    /// Validates a pop, peek or notification request and converts it to a [`HeldPop`].
    pub(super) fn validate_pop(&mut self, now: Now, call: Call, request: PopRequest<'_>) -> Result<HeldPop, Refusal> {
        let PopRequest { group, queue, kind, max, poll_ms, order } = request;
        let name = queue.topic;
        check_group_name(group)?;
        self.check_group_can_read(now, group, name, false)?;
        let topic = self.existing_topic(name)?;
        let key = topic.key;
        let queues = topic.config.read_queues;
        let (code, reason) = if topic.config.perm & READ == 0 {
            (
                Code::NO_PERMISSION,
                format!(
                    "topic [{name}] is not readable; change its permission with `skylark topic update TOPIC --perm rw`"
                ),
            )
        } else if queue.queue_id >= queues {
            let reason = format!(
                "queue {} of topic [{name}] does not exist: the topic has {queues} read queues",
                queue.queue_id
            );
            (Code::INVALID_PARAMETER, reason)
        } else {
            (Code::SUCCESS, String::new())
        };
        if code != Code::SUCCESS {
            return Err(Refusal::new(code, reason));
        }
        check_pop_limits(max, order)?;
        Ok(HeldPop {
            call,
            group: group.into(),
            topic: key,
            queue: u32::try_from(queue.queue_id).ok(),
            retry: None,
            kind,
            max: max as usize,
            filter: Filter::All,
            selector: None,
            is_skylark: false,
            order: order.map(Into::into),
            start: PopStart::First,
            lease_ms: None,
            started_at: now.mono,
            protocol: Protocol::Remoting,
            deadline: now.mono.plus_ms(poll_ms.clamp(0, MAX_HOLD_MS) as u64),
        })
    }

    pub(crate) fn validate_invisible_time(&self, ms: i64) -> Result<u64, Refusal> {
        let max_ms = self.config.timer_max_delay.saturating_mul(1000);
        u64::try_from(ms).ok().filter(|_| ms <= max_ms).ok_or_else(|| {
            let reason = format!("invalid invisibleTime {ms}: must be between 0 and {max_ms} ms (timerMaxDelaySec)");
            Refusal::new(Code::INVALID_PARAMETER, reason)
        })
    }

    /// Validates a remoting client's receipt handle and the position that comes with it.
    fn parse_receipt(
        &self,
        group: &str,
        queue: QueueRef<'_>,
        lite: Option<&str>,
        handle: &str,
        offset: i64,
    ) -> Result<Receipt, Refusal> {
        let lite = lite.filter(|name| !name.is_empty());
        // Clients derive Apache's name for the retry topic, whatever its real name is.
        let retry = retried_topic(queue.topic, group).map(|topic| self.pop_retry_topic(group, topic));
        let queue = QueueRef { topic: retry.as_deref().unwrap_or(queue.topic), ..queue };
        if let Some(name) = lite {
            self.check_lite_receipt(group, queue.topic, name)?;
        } else {
            let (_, id, OffsetRange { min, max }) = self.resolve_queue(queue)?;
            if !(min as i64..max as i64).contains(&offset) {
                let reason = format!(
                    "offset {offset} is out of range for queue {id} of topic [{}]: the valid range is [{min}, {max})",
                    queue.topic
                );
                return Err(Refusal::new(Code::NO_MESSAGE, reason));
            }
        }
        let popped_at = handle.split(' ').nth(1).and_then(|at| at.parse().ok()).map(Unix).ok_or_else(|| {
            let reason = format!(
                "invalid receipt handle [{}]; use the value of the message's POP_CK property",
                handle.escape_debug()
            );
            Refusal::new(Code::INVALID_PARAMETER, reason)
        })?;
        Ok(Receipt { offset, popped_at, source: self.delivery_source(group, queue, false, lite) })
    }
}

/// Validates the number of messages and the attempt id in a pop request.
pub(crate) fn check_pop_limits(max: i32, attempt: Option<&str>) -> Result<(), Refusal> {
    let reason = if !(1..=MAX_MESSAGES).contains(&max) {
        format!("invalid maxMsgNums {max}: must be between 1 and {MAX_MESSAGES}")
    } else if attempt.is_some_and(|attempt| attempt.len() > MAX_ATTEMPT_ID_LEN) {
        format!("attemptId is longer than {MAX_ATTEMPT_ID_LEN} bytes")
    } else {
        return Ok(());
    };
    Err(Refusal::new(Code::INVALID_PARAMETER, reason))
}
