//! Wraps the requests and responses of token holders, so that the other handlers need not know about tokens.
//!
//! Invariants:
//! - A token holder creates a topic or a consumer group only if the role has the `Create` permission for it.
//! - Every message that a token holder sends has the token's subject in `__SUBJECT`.
//! - A message that token holders send or can read has no sender's address.
//! - Quotas count per subject, across all its connections. A compressed body counts with its expanded size.

use alloc::sync::Arc;

use skylark_core::auth::{Principal, Subject, is_read_request};
use skylark_core::ids::{Call, ConnId};
use skylark_core::machine::Admission;
use skylark_core::prelude::*;
use skylark_core::record::compression::{CompressionError, decompress};
use skylark_core::record::properties::SystemProperties;
use skylark_core::record::{batch, properties, sys_flag};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::{Lane, Pop, ProducerRequest, Request, SendMessage};
use skylark_store::Store;

use crate::Broker;
use crate::messaging::produce::send::StoredSend;
use crate::state::clients::subject_requests::is_half;
use crate::state::clients::subject_requests::revoked;
use crate::state::clients::throttle::quota_exceeded;
use crate::state::put::PutError;
use crate::state::statistics::Amount;

const QUOTA_SETTINGS: &str = "subjectMessagesPerSecond, subjectBytesPerSecond";
/// Maximum length of a token holder's client ID in bytes.
const MAX_CLIENT_ID: usize = 255;
/// A subject's groups may hold one in this many of `maxInFlight`.
const IN_FLIGHT_SHARE: usize = 16;

/// The broker's totals before a request, and the size of the request's compressed bodies after decompression.
struct Usage {
    stored: Amount,
    topics: usize,
    groups: usize,
    expanded: usize,
}

impl<S: Store> Broker<S> {
    #[inline(never)]
    pub(crate) fn handle_subject_request(
        &mut self,
        now: Now,
        call: Call,
        request: Request<'_>,
        subject: &Arc<Subject>,
    ) -> Admission {
        match request {
            Request::Send(send) => {
                let result = self.store_as(now, call, &send, subject);
                self.finish_send(now, call, result)
            }
            Request::Producer(ProducerRequest::Combined { sends }) => {
                self.store_combined(now, call, sends.0, |broker, send| broker.store_as(now, call, send, subject))
            }
            request => match self.begin_subject_request(now, call.conn, &request, subject) {
                Ok(usage) => {
                    let admission = self.route_request(now, call, request);
                    self.end_subject_request(now, subject, &usage, admission);
                    admission
                }
                Err(refusal) => self.finish_put(call, Err(refusal.into())),
            },
        }
    }

    /// Admits a request, and returns what [`Self::end_subject_request`] needs to charge it.
    fn begin_subject_request(
        &mut self,
        now: Now,
        conn: ConnId,
        request: &Request<'_>,
        subject: &Arc<Subject>,
    ) -> Result<Usage, Refusal> {
        self.admit_subject_request(now, conn, request, subject)?;
        let name = &subject.name;
        let quota = self.config.subject_quota;
        let (max, setting) = self.config.size_limit(true);
        let expanded = match request {
            Request::Send(send) | Request::SendReply(send) => {
                expanded_size(send, max).filter(|_| max == self.config.max_message_size || send.body.len() <= max)
            }
            _ => Some(0),
        };
        let Some(expanded) = expanded else {
            // The charge limits how often a subject can make the broker do this work.
            self.clients.subjects.sends.charge(now.mono, Arc::clone(name), quota, 1, max as u64);
            let remark = format!(
                "the body has or expands to more than {max} bytes ({setting}), or its compression is corrupt; send a smaller body"
            );
            return Err(Refusal::new(Code::MESSAGE_ILLEGAL, remark));
        };
        if let Request::Pop(Pop::Receive { group, .. }) = *request
            && self.tables.groups.get(group).is_some()
        {
            self.clients.subjects.pop_groups.entry(Arc::clone(name)).or_default().insert(group.into());
        }
        let stored = self.statistics.stored();
        Ok(Usage { stored, topics: self.tables.topics.len(), groups: self.tables.groups.len(), expanded })
    }

    /// Charges a subject for what its request has stored and created.
    fn end_subject_request(&mut self, now: Now, subject: &Subject, usage: &Usage, admission: Admission) {
        let Usage { stored: before, topics, groups, expanded } = *usage;
        let name = &subject.name;
        let quota = self.config.subject_quota;
        let added = [self.tables.topics.len().saturating_sub(topics), self.tables.groups.len().saturating_sub(groups)];
        if added != [0, 0] {
            let created = self.clients.subjects.created_by(now.mono, name);
            created.topics += added[0];
            created.groups += added[1];
        }
        if admission == Admission::Accepted {
            let stored = self.statistics.stored().since(before);
            let count = stored.count.max((expanded > 0).into());
            let bytes = stored.bytes.max(expanded as u64);
            self.clients.subjects.sends.charge(now.mono, Arc::clone(name), quota, count, bytes);
        }
    }

