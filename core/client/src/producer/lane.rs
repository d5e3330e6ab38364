//! The steps of a conditional send (see [`lane`](skylark_core::wire::lane)), with which an outbox stores a message exactly once.
//!
//! The outbox must save where a message goes before it sends the message, so it runs the protocol itself, one step at a
//! time. Each step is a pending send, and shares the routes, timeouts and fault avoidance of ordinary sends.
//!
//! Invariant: an append is written to its connection before [`Client::lane_step`] returns, or never. An append that
//! waited could be stored after the outbox had reopened and read the lane.

use core::fmt::Write as _;

use skylark_core::prelude::*;
use skylark_core::record::properties::{LANE, LANE_END};
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::Lane;
use skylark_core::wire::response::Response;

use crate::error::{ClientError, ErrorKind};
use crate::message::{MessageQueue, OutgoingMessage, SendResult, SendStatus, check_group, check_message};
use crate::{Client, Event, SendId, SendOptions, refused};

/// An operation for [`Client::lane_step`]. All steps except `Select` need [`SendOptions::queue`], which names the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LaneStep {
    /// Selects the queue that a send of the message would use, and reports it in an [`Event::Sent`]. Sends nothing.
    Select,
    /// Opens a lane that is not durable. The result is an [`Event::Lane`].
    Open { topic: String, lane: String, writer: String },
    /// Reads entries of a lane. The result is an [`Event::Lane`].
    Read { topic: String, lane: String, from: u64, max: u32 },
    /// Sends the message with the given ID, on the condition that the lane's end is `end`.
    Append { lane: String, end: u64, message_id: String },
}

impl LaneStep {
    /// Returns the request that the step sends instead of the message, if any.
    pub(super) fn request(&self) -> Option<Lane<'_>> {
        match self {
            Self::Open { topic, lane, writer } => Some(Lane::Open { topic, lane, writer, durable: false }),
            Self::Read { topic, lane, from, max } => Some(Lane::Read { topic, lane, from: *from, max: *max }),
            Self::Select | Self::Append { .. } => None,
        }
    }
}

impl Client {
    /// Starts one step of a conditional send. A failure arrives as [`Event::Sent`].
    ///
    /// # Errors
    /// As for [`Self::send`].
    pub fn lane_step(
        &mut self,
        now: Now,
        group: &str,
        message: OutgoingMessage,
        options: &SendOptions,
        step: LaneStep,
    ) -> Result<SendId, ClientError> {
        check_message(&message, self.config.max_message_size)?;
        let key = if let LaneStep::Append { message_id, .. } = &step { Some(message_id.clone()) } else { None };
        let mut send = self.prepare_send(now, group, message, key)?;
        if let LaneStep::Append { lane, end, .. } = &step {
            // Writing to a `String` cannot fail.
            let _ = write!(send.properties, "{LANE}\u{1}{lane}\u{2}{LANE_END}\u{1}{end}\u{2}");
        }
        // The caller passes the queue that `Select` chose, and keeps the order of a lite topic itself.
        if step != LaneStep::Select {
            send.lite = None;
        }
        send.step = Some(Box::new(step));
        self.start_send(now, send, options)
    }

    /// Checks a message as [`Self::send`] does, without sending it.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if this client can never send the message.
    pub fn check_send(&mut self, now: Now, group: &str, message: OutgoingMessage) -> Result<(), ClientError> {
        check_group(group)?;
        check_message(&message, self.config.max_message_size)?;
        self.prepare_send(now, group, message, None).map(drop)
    }

    /// Completes a [`LaneStep::Select`].
    pub(super) fn finish_select(&mut self, id: SendId, queue: MessageQueue) {
        self.take_send(id);
        let message_id = String::new();
        let offset_message_id = String::new();
        let result = SendResult { status: SendStatus::SendOk, message_id, offset_message_id, queue, offset: None };
        self.events.push_back(Event::Sent {
            id,
            result: Ok(Vec::from([result])),
            recall_handle: String::new(),
            dedup: None,
        });
    }

    /// Handles the response to a [`LaneStep::Open`] or [`LaneStep::Read`] from `queue`'s broker.
    pub(super) fn on_lane_response(&mut self, now: Now, id: SendId, queue: &MessageQueue, response: &Response<'_>) {
        if response.code == Code::SUCCESS {
            self.take_send(id);
            return self.events.push_back(Event::Lane { id, body: response.body.to_vec() });
        }
        // The lane stays closed until the broker recovers, so other brokers should get the messages meanwhile.
        if crate::error::is_unconfirmed_code(response.code) {
            self.producers.faulty.record_failure(now.mono, &queue.broker);
        }
        let reason = format!("broker '{}' refused the outbox's lane for topic '{}'", queue.broker, queue.topic);
        self.on_send_failed(now, id, refused(&reason, response), false);
    }
}

/// Returns the error for an append whose connection has closed. A lane closes with its connection, so the broker would
/// refuse the append on a new one.
pub(super) fn closed() -> ClientError {
    ClientError::new(ErrorKind::Refused(Code::LANE_CONFLICT), "the connection to the broker has closed")
}
