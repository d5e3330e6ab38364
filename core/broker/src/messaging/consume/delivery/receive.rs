//! Runs a gRPC consumer's receive as a pop, and selects the messages that the response may contain.

use crate::messaging::consume::pop_requests::{PopRequest, check_pop_limits};
use crate::messaging::consume::scan::PullBatch;
use crate::state::clients::filter::{Filter, FilterText, split_tags};
use crate::state::parked::pops::ReceiveOptions;
use crate::state::parked::pops::{HeldPop, PopKind, PopStart, Protocol};
use crate::state::tables::group_attributes::bound_topic;
use crate::state::tables::offsets::in_flight::GroupQueue;
use crate::{Broker, HandlerResult};
use skylark_core::auth::Actions;
use skylark_core::ids::{Call, ConnId};
use skylark_core::ordered::OrdSet;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::record::properties::{self, SHARDING_KEY, TAGS};
use skylark_core::time::Now;
use skylark_core::topic_attributes::TopicType;
use skylark_core::wire::codes::Code;
use skylark_core::wire::codes::request::RECEIVE_DELIVERY;
use skylark_core::wire::reply::{Delivered, DeliveredMessage, Refusal, Reply};
use skylark_core::wire::request::QueueRef;
use skylark_store::Store;

/// Maximum length in bytes of a client id, which the broker keeps with each renewed delivery.
const MAX_CLIENT_ID_LEN: usize = 255;
/// Maximum length in bytes of a tag expression, which the broker keeps while the request is suspended.
const MAX_TAG_EXPRESSION_LEN: usize = 32 << 10;
/// Maximum number of (topic, group) pairs that the broker warns about.
const MAX_WARNINGS: usize = 4096;

impl ReceiveOptions {
    /// Returns whether a record has a subscribed tag. The scan has only compared hashes, which can collide.
    fn accepts(&self, record: &Record<'_>) -> bool {
        self.tags.as_deref().is_none_or(|expression| {
            let tag = properties::get(record.properties, TAGS);
            split_tags(expression).any(|wanted| Some(wanted) == tag)
        })
    }
}

impl<S: Store> Broker<S> {
    /// Starts a receive in the mode that the consumer group's settings select.
    pub(super) fn receive(
        &mut self,
        now: Now,
        call: Call,
        mut receiver: ReceiveOptions,
        expression_type: &str,
        expression: &str,
    ) -> HandlerResult<S::LogSlice> {
        check_pop_limits(receiver.max, receiver.attempt.as_deref())?;
        if receiver.client.len() > MAX_CLIENT_ID_LEN {
            let reason = format!("the client id is longer than {MAX_CLIENT_ID_LEN} bytes; use a shorter one");
            return Err(Refusal::new(Code::INVALID_PARAMETER, reason));
        }
        let group = &*receiver.group;
        let topic = &*receiver.topic;
        let config = self.tables.groups.get(group);
        let is_ordered = config.is_some_and(|config| config.orderly);
        if config.and_then(bound_topic).is_some() {
            self.return_lost_response(now, call.conn, &receiver);
            return self.receive_lite(now, call, receiver);
        }
        self.tables.access.permit_topic(&self.conn_identity(call.conn), RECEIVE_DELIVERY, topic, Actions::SUB)?;
        self.check_group_topic(call, topic)?;
        self.return_lost_response(now, call.conn, &receiver);
        self.check_pull_quota(now.mono, call.conn)?;
        let order = is_ordered.then(|| receiver.attempt.as_deref().unwrap_or_default());
        let queue = QueueRef { topic, queue_id: -1 };
        let kind = PopKind::Pop(receiver.invisible_ms);
        let request = PopRequest { group, queue, kind, max: receiver.max, poll_ms: receiver.poll_ms, order };
        let pop = self.validate_pop(now, call, request)?;
        if !is_ordered {
            self.warn_if_fifo(group, topic);
        }
        let filter = if expression.is_empty() {
            Filter::All
        } else {
            self.clients.filters.for_expression(&self.config, expression_type, expression)?
        };
        if let Filter::Tags(_) = filter {
            if expression.len() > MAX_TAG_EXPRESSION_LEN {
                let reason = format!(
                    "the tag expression is longer than {MAX_TAG_EXPRESSION_LEN} bytes; use fewer tags, or subscribe to all with *"
                );
                return Err(Refusal::new(Code::SUBSCRIPTION_PARSE_FAILED, reason));
            }
            receiver.tags = Some(expression.into());
        }
        if receiver.is_worker {
            self.observations.workers.insert(group.into(), pop.deadline.plus_ms(receiver.invisible_ms));
        }
        let start = if receiver.is_worker { PopStart::First } else { PopStart::Recent };
        let pop = HeldPop { filter, start, ..pop };
        let client = (!receiver.is_worker).then_some(&*receiver.client);
        let selector = self.add_reader(&pop, topic, FilterText::new(expression_type, expression), client)?;
        self.run_pop(now, HeldPop { selector, protocol: Protocol::Grpc(receiver), ..pop })
    }

