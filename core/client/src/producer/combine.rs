//! Combines the sends to one broker into [one request](skylark_core::wire::combined).
//!
//! A broker has at most one *open* request, which collects sends until the driver can write. A *plain* send has no key,
//! chosen queue or callback. Its first attempt exists only as an entry of that request, and gets a `PendingSend` only if
//! it does not simply succeed. Any other send has one from the start, so the rules for order and retries apply unchanged.
//!
//! Invariants:
//! - A connection carries the sends in the order of their attempts, whether or not they are combined.
//! - Sends are combined only on a connection whose broker has accepted an empty combined request.

use alloc::sync::Arc;
use core::mem;
use core::ops::Range;

use skylark_core::ids::{ConnId, RequestId};
use skylark_core::prelude::*;
use skylark_core::record::properties::LITE_TOPIC;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::combined::{self, DEFAULT_QUEUES, DEFAULT_TOPIC, MAX_SENDS};
use skylark_core::wire::request::{Attempt, Body, ProducerRequest, Request, SendMessage};

use super::select_queue::select_queue;
use crate::connections::{Connections, FailedRequest, SpareBuffers, Urgency};
use crate::error::ClientError;
use crate::message::{self, DEDUP, HALF, MessageQueue, OutgoingMessage, REPLY, SHARD_BY, WAIT};
use crate::request_reply::REPLY_TO_CLIENT;
use crate::timers::{Timer, Timers};
use crate::vec_map::DequeMap;
use crate::{Client, IS_RAW_ONLY, Purpose, SendId, SendOptions};

/// [`PendingSend::in_flight`](super::PendingSend) of a send in a combined request. No request has this ID, so canceling the
/// send leaves the request to the others.
pub(super) const COMBINED: RequestId = RequestId(0);
/// The size at which a request closes, in bytes.
const MAX_REQUEST_BYTES: usize = 128 << 10;
/// A larger body gains nothing from being combined.
pub(super) const MAX_BODY_BYTES: usize = 32 << 10;
/// A request times out with its last send. This bounds the extra wait of its first, in ms.
const MAX_DEADLINE_SPREAD_MS: u64 = 10;

/// The producer group, the topic and the broker of consecutive sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Destination {
    pub(super) group: Arc<str>,
    pub(super) topic: Arc<str>,
    pub(super) broker: Arc<str>,
}

/// A send in a combined request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) id: SendId,
    /// The index in [`CombinedRequest::destinations`].
    pub(super) destination: usize,
    /// `None` if the send has a [`PendingSend`](super::PendingSend), or is canceled.
    pub(super) plain: Option<PlainSend>,
}

/// The state of a plain send, besides its bytes in the request.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlainSend {
    /// The offsets in [`CombinedRequest::body`] and [`CombinedRequest::keys`].
    pub(super) at: u32,
    pub(super) key_at: u32,
    pub(super) body_len: u32,
    pub(super) attempts: u32,
    pub(super) deadline: Instant,
    pub(super) timeout: u64,
}

#[derive(Debug)]
pub(super) struct CombinedRequest {
    address: String,
    /// The connection that [`Client::poll_open_request`] has yet to report.
    unreported: Option<ConnId>,
    pub(super) opened_at: Instant,
    first_deadline: Instant,
    deadline: Instant,
    pub(super) destinations: Vec<Destination>,
    pub(super) entries: Vec<Entry>,
    /// The range of the IDs of the plain sends.
    plain_ids: Range<SendId>,
    pub(super) body: Vec<u8>,
    /// The message IDs of the plain sends.
    pub(super) keys: Vec<u8>,
}

impl CombinedRequest {
    /// Appends a send. `group` is its producer group.
    #[inline]
    pub(super) fn push(
        &mut self,
        id: SendId,
        (group, queue): (&Arc<str>, &MessageQueue),
        send: &SendMessage<'_>,
        plain: Option<PlainSend>,
    ) {
        // The names are nearly always the same allocations.
        let is_same = |a: &Arc<str>, b: &Arc<str>| Arc::ptr_eq(a, b) || a == b;
        let is_new = self.destinations.last().is_none_or(|last| {
            !(is_same(&last.group, group) && is_same(&last.topic, &queue.topic) && is_same(&last.broker, &queue.broker))
        });
        if is_new {
            let MessageQueue { topic, broker, .. } = queue.clone();
            self.destinations.push(Destination { group: group.clone(), topic, broker });
        }
        self.entries.push(Entry { id, destination: self.destinations.len() - 1, plain });
        combined::write_send(send, is_new, &mut self.body);
    }
}

