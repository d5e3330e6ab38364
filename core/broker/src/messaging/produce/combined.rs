//! Stores the sends of a [combined request](skylark_core::wire::combined), and acknowledges them in one response.
//!
//! Invariants:
//! - Each send has the result that it would have had as a request of its own.
//! - The sends are stored in order, each at most once, also if the request blocks between two of them.

use core::net::SocketAddr;

use skylark_core::ids::Call;
use skylark_core::machine::Admission;
use skylark_core::prelude::*;
use skylark_core::record::properties::SystemProperties;
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::combined::{self, CombinedResponse, MAX_SENDS};
use skylark_core::wire::reply::{Positions, Refusal, Reply};
use skylark_core::wire::request::{Attempt, Request, SendMessage};
use skylark_store::Store;
use skylark_store::consume_queue::TopicKey;

use super::dedup::first_outcome;
use super::send::StoredSend;
use crate::Broker;
use crate::state::log::AppendResult;
use crate::state::parked::CombinedProgress;
use crate::state::put::{Destination, PutError, TargetTopic};
use crate::state::refusals::illegal;

/// The topic of the latest plain send of a request. The plain sends that follow it share its checks.
struct AdmittedTopic<'a> {
    group: &'a str,
    name: &'a str,
    key: TopicKey,
    queues: i32,
    born_host: SocketAddr,
}

impl AdmittedTopic<'_> {
    fn covers(&self, send: &SendMessage<'_>) -> bool {
        // The sends that follow one destination share its bytes.
        core::ptr::eq(self.name, send.topic)
            && core::ptr::eq(self.group, send.group)
            && (0..self.queues).contains(&send.queue_id)
            && send.attempt != Some(Attempt::Repeated)
    }
}

/// Returns whether a message goes to its queue at once and as it is, and needs no permission except for its topic.
fn is_plain(props: &SystemProperties<'_>) -> bool {
    let is_deferred = props.half || props.delay > 0 || props.timer;
    props.unique_key.is_some()
        && props.dedup_key.is_none()
        && !(is_deferred || props.reserved || props.has_light_properties())
}

impl<S: Store> Broker<S> {
    /// Handles a combined request of a client without a token.
    pub(crate) fn send_combined(&mut self, now: Now, call: Call, body: &[u8]) -> Admission {
        let (principal, ip) = self.conn_identity(call.conn);
        let mut admitted = None::<AdmittedTopic<'_>>;
        self.store_combined(now, call, body, |broker, send| {
            let mut props = SystemProperties::parse(send.properties);
            let is_plain = is_plain(&props);
            if let Some(topic) = admitted.as_ref().filter(|topic| is_plain && topic.covers(send)) {
                return broker.store_plain(now, call, send, &mut props, topic);
            }
            broker.tables.access.permit(&principal, ip, &Request::Send(*send))?;
            let stored = broker.store_send(now, call, send, props)?;
            // A duplicate passes none of the checks.
            if is_plain && stored.amount.count > 0 {
                admitted = broker.admitted_topic(now, call, send);
            }
            Ok(stored)
        })
    }