    /// Logs a warning the first time that an unordered group receives from a FIFO topic.
    fn warn_if_fifo(&mut self, group: &str, topic: &str) {
        let fifo = self.tables.topics.get(topic).filter(|topic| topic.policy.message_type == Some(TopicType::Fifo));
        let warned = &mut self.deliveries.warned;
        if fifo.is_some_and(|topic| warned.len() < MAX_WARNINGS && warned.insert((topic.key, group.into()))) {
            self.out.push_back(Output::Event(ServerEvent::UnorderedFifoConsumer {
                group: group.into(),
                topic: topic.into(),
            }));
        }
    }

    /// Reduces a scan to the messages that a gRPC consumer gets, and describes them. `order` is the attempt id in an
    /// ordered group.
    ///
    /// An ordered batch ends before the second message of any message group, because some clients continue with a batch
    /// while a failed message waits for its retry. Messages without a message group count as one group.
    pub(in crate::messaging::consume) fn select_for_receiver(
        &mut self,
        now: Now,
        receiver: &ReceiveOptions,
        order: Option<&str>,
        group_queue: &GroupQueue,
        is_retry_topic: bool,
        scanned: &mut PullBatch<S::LogSlice>,
    ) -> Vec<DeliveredMessage> {
        let mut messages = Vec::new();
        let mut message_groups = OrdSet::new();
        for slice in core::mem::take(&mut scanned.slices) {
            let Some((record, _)) = Record::parse(slice.as_ref()).ok().filter(|(record, _)| receiver.accepts(record))
            else {
                continue;
            };
            let offset = record.queue_offset;
            let mut retries = record.reconsume_times.max(0);
            if let Some(attempt) = order {
                let Some(failed) = self.tables.offsets.failed_attempts(group_queue, offset, attempt) else { continue };
                retries = failed;
                let is_exhausted = self.is_exhausted(&receiver.group, retries, None);
                let failure =
                    self.tables.offsets.in_flight_message(group_queue, offset).and_then(|it| it.failure.clone());
                if is_exhausted && self.append_dead_letter(now, &receiver.group, &record, retries, failure.as_deref()) {
                    continue;
                }
                if is_exhausted
                    || !message_groups.insert(properties::get(record.properties, SHARDING_KEY).map(String::from))
                {
                    scanned.next = offset as u64;
                    break;
                }
            }
            messages.push(DeliveredMessage {
                attempt: retries.saturating_add(1),
                queue_id: record.queue_id,
                offset,
                is_retry_topic,
                lite: None,
            });
            scanned.slices.push(slice);
        }
        messages
    }

    /// Returns the response to a receive whose pop has ended with `code`, and starts renewing its messages.
    pub(crate) fn finish_receive(
        &mut self,
        call: Call,
        receiver: ReceiveOptions,
        code: Code,
        delivered: Delivered<S::LogSlice>,
    ) -> Result<Reply<S::LogSlice>, Refusal> {
        if code == Code::POLLING_FULL {
            let max = self.config.max_held_pulls;
            return Err(Refusal::new(
                code,
                format!("the broker has reached its limit of {max} waiting receives (maxHeldPulls); retry later"),
            ));
        }
        if receiver.renew {
            self.start_renewal(call, receiver, &delivered);
        }
        Ok(Reply::Delivered(delivered))
    }

    /// Responds to a suspended `Delivery::Receive` without messages. The call's connection and opaque identify the
    /// request. Does nothing if the request already has its messages, because its response then follows anyway.
    pub fn cancel_receive(&mut self, call: Call) {
        self.cancel_receives(call.conn, |suspended, _| suspended.opaque == call.opaque);
    }

    /// Responds without messages to a connection's suspended receives for which `is_selected` accepts the call and the
    /// group.
    pub(super) fn cancel_receives(&mut self, conn: ConnId, is_selected: impl Fn(Call, &str) -> bool) {
        let is_selected =
            |call: Call, group: &str| call.conn == conn && call.code == RECEIVE_DELIVERY && is_selected(call, group);
        let mut calls = self.take_lite_receives(conn, is_selected);
        let pops = self.parked.pops.take_selected(Some(conn), &|pop| is_selected(pop.call, &pop.group));
        calls.extend(pops.iter().map(|pop| pop.call));
        self.parked.loads.cancel(|waiter| {
            let is_canceled = waiter.pop_group.as_deref().is_some_and(|group| is_selected(waiter.call, group));
            calls.extend(is_canceled.then_some(waiter.call));
            is_canceled
        });
        for call in calls {
            self.queue_reply(call, Reply::Delivered(Delivered::empty(self.now.wall)));
        }
    }
}