/// The combined requests of a client.
#[derive(Debug, Default)]
pub(super) struct Combiner {
    pub(super) open: Vec<CombinedRequest>,
    /// The requests that take no more sends, and that wait for [`Client::close_requests`]. They precede the open ones.
    full: Vec<CombinedRequest>,
    /// The requests in flight, by the number in their [`Purpose`].
    pub(super) sent: DequeMap<u64, CombinedRequest>,
    next: u64,
    /// The number of plain sends in all requests.
    pub(super) plain_sends: usize,
    /// The number of sends in the latest request, which the next one probably reaches too.
    last_len: usize,
    /// A buffer for the properties of a plain send.
    properties: String,
    /// See [`Client::hold_requests`].
    is_held: bool,
}

impl Combiner {
    /// Returns the request in which to send an attempt that ends at `deadline`.
    #[inline]
    pub(super) fn request_for(
        &mut self,
        now: Instant,
        (address, conn): (&str, ConnId),
        deadline: Instant,
        buffers: &mut SpareBuffers,
    ) -> &mut CombinedRequest {
        let found = self.open.iter().position(|request| request.address == address);
        let has_space = |request: &CombinedRequest| {
            request.entries.len() < MAX_SENDS
                && request.body.len() < MAX_REQUEST_BYTES
                && (request.first_deadline..=request.first_deadline.plus_ms(MAX_DEADLINE_SPREAD_MS)).contains(&deadline)
        };
        let at = found
            .filter(|at| has_space(&self.open[*at]))
            .unwrap_or_else(|| self.open_request(now, (address, conn), deadline, found, buffers.take()));
        let request = &mut self.open[at];
        request.deadline = request.deadline.max(deadline);
        request
    }

    /// Opens a request in place of the one at `previous`, and returns its index.
    #[inline(never)]
    fn open_request(
        &mut self,
        now: Instant,
        (address, conn): (&str, ConnId),
        deadline: Instant,
        previous: Option<usize>,
        body: Vec<u8>,
    ) -> usize {
        let previous = previous.map(|at| self.open.remove(at));
        let sends = previous.as_ref().map_or(self.last_len, |request| request.entries.len());
        self.full.extend(previous);
        self.open.push(CombinedRequest {
            address: address.into(),
            unreported: Some(conn),
            opened_at: now,
            first_deadline: deadline,
            deadline,
            destinations: Vec::new(),
            entries: Vec::with_capacity(sends),
            plain_ids: SendId(u64::MAX)..SendId(0),
            body,
            keys: Vec::with_capacity(32 * sends),
        });
        self.open.len() - 1
    }

    /// Hands the full and the open requests to their connections.
    pub(super) fn submit(&mut self, connections: &mut Connections, timers: &mut Timers) {
        for request in self.full.drain(..).chain(self.open.drain(..)) {
            self.next += 1;
            self.last_len = request.entries.len();
            let purpose = Purpose::Combined(self.next);
            if connections.combining(&request.address).is_some() {
                connections.send_request(
                    request.opened_at,
                    timers,
                    &request.address,
                    &Request::Producer(ProducerRequest::Combined { sends: Body(&request.body) }),
                    false,
                    (request.deadline.0 - request.opened_at.0).div_ceil(1_000),
                    Urgency::Now,
                    purpose,
                );
            } else {
                let error = ClientError::connect(format!("the connection to {} closed", request.address));
                connections.failures.push_back(FailedRequest { purpose, error, was_sent: false });
            }
            self.sent.insert(self.next, request);
        }
    }

    pub(super) fn is_due(&self) -> bool {
        !self.is_held && !self.open.is_empty()
    }

    pub(super) fn requests_mut(&mut self) -> impl Iterator<Item = &mut CombinedRequest> {
        self.sent.iter_mut().map(|(_, request)| request).chain(&mut self.full).chain(&mut self.open)
    }
}

impl Client {
    /// Keeps combined requests open until [`Self::close_requests`]. By default, polling the outputs closes them, which suits
    /// a driver that polls after several commands.
    pub fn hold_requests(&mut self) {
        self.producers.combiner.is_held = true;
    }

    /// Returns the connection of a combined request that has opened since the last call. After [`Self::hold_requests`], the
    /// driver must call [`Self::close_requests`] as soon as it can write to that connection.
    pub fn poll_open_request(&mut self) -> Option<ConnId> {
        let Combiner { open, full, .. } = &mut self.producers.combiner;
        let request = full.iter_mut().chain(open).find(|request| request.unreported.is_some())?;
        // The connection may never take the request.
        self.timers.set_sooner(request.deadline, Timer::Requests);
        request.unreported.take()
    }

