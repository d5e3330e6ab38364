//! Lists connected clients for admin tools, and forwards admin requests to connected consumers.
//!
//! The broker sends a forwarded request over the client's connection and relays the response to the caller. One request
//! can be forwarded to several consumers.
//!
//! Invariant: every forwarded request has a deadline, and the number in flight is limited (SEC-10).

use skylark_core::auth::Actions;
use skylark_core::ids::{Call, ConnId, RequestId};
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::connections::{
    Connection, ConsumerConnections, client_offsets, encode_connections, encode_member_offsets, encode_producers,
};
use skylark_core::wire::codes::Code;
use skylark_core::wire::codes::request::CONSUME_MESSAGE_DIRECTLY;
use skylark_core::wire::id::parse_offset_id;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::{Admin, Body, Request};
use skylark_core::wire::response::Response;
use skylark_store::Store;

use crate::state::clients::forward::{FORWARD_TIMEOUT_MS, QUERY_TIMEOUT_MS};
use crate::state::clients::forwarded::{ForwardedRequest, PendingResponse};
use crate::state::clients::groups::{ConsumerGroup, Member};
use crate::{Broker, HandlerResult};

/// A request to deliver one stored message directly to a consumer.
#[derive(Clone, Debug)]
pub struct DirectConsume {
    pub call: Call,
    group: String,
    client: String,
    message_id: String,
    topic: Option<String>,
    loaded: bool,
}

