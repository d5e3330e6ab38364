//! Turns the responses of a request's servers into the one response that a front door's client gets.

use skylark_core::ids::{Call, ConnId};
use skylark_core::wire::body::{BrokerData, ClusterInfo, TopicList, TopicRoute};
use skylark_core::wire::codes::{Code, request as rc};
use skylark_core::wire::frame::{Frame, MAX_FRAME};
use skylark_core::wire::front_door;
use skylark_core::wire::reply::{GenericResponse, Refusal, Reply};
use skylark_tools::net::exchange::Parsed;

use super::Forwarder;
use super::handshake::encode_reply;
use super::routing::{Quorum, can_tunnel, inferred_retry_group, unavailable};

/// A request that waits for its servers.
pub(super) struct Exchange {
    call: Call,
    quorum: Quorum,
    remaining: usize,
    can_tunnel: bool,
    is_inferred_retry: bool,
    /// The response so far, and whether it is a success.
    response: Option<(Vec<u8>, bool)>,
}

/// Encodes a refusal. Java clients before 4.9.5 take any error for an offset query to mean that the group has no offset, and
/// then skip its backlog, so that query times out while its broker is unavailable.
pub(super) fn refuse(call: &Call, refusal: Refusal) -> Vec<u8> {
    let is_misread = call.code == rc::QUERY_CONSUMER_OFFSET && refusal.code == Code::SERVICE_NOT_AVAILABLE;
    if is_misread { Vec::new() } else { encode_reply(call, &Reply::Refused(refusal)) }
}

impl Exchange {
    pub(super) fn new(request: &Frame<'_>, servers: usize, quorum: Quorum) -> Self {
        let can_tunnel = can_tunnel(request);
        let is_inferred_retry = inferred_retry_group(request).is_some();
        Self {
            call: request.call(ConnId(0)),
            quorum,
            remaining: servers,
            can_tunnel,
            is_inferred_retry,
            response: None,
        }
    }

    pub(super) fn heap_size(&self) -> usize {
        self.response.as_ref().map_or(0, |(bytes, _)| bytes.len())
    }

    /// Handles a server that will not respond. Returns the client's response once it is complete.
    pub(super) fn on_lost(&mut self, reason: &str) -> Option<Vec<u8>> {
        self.remaining -= 1;
        let response = self.response.take_if(|_| self.remaining == 0 && self.quorum == Quorum::Any);
        let is_done = self.remaining == 0 || self.quorum == Quorum::All;
        is_done.then(|| response.map_or_else(|| refuse(&self.call, unavailable(reason)), |(bytes, _)| bytes))
    }

    /// Handles a server's response, which is `frame` once parsed. A client that has chosen its server needs no `door`.
    pub(super) fn on_response(&mut self, bytes: &[u8], frame: &Frame<'_>, door: Option<&Forwarder>) -> Option<Vec<u8>> {
        self.remaining -= 1;
        let code = Code(frame.code());
        let is_success = code == Code::SUCCESS;
        // A broker without results, or a NameServer without users, does not fail a request to all servers.
        let is_neutral = matches!(code, Code::QUERY_NOT_FOUND | Code::REQUEST_CODE_NOT_SUPPORTED)
            || code == Code::ILLEGAL_OPERATION
                && matches!(self.call.code, rc::AUTH_CREATE_USER..=rc::AUTH_LIST_ACL | rc::DISCONNECT_SUBJECT);
        self.response = Some(match (self.quorum, self.response.take()) {
            (Quorum::Any, _) if is_success => {
                return Some(door.and_then(|door| self.translate(frame, door)).unwrap_or_else(|| bytes.into()));
            }
            (Quorum::All, _) if !is_success && !is_neutral => return Some(bytes.into()),
            (_, Some((earlier, true))) if is_success => match merge(earlier, frame.body(), self.call.code) {
                Some(merged) => (merged, true),
                None => {
                    return Some(refuse(&self.call, unavailable("the brokers' responses exceed 16 MiB; ask for less")));
                }
            },
            (_, Some(earlier)) if !is_success => earlier,
            _ => (bytes.into(), is_success),
        });
        self.response.take_if(|_| self.remaining == 0).map(|(bytes, _)| bytes)
    }

    /// Adapts a successful response that would lead the client astray.
    fn translate(&self, response: &Frame<'_>, forwarder: &Forwarder) -> Option<Vec<u8>> {
        let door = &*forwarder.front_door.as_ref()?.address.as_ref()?.borrow().clone();
        // A broker is listed with a master even during an election, because the client keeps its route for 30 s.
        let relocate = |broker: &mut BrokerData| broker.addresses = vec![(0, door.into())];
        let reply = match self.call.code {
            rc::GET_ROUTEINFO_BY_TOPIC | rc::GET_BROKER_CLUSTER_INFO if self.can_tunnel => {
                Reply::Generic(GenericResponse {
                    code: Code::SUCCESS,
                    fields: vec![(front_door::TUNNELED, forwarder.directory.namesrvs.join(";"))],
                    body: response.body().into(),
                    slices: Vec::new(),
                })
            }
            rc::GET_ROUTEINFO_BY_TOPIC => {
                let mut route = TopicRoute::decode(response.body()).ok()?;
                route.brokers.iter_mut().for_each(relocate);
                if self.is_inferred_retry {
                    route.queues.truncate(1);
                    route.brokers.retain(|broker| route.queues.iter().any(|queues| queues.broker == broker.name));
                }
                Reply::Body(route.encode(true))
            }
            rc::GET_BROKER_CLUSTER_INFO => {
                let mut cluster = ClusterInfo::decode(response.body()).ok()?;
                cluster.brokers.iter_mut().for_each(relocate);
                Reply::Body(cluster.encode())
            }
            rc::GET_SYSTEM_TOPIC_LIST_FROM_NS => {
                let topics = TopicList::decode(response.body()).ok()?.topics;
                Reply::Body(serde_json::json!({ "brokerAddr": door, "topicList": topics }).to_string().into())
            }
            // Without the broker's fields, the client keeps sending complete heartbeats, which a new master needs.
            rc::HEART_BEAT => Reply::Done,
            _ => return None,
        };
        Some(encode_reply(&self.call, &reply))
    }
}

/// Adds the messages or the `offsetTable` entries of `body` to a response frame. Returns `None` if it grows too large.
fn merge(mut frame: Vec<u8>, body: &[u8], code: i32) -> Option<Vec<u8>> {
    let start = frame.len() - Parsed::new(&frame).ok()?.frame().body().len();
    if code == rc::QUERY_MESSAGE {
        frame.extend_from_slice(body);
    } else if let (Some(table), Some(added)) = (offset_table(&frame[start..]), offset_table(body)) {
        let separator = (!table.is_empty() && !added.is_empty()).then_some(b',');
        frame.splice(start + table.end..start + table.end, separator.into_iter().chain(body[added].iter().copied()));
    }
    let len = frame.len();
    frame[..4].copy_from_slice(&(len as u32 - 4).to_be_bytes());
    (len <= MAX_FRAME).then_some(frame)
}

/// Finds the entries of a body's `offsetTable`. Its keys are objects, so it is not JSON. No name contains a brace.
fn offset_table(body: &[u8]) -> Option<std::ops::Range<usize>> {
    const KEY: &[u8] = br#""offsetTable":{"#;
    let start = body.windows(KEY.len()).position(|window| window == KEY)? + KEY.len();
    let mut depth = 1;
    let len = body[start..].iter().position(|byte| {
        depth += i32::from(*byte == b'{') - i32::from(*byte == b'}');
        depth == 0
    })?;
    Some(start..start + len)
}
