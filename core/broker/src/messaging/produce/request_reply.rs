//! Request-reply messages (request codes 324, 325 and 326).
//!
//! The broker pushes a consumer's reply to the client that sent the request. It also stores the reply in the cluster's
//! reply topic, without waiting for the write to complete.

use super::light::without_light;
use crate::Broker;
use crate::state::put::PutError;
use skylark_core::ids::Call;
use skylark_core::machine::Admission;
use skylark_core::prelude::*;
use skylark_core::record::properties::{self, PUSH_REPLY_TIME, REPLY_TO_CLIENT, SUBJECT, SystemProperties};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reason::Reason;
use skylark_core::wire::reply::{Positions, Refusal};
use skylark_core::wire::request::{Body, ProducerRequest, Request, SendMessage};
use skylark_store::Store;

impl<S: Store> Broker<S> {
    /// Handles a consumer's reply message. Responds once the requesting client has received the reply or the push has
    /// failed.
    pub(crate) fn send_reply(&mut self, now: Now, call: Call, send: &SendMessage<'_>) -> Admission {
        let result = self.push_reply(now, call, send);
        self.finish_put(call, result)
    }

    fn push_reply(&mut self, now: Now, call: Call, send: &SendMessage<'_>) -> Result<(), PutError> {
        self.check_writable()?;
        let client = properties::get(send.properties, REPLY_TO_CLIENT).unwrap_or_default();
        let conn = self.clients.groups.client(client).ok_or_else(|| {
            let client = client.escape_debug();
            let reason =
                format!("push reply message fail, channel of <{client}> not found: the requesting client is not connected to this broker");
            Refusal::new(Code::SYSTEM_ERROR, reason).with_reason(Reason::RequesterGone)
        })?;
        self.check_forward_limit()?;
        // A reply needs no permission on a lite topic, so its stored copy must not enter one.
        let stored_text = without_light(send.properties);
        let props = SystemProperties { half: false, ..SystemProperties::parse(&stored_text) };
        self.validate_message(send, &props)?;
        let destination = self.writable_destination(send, false)?;
        let peer = self.peer_seen_by(call.conn, if self.subject_of(conn).is_some() { conn } else { call.conn });
        let subject = properties::encode(self.subject_of(call.conn).map(|subject| (SUBJECT, &*subject.id)));
        let stored =
            self.put(now, peer, &SendMessage { properties: &stored_text, ..*send }, &props, &destination, &subject)?;
        let response = self.send_response(
            &stored.log,
            Positions::One(stored.log.at),
            &destination,
            props.unique_key.unwrap_or_default(),
        );

        let mut text = properties::without(send.properties, &[PUSH_REPLY_TIME, SUBJECT]).into_owned();
        text.extend((!text.is_empty() && !text.ends_with(properties::SEPARATOR)).then_some(properties::SEPARATOR));
        text += &properties::encode([(PUSH_REPLY_TIME, &*now.wall.0.to_string())]);
        text += &subject;
        let request = ProducerRequest::PushReply {
            group: send.group,
            topic: send.topic,
            default_topic: send.default_topic,
            default_topic_queues: send.default_topic_queues,
            queue_id: destination.queue_id as i32,
            sys_flag: send.sys_flag,
            born_at: send.born_at,
            flag: send.flag,
            properties: Some(&text),
            reconsume_times: Some(send.reconsume_times),
            born_host: &peer.to_string(),
            store_host: &self.config.host.to_string(),
            stored_at: now.wall,
            body: Body(send.body),
        };
        self.forward_to_client(now, call, (conn, client), &Request::Producer(request), Some(response));
        Ok(())
    }
}