    /// Hands the combined requests to their connections.
    pub fn close_requests(&mut self, now: Now) {
        self.submit_combined();
        self.process_pending(now);
    }

    /// Like [`Self::close_requests`], but leaves failures to the caller's `process_pending`.
    pub(crate) fn submit_combined(&mut self) {
        if !IS_RAW_ONLY {
            self.producers.combiner.submit(&mut self.connections, &mut self.timers);
        }
    }

    /// Asks a broker that has stored a send whether it takes combined requests. A client that sends one message at a time
    /// never asks.
    pub(crate) fn offer_combining(&mut self, now: Now, conn: ConnId) {
        if self.producers.sends.len() > 1
            && let Some(address) = self.connections.start_probe(conn)
        {
            let probe = Request::Producer(ProducerRequest::Combined { sends: Body(&[]) });
            let timeout = self.config.request_timeout;
            self.send_request(now, &address, &probe, timeout, Urgency::Background, Purpose::ProbeCombining);
        }
    }

    /// Adds a valid message to a combined request as a plain send. Returns `None` if it needs a
    /// [`PendingSend`](super::PendingSend), also to report an error.
    #[inline]
    pub(super) fn send_plain(
        &mut self,
        now: Now,
        group: &str,
        message: &OutgoingMessage,
        options: &SendOptions,
    ) -> Option<SendId> {
        let is_special =
            |name: &String| [SHARD_BY, LITE_TOPIC, DEDUP, HALF, REPLY, REPLY_TO_CLIENT, WAIT].contains(&&**name);
        let timeout = options.timeout.unwrap_or(self.config.send_timeout);
        if options.queue.is_some()
            || options.oneway
            || timeout == 0
            || self.config.trace
            || self.closing.is_some()
            || message.body.len() > MAX_BODY_BYTES
            || message.properties.keys().any(is_special)
            || self.is_overloaded(message.body.len())
        {
            return None;
        }
        let producers = &mut self.producers;
        let route = self.routes.topics.get(&*message.topic)?;
        let (group, cursor) =
            producers.cursors.get_mut(&*message.topic)?.iter_mut().find(|(name, _)| **name == *group)?;
        // A selection of a queue and the client's own sends have cursors too.
        producers.groups.get(&**group)?;
        let mut next_cursor = *cursor;
        let queue = select_queue(&route.write, &mut next_cursor, None, (now.mono, &producers.faulty))?;
        let address = self.routes.master(&queue.broker)?;
        let conn = self.connections.combining(address)?;
        producers.key.clear();
        producers.keys.write_next(now, &mut producers.key);
        let mut properties = mem::take(&mut producers.combiner.properties);
        properties.clear();
        message::write_properties(message, str::from_utf8(&producers.key).ok()?, &mut properties).ok()?;

        *cursor = next_cursor;
        producers.next += 1;
        producers.bytes += message.body.len();
        producers.combiner.plain_sends += 1;
        let id = SendId(producers.next);
        let deadline = now.mono.plus_ms(timeout);
        let attempts = options.retries.unwrap_or(self.config.send_retries).saturating_add(1);
        let request =
            producers.combiner.request_for(now.mono, (address, conn), deadline, &mut self.connections.spare_buffers);
        let plain = PlainSend {
            at: request.body.len() as u32,
            key_at: request.keys.len() as u32,
            body_len: message.body.len() as u32,
            attempts,
            deadline,
            timeout,
        };
        let send = SendMessage {
            group,
            topic: &queue.topic,
            default_topic: DEFAULT_TOPIC,
            default_topic_queues: DEFAULT_QUEUES,
            queue_id: queue.id,
            sys_flag: message.sys_flag(),
            born_at: now.wall,
            flag: message.flag,
            properties: &properties,
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: false,
            attempt: (attempts > 1).then_some(Attempt::First),
            after: None,
            is_any_queue: true,
            body: &message.body,
        };
        request.plain_ids = request.plain_ids.start.min(id)..SendId(id.0 + 1);
        request.keys.extend_from_slice(&producers.key);
        request.push(id, (group, queue), &send, Some(plain));
        producers.combiner.properties = properties;
        Some(id)
    }

    /// Cancels a plain send. Its message stays in the request.
    pub(super) fn cancel_plain(&mut self, id: SendId) {
        let take = |request: &mut CombinedRequest| {
            request
                .plain_ids
                .contains(&id)
                .then(|| request.entries.iter_mut().find(|entry| entry.id == id))??
                .plain
                .take()
        };
        let plain = self.producers.combiner.requests_mut().find_map(take);
        if let Some(plain) = plain {
            self.producers.forget_plain(&plain);
        }
    }
}