    /// Describes the topic of a plain send that was just stored, unless its rules depend on each message.
    fn admitted_topic<'a>(&mut self, now: Now, call: Call, send: &SendMessage<'a>) -> Option<AdmittedTopic<'a>> {
        let (key, rules) = self.tables.topics.for_send(send.topic)?;
        if send.topic.starts_with('%') || rules.is_priority || now.wall.0 < rules.keys_moving_until {
            return None;
        }
        let born_host = self.born_host(call.conn, send);
        Some(AdmittedTopic { group: send.group, name: send.topic, key, queues: rules.queues, born_host })
    }

    /// Stores a plain send to a topic that has passed the checks of the broker, the sender and the topic.
    #[inline]
    fn store_plain(
        &mut self,
        now: Now,
        call: Call,
        send: &SendMessage<'_>,
        props: &mut SystemProperties<'_>,
        topic: &AdmittedTopic<'_>,
    ) -> Result<StoredSend, PutError> {
        if let Some(duplicate) = self.deduplicate(now, call.conn, send, props)? {
            return Ok(duplicate);
        }
        self.check_send_quota(now.mono, call.conn, send.topic)?;
        self.check_predecessor(call.conn, send, props)?;
        self.validate_message(send, props)?;
        let destination = Destination { topic: TargetTopic::Existing(topic.key), queue_id: send.queue_id as u32 };
        let default_properties = core::mem::take(&mut self.defaults.default_properties);
        let stored = self.put(now, topic.born_host, send, props, &destination, &default_properties);
        self.defaults.default_properties = default_properties;
        let stored = stored?.log;
        let amount = self.account_for(now, &stored, 1, false);
        self.charge_send_quota(now.mono, call.conn, send.topic, 1, amount.bytes);
        let key = props.unique_key.unwrap_or_default();
        let mut response = self.send_response(&stored, Positions::One(stored.at), &destination, key);
        response.dedup = first_outcome(send, props);
        Ok(StoredSend { response, wait: props.wait, amount })
    }

    /// Passes each send of a combined request to `store`, and parks the response. If a send blocks, the next call for the
    /// same request continues with that send.
    #[inline]
    pub(crate) fn store_combined<'a>(
        &mut self,
        now: Now,
        call: Call,
        body: &'a [u8],
        mut store: impl FnMut(&mut Self, &SendMessage<'a>) -> Result<StoredSend, PutError>,
    ) -> Admission {
        let truncations = self.log.truncations();
        let blocked = self.parked.combined.remove(&call.conn).filter(|progress| progress.opaque == call.opaque);
        let mut progress = blocked.unwrap_or_else(|| CombinedProgress {
            opaque: call.opaque,
            truncations,
            results: Vec::with_capacity(combined::count(body)),
            wait: false,
        });
        if progress.truncations != truncations {
            let reason = "the log was truncated while the messages were stored, so they may be lost; retry the request";
            return self.finish_put(call, Err(Refusal::new(Code::SYSTEM_ERROR, reason).into()));
        }
        let start = self.log.end();
        for send in combined::sends(body).skip(progress.results.len()) {
            let send = match send {
                Ok(send) if progress.results.len() < MAX_SENDS => send,
                _ => {
                    let reason = format!("the combined request is malformed, or has more than {MAX_SENDS} sends");
                    progress.results.push(Err(illegal(&reason)));
                    break;
                }
            };
            match store(self, &send) {
                Ok(stored) => {
                    progress.wait |= stored.wait;
                    progress.results.push(Ok(stored.response));
                }
                Err(PutError::Refused(refusal)) => {
                    self.statistics.failed += u64::from(refusal.code == Code::SERVICE_NOT_AVAILABLE);
                    progress.results.push(Err(refusal));
                }
                Err(PutError::WouldBlock) => {
                    if !progress.results.is_empty() {
                        self.parked.combined.insert(call.conn, progress);
                    }
                    return Admission::WouldBlock;
                }
            }
        }
        let CombinedProgress { mut results, wait, .. } = progress;
        // No driver counts a one-way request as in flight, so its results must not wait in memory.
        if call.oneway {
            results = Vec::new();
        }
        let has_stored = results.iter().any(Result::is_ok);
        let response =
            CombinedResponse { code: Code::SUCCESS, host: self.config.host, trace_on: self.config.trace_on, results };
        if !has_stored {
            self.queue_reply(call, Reply::Combined(response));
            return Admission::Accepted;
        }
        let end = self.log.end();
        self.park_ack(now, call, &AppendResult { at: end, end, first: 0 }, wait, Reply::Combined(response));
        if end == start {
            self.dispatch_and_ack(now);
        }
        Admission::Accepted
    }
}