    /// Stores the messages of a token holder's send.
    fn store_as(
        &mut self,
        now: Now,
        call: Call,
        send: &SendMessage<'_>,
        subject: &Arc<Subject>,
    ) -> Result<StoredSend, PutError> {
        let usage = self.begin_subject_request(now, call.conn, &Request::Send(*send), subject)?;
        let subjects = &mut self.clients.subjects;
        let end = self.log.end();
        let created = subjects.created.get(&subject.name).map_or(0, |created| created.light_queues);
        let share = self.config.light_queue_limit().div_ceil(100) * self.config.subject_lite_percent;
        subjects.creatable = (share > 0).then(|| share.saturating_sub(created));
        // The send path removes the sender's own `__SUBJECT`, and appends the default properties to every message.
        let len = self.defaults.default_properties.len();
        self.defaults.default_properties += &properties::encode([(properties::SUBJECT, &*subject.id)]);
        let mut result = self.store_send(now, call, send, SystemProperties::parse(send.properties));
        self.defaults.default_properties.truncate(len);
        // A transaction is ended by its position.
        if let Ok(stored) = &mut result
            && !is_half(send)
            && is_lite(send)
        {
            stored.response.hide_position();
        }
        let total = self.clients.subjects.creatable.take().map_or(0, |left| share - left);
        if total > created && self.log.end() > end {
            self.clients.subjects.created_by(now.mono, &subject.name).light_queues = total;
        }
        let admission =
            if matches!(result, Err(PutError::WouldBlock)) { Admission::WouldBlock } else { Admission::Accepted };
        self.end_subject_request(now, subject, &usage, admission);
        result
    }

    pub(crate) fn admit_subject_request(
        &self,
        now: Now,
        conn: ConnId,
        request: &Request<'_>,
        subject: &Arc<Subject>,
    ) -> Result<(), Refusal> {
        let subjects = &self.clients.subjects;
        if subjects.revoked.contains(&conn) {
            return Err(revoked());
        }
        let created = subjects.created.get(&subject.name);
        let percent = self.config.subject_lite_percent;
        let is_below = |count: usize, max: usize| percent == 0 || count < max.div_ceil(100) * percent;
        // One heartbeat can create many groups.
        let consumers = if let Request::Heartbeat(heartbeat) = request { &heartbeat.consumers[..] } else { &[] };
        let extra = consumers.iter().filter(|it| self.tables.groups.get(&it.group).is_none()).skip(1).count();
        let has_share = is_below(created.map_or(0, |it| it.topics), self.config.max_topics)
            && is_below(created.map_or(0, |it| it.groups) + extra, self.config.max_groups);
        // The session has checked the request already, but possibly before the latest change of the role.
        self.tables.access.permit_without_creating(
            &(Principal::Token(Arc::clone(subject)), self.peer(conn).ip()),
            request,
            // A lane request creates no topic.
            &|topic| matches!(request, Request::Lane(_)) || self.tables.topics.get(topic).is_some(),
            &|group| self.tables.groups.get(group).is_some(),
            has_share,
        )?;
        if let (Request::Pop(Pop::Receive { .. }), Some(groups)) = (request, subjects.pop_groups.get(&subject.name)) {
            let max = self.config.max_in_flight.div_ceil(IN_FLIGHT_SHARE);
            if groups.iter().map(|group| self.tables.offsets.group_in_flight(group)).sum::<usize>() >= max {
                let remark = format!(
                    "the subject's groups have {max} unacknowledged messages; acknowledge some, or raise maxInFlight"
                );
                return Err(Refusal::new(Code::FLOW_CONTROL, remark));
            }
        }
        match request {
            Request::Heartbeat(heartbeat) if heartbeat.client_id.len() > MAX_CLIENT_ID => {
                let remark =
                    format!("invalid heartbeat: a token holder's client ID can have at most {MAX_CLIENT_ID} bytes");
                Err(Refusal::new(Code::INVALID_PARAMETER, remark))
            }
            Request::Send(_) | Request::SendReply(_) | Request::SendBack { .. } | Request::Lane(Lane::Mark { .. }) => {
                let refuse = |ms| quota_exceeded(Code::SYSTEM_BUSY, "subject send quota", QUOTA_SETTINGS, ms);
                subjects.sends.check(now.mono, &subject.name).map_err(refuse)
            }
            _ if is_read_request(request.code()) || matches!(request, Request::Lane(Lane::Find { .. })) => {
                let refuse = |ms| quota_exceeded(Code::FLOW_CONTROL, "subject read quota", QUOTA_SETTINGS, ms);
                subjects.reads.check(now.mono, &subject.name).map_err(refuse)
            }
            _ => Ok(()),
        }
    }
}

/// Returns the total size of a send's compressed bodies after decompression, or `None` if one is corrupt or they exceed
/// `max` together.
fn expanded_size(send: &SendMessage<'_>, max: usize) -> Option<usize> {
    let add = |total: usize, body: &[u8]| match decompress(send.sys_flag, body, max.checked_sub(total)?) {
        Ok(plain) => Some(total + plain.len()),
        Err(CompressionError::Unsupported) if !cfg!(feature = "codecs") => Some(total),
        Err(_) => None,
    };
    if send.sys_flag & sys_flag::COMPRESSED == 0 {
        Some(0)
    } else if send.batch {
        batch::entries(send.body).map_while(Result::ok).map(|entry| entry.body).try_fold(0, add)
    } else {
        add(0, send.body)
    }
}

fn is_lite(send: &SendMessage<'_>) -> bool {
    let first = batch::entries(if send.batch { send.body } else { &[] }).next().and_then(Result::ok);
    properties::get(first.map_or(send.properties, |entry| entry.properties), properties::LITE_TOPIC).is_some()
}
