//! Recall of timer messages (request code 370), and routing of the other requests that a producer makes after a send,
//! such as ending a transaction.
//!
//! A producer recalls a message with the handle from its send response. The broker appends a cancellation message,
//! which `deferred::timer` processes.

use super::dedup::recall_fingerprint;
use crate::Broker;
use crate::state::put::PutError;
use crate::state::refusals::not_supported;
use skylark_core::ids::Call;
use skylark_core::machine::Admission;
use skylark_core::prelude::*;
use skylark_core::record::properties::{
    self, MSG_REGION, PGROUP, SystemProperties, TAGS, TIMER_DEL_UNIQKEY, TIMER_DELIVER_MS, UNIQ_KEY,
};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::id::{base64, from_base64};
use skylark_core::wire::reply::{GenericResponse, Refusal, Reply};
use skylark_core::wire::request::{ProducerRequest, SendMessage};
use skylark_store::Store;

/// The tag of a cancellation message, as in Apache's broker.
const RECALL_TAG: &str = "_RECALL_TAG_";

impl<S: Store> Broker<S> {
    pub(crate) fn handle_producer_request(&mut self, now: Now, call: Call, request: &ProducerRequest<'_>) -> Admission {
        let result = match *request {
            ProducerRequest::Combined { sends } => return self.send_combined(now, call, sends.0),
            ProducerRequest::EndTransaction { .. } => self.end_transaction(now, call, request),
            ProducerRequest::Recall { group, topic, handle } => {
                self.recall(now, call, group.unwrap_or_default(), topic, handle)
            }
            ProducerRequest::CheckTransaction { .. } | ProducerRequest::PushReply { .. } => {
                Err(not_supported(request.code()).into())
            }
        };
        self.finish_put(call, result)
    }

    /// Returns the handle with which a producer can recall the timer message that is due at `due`.
    pub(crate) fn recall_handle(&self, topic: &str, due: i64, key: &str) -> String {
        let mut text = format!("v1 {topic} {} {due} {key}", self.config.name);
        text.extend(self.recall_epoch().into_iter().flat_map(|epoch| [" ", epoch]));
        base64(text.as_bytes())
    }

    fn recall(&mut self, now: Now, call: Call, group: &str, topic: &str, handle: &str) -> Result<(), PutError> {
        if !self.config.recall {
            let reason = "message recall is disabled on this broker; set recallMessageEnable=true";
            return Err(Refusal::new(Code::NO_PERMISSION, reason).into());
        }
        self.check_writable()?;
        self.existing_topic(topic)?;
        let illegal = |reason: &str| {
            let remark = format!(
                "recall failed, {reason}; use the recall handle from the send result, and recall the message before its delivery time"
            );
            PutError::Refused(Refusal::new(Code::ILLEGAL_OPERATION, remark))
        };
        let text = from_base64(handle).and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
        let fields: Vec<_> = text.split(' ').collect();
        let ["v1", sent_to, broker, due, key, ..] = fields[..] else {
            return Err(illegal("recall handle is invalid"));
        };
        if sent_to != topic || broker != self.config.name || key.contains([properties::ASSIGN, properties::SEPARATOR]) {
            return Err(illegal("the recall handle was issued for a different topic or broker"));
        }
        if fields.get(5).copied() != self.recall_epoch() || self.is_sealed_for(topic) {
            let reason = "cannot recall the message: a drain has moved it to another broker";
            return Err(Refusal::new(Code::ILLEGAL_OPERATION, reason).into());
        }
        let remaining_ms = due.parse::<i64>().map_or(0, |due| due.saturating_sub(now.wall.0));
        if remaining_ms <= 0 || remaining_ms >= self.config.timer_max_delay.saturating_mul(1000) {
            return Err(illegal(
                "timestamp invalid: the message's delivery time has already passed, or it exceeds the maximum delay (timerMaxDelaySec)",
            ));
        }
        let target = format!("{topic}+{key}");
        let text = properties::encode([
            (TIMER_DEL_UNIQKEY, &*target),
            (UNIQ_KEY, key),
            (TIMER_DELIVER_MS, due),
            (PGROUP, group),
            (TAGS, RECALL_TAG),
        ]);
        let send = SendMessage {
            group,
            topic,
            default_topic: "",
            default_topic_queues: 0,
            queue_id: 0,
            sys_flag: 0,
            born_at: now.wall,
            flag: 0,
            properties: &text,
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: false,
            attempt: None,
            after: None,
            is_any_queue: false,
            body: b"0",
        };
        // A cancellation message is never delivered, so the topic need not be writable, and no lite topic is needed.
        let destination = self.resolve_destination(&send, 0, true)?;
        let props = SystemProperties { fingerprint: recall_fingerprint(handle).0, ..SystemProperties::parse(&text) };
        let stored = self.put(now, self.peer(call.conn), &send, &props, &destination, "")?;
        // The Java client records a trace event for a recall only if the response includes the region.
        let fields = [("msgId", key.to_string()), (MSG_REGION, "DefaultRegion".to_string())].into();
        let fields = GenericResponse { code: Code::SUCCESS, fields, body: Vec::new(), slices: Vec::new() };
        self.park_ack(now, call, &stored.log, true, Reply::Generic(fields));
        Ok(())
    }
}