impl<S: Store> Broker<S> {
    fn describe_connection<'a>(&self, viewer: ConnId, conn: ConnId, member: &'a Member) -> Connection<'a> {
        Connection {
            address: self.peer_seen_by(conn, viewer).to_string().into(),
            client_id: (&*member.client_id).into(),
            language: (&*member.language).into(),
            version: member.version,
        }
    }

    pub(crate) fn consumer_connections(&self, viewer: ConnId, name: &str) -> HandlerResult<S::LogSlice> {
        let Some(group) = self.clients.groups.consumers(name) else {
            let reason = format!("the consumer group[{}] not online", name.escape_debug());
            return Err(Refusal::new(Code::CONSUMER_NOT_ONLINE, reason));
        };
        let (consume_type, from) = group.consume_settings();
        let conflict_details = group.conflict.as_ref().map(|conflict| (&conflict.members, &conflict.subscriptions));
        let summary =
            ConsumerConnections { from, consume_type, broadcast: group.is_broadcasting(), conflict: conflict_details };
        let connections = group.members().map(|(conn, member)| self.describe_connection(viewer, conn, member));
        Ok(Some(Reply::Body(summary.encode(connections, group.subscriptions()))))
    }

    pub(crate) fn producer_connections(&self, viewer: ConnId, name: &str) -> HandlerResult<S::LogSlice> {
        let Some((_, members)) = self.clients.groups.all_producers().find(|(group, _)| *group == name) else {
            let reason = format!("the producer group[{}] not exist", name.escape_debug());
            return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
        };
        let connections = members.iter().map(|(conn, member)| self.describe_connection(viewer, *conn, member));
        Ok(Some(Reply::Body(encode_connections(connections))))
    }

    pub(crate) fn all_producer_connections(&self, viewer: ConnId) -> HandlerResult<S::LogSlice> {
        let now = self.now;
        let last_seen_ms = |member: &Member| now.wall.0 - member.idle_ms(now.mono) as i64;
        let groups = self.clients.groups.all_producers().map(|(group, members)| {
            (
                group,
                members
                    .iter()
                    .map(|(conn, member)| (self.describe_connection(viewer, *conn, member), last_seen_ms(member))),
            )
        });
        Ok(Some(Reply::Body(encode_producers(groups))))
    }

    /// Forwards an admin request to one consumer and relays its response to the caller.
    fn forward_to_consumer(
        &mut self,
        now: Now,
        call: Call,
        (group, client): (&str, &str),
        request: Admin<'_>,
    ) -> HandlerResult<S::LogSlice> {
        let Some(conn) = self.clients.groups.consumers(group).and_then(|group| group.conn_of(client)) else {
            let group = group.escape_debug();
            let client = client.escape_debug();
            return Err(Refusal::new(Code::SYSTEM_ERROR, format!("The Consumer <{group}> <{client}> not online")));
        };
        self.check_forward_limit()?;
        self.forward_to_client(now, call, (conn, client), &Request::Admin(request), None);
        Ok(None)
    }

    pub(crate) fn running_info(
        &mut self,
        now: Now,
        call: Call,
        group: &str,
        client: &str,
        stacks: bool,
    ) -> HandlerResult<S::LogSlice> {
        self.forward_to_consumer(now, call, (group, client), Admin::RunningInfo { group, client, stacks })
    }

    pub(crate) fn consume_directly(
        &mut self,
        now: Now,
        call: Call,
        (group, client): (&str, Option<&str>),
        message: Option<&str>,
        topic: Option<&str>,
    ) -> HandlerResult<S::LogSlice> {
        let first = || self.clients.groups.consumers(group).and_then(|group| group.client_ids().into_iter().next());
        let direct = DirectConsume {
            call,
            group: group.to_owned(),
            client: client.map_or_else(|| first().unwrap_or_default(), ToOwned::to_owned),
            message_id: message.unwrap_or_default().to_owned(),
            topic: topic.map(ToOwned::to_owned),
            loaded: false,
        };
        self.run_direct_consume(now, direct)
    }

    /// Reads a stored message and delivers it directly to a consumer, bypassing the queue order.
    pub(crate) fn run_direct_consume(&mut self, now: Now, direct: DirectConsume) -> HandlerResult<S::LogSlice> {
        let Some((_, at)) = parse_offset_id(&direct.message_id) else {
            let id = direct.message_id.escape_debug();
            return Err(Refusal::new(
                Code::SYSTEM_ERROR,
                format!("invalid message ID [{id}]: expected the broker-assigned ID (offsetMsgId in the send result)"),
            ));
        };
        let record = match self.log.record_at(at) {
            Ok(Some(slice)) if Record::parse(slice.as_ref()).is_ok_and(|(record, _)| self.is_readable(&record)) => {
                slice
            }
            Err(missing) if !direct.loaded || missing.is_kept() => {
                let call = direct.call;
                let direct = DirectConsume { loaded: true, ..direct };
                self.park_load(missing, call, move |broker, now, _| broker.run_direct_consume(now, direct));
                return Ok(None);
            }
            _ => {
                let reason = format!("message [{}] was not found on this broker", direct.message_id);
                return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
            }
        };
        let topic = Record::parse(record.as_ref()).map_or("", |(record, _)| record.topic);
        let caller = self.conn_identity(direct.call.conn);
        self.tables.access.permit_message(&caller, CONSUME_MESSAGE_DIRECTLY, topic, (Actions::SUB, Actions::UPDATE))?;
        self.check_group_topic(direct.call, topic)?;
        if let Some(conn) = self.clients.groups.consumers(&direct.group).and_then(|group| group.conn_of(&direct.client))
        {
            // Also check that the receiving consumer may read this topic. The message can belong to a topic that its
            // group does not subscribe to.
            self.tables.access.permit_topic(
                &self.conn_identity(conn),
                CONSUME_MESSAGE_DIRECTLY,
                topic,
                Actions::SUB,
            )?;
        }
        let broker = self.config.name.clone();
        let flags =
            direct.topic.as_deref().and_then(|topic| self.tables.topics.get(topic)).map(|topic| topic.config.sys_flag);
        let DirectConsume { call, group, client, message_id, topic, .. } = &direct;
        let request = Admin::ConsumeDirectly {
            group,
            client: Some(client),
            message: Some(message_id),
            broker: Some(&broker),
            topic: topic.as_deref(),
            topic_flags: flags,
            group_flags: self.tables.groups.get(group).map(|group| group.sys_flag),
            record: Body(record.as_ref()),
        };
        self.forward_to_consumer(now, *call, (group, client), request)
    }

    /// Requests the current offsets from one consumer of a group, or from all of them if `client` is absent or empty.
    pub(crate) fn request_consumer_offsets(
        &mut self,
        now: Now,
        call: Call,
        group: &str,
        topic: &str,
        client: Option<&str>,
    ) -> HandlerResult<S::LogSlice> {
        let client = client.filter(|client| !client.is_empty());
        let members = self.clients.groups.consumers(group).into_iter().flat_map(ConsumerGroup::members);
        let targets: Vec<(ConnId, String)> = members
            .filter(|(_, member)| client.is_none_or(|client| member.client_id == client))
            .map(|(conn, member)| (conn, member.client_id.clone()))
            .collect();
        if targets.is_empty() {
            let reason = format!(
                "No Any Consumer online in the consumer group: [{}]; no matching consumer is connected to this broker",
                group.escape_debug()
            );
            return Err(Refusal::new(Code::SYSTEM_ERROR, reason));
        }
        self.check_forward_limit()?;
        let request = Request::Admin(Admin::ClientOffsets { group, topic, client });
        let pending = targets
            .into_iter()
            .map(|(conn, client_id)| PendingResponse { request_id: self.send_request(conn, &request), conn, client_id })
            .collect();
        let deadline = now.mono.plus_ms(QUERY_TIMEOUT_MS);
        self.clients.forwarded.push(ForwardedRequest {
            call,
            deadline,
            pending,
            responses: Some(Vec::new()),
            send_result: None,
            assignment: None,
        });
        Ok(None)
    }

    /// Handles the response to a forwarded request. Returns `false` if no forwarded request matches.
    pub(crate) fn on_client_response(&mut self, conn: ConnId, request_id: RequestId, response: &Response<'_>) -> bool {
        let is_match = |pending: &PendingResponse| pending.request_id == request_id && pending.conn == conn;
        let Some(at) = self.clients.forwarded.iter().position(|forwarded| forwarded.pending.iter().any(is_match))
        else {
            return false;
        };
        let forwarded = &mut self.clients.forwarded[at];
        let responder = forwarded.pending.iter().position(is_match).map(|index| forwarded.pending.swap_remove(index));
        match &mut forwarded.responses {
            None => {
                let forwarded = self.clients.forwarded.swap_remove(at);
                let result = if let Some(query) = &forwarded.assignment {
                    self.on_route_response(query, response)
                } else if response.code == Code::SUCCESS {
                    Ok(Some(forwarded.send_result.map_or_else(|| Reply::Body(response.body.to_vec()), Reply::Sent)))
                } else {
                    Err(Refusal { reason: response.reason(), ..Refusal::new(response.code, response.remark) })
                };
                self.finish(forwarded.call, result);
            }
            Some(responses) => {
                let table = client_offsets(response.body);
                responses.extend(responder.zip(table).map(|(pending, table)| (pending.client_id, table.into())));
                self.complete_forwarded(at);
            }
        }
        true
    }

    /// Stops waiting for responses from the closed connection `conn` to requests that the broker forwarded. Completes
    /// each such request unless it still awaits a response from another connection.
    pub(crate) fn fail_forwarded_requests(&mut self, conn: ConnId) {
        for at in (0..self.clients.forwarded.len()).rev() {
            let pending = &mut self.clients.forwarded[at].pending;
            let before = pending.len();
            pending.retain(|response| response.conn != conn);
            if pending.len() < before {
                self.complete_forwarded(at);
            }
        }
    }

    /// Completes the forwarded request at index `at` if no response is outstanding.
    fn complete_forwarded(&mut self, at: usize) {
        if !self.clients.forwarded[at].pending.is_empty() {
            return;
        }
        let forwarded = self.clients.forwarded.swap_remove(at);
        let result = match forwarded.responses {
            // Skylark 0.2 recognizes an undeliverable reply by the start of this remark.
            None if forwarded.send_result.is_some() => Err(Refusal::new(
                Code::SYSTEM_ERROR,
                "push reply message fail: the requesting client closed its connection",
            )
            .with_reason(Reason::RequesterGone)),
            None => Err(Refusal::new(Code::SYSTEM_ERROR, "the client closed its connection before responding")),
            Some(responses) => Ok(Some(Reply::Body(encode_member_offsets(&responses)))),
        };
        self.finish(forwarded.call, result);
    }

    /// Completes the admin requests that were forwarded to clients and have timed out. An offset query returns the
    /// responses received so far. Any other request fails.
    pub(crate) fn expire_forwarded(&mut self, now: Now) {
        for at in (0..self.clients.forwarded.len()).rev() {
            let forwarded = &mut self.clients.forwarded[at];
            if forwarded.deadline > now.mono {
                continue;
            }
            forwarded.pending.clear();
            if forwarded.responses.is_some() {
                self.complete_forwarded(at);
                continue;
            }
            let call = self.clients.forwarded.swap_remove(at).call;
            let reason =
                format!("the client did not respond within {} s; check the client or retry", FORWARD_TIMEOUT_MS / 1000);
            self.finish(call, Err(Refusal::new(Code::CONSUME_MSG_TIMEOUT, reason)));
        }
    }

    pub(crate) fn forwarded_deadline(&self) -> Option<Instant> {
        self.clients.forwarded.iter().map(|forwarded| forwarded.deadline).min()
    }
}
