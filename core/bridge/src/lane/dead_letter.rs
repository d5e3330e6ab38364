//! Moves a message that the destination will never accept to the bridge's dead-letter topic on the local cluster.
//!
//! The local broker may refuse the message too. The lane then tries it without the properties that describe the
//! failure, and finally stores a placeholder that says where the message is. A crash between the dead letter and the
//! lane's marker stores the dead letter twice.

use skylark_core::prelude::*;
use skylark_core::record::properties::{self, BRIDGE_VIA, LITE_TOPIC, RETRY_TOPIC};
use skylark_core::record::{MAX_PROPERTIES, Record};
use skylark_core::wire::codes::Code;
use skylark_core::wire::request::{Request, SendMessage};
use skylark_core::wire::response::Response;

use super::Lane;
use crate::cluster::{Fault, Owner};
use crate::config::Side;
use crate::context::Context;
use crate::event::BridgeEvent;
use crate::path::{BRIDGE_HOPS, Path};
use crate::position::Position;
use crate::record::{LiteRule, SourceRecord, is_broker_property};
use crate::reports::update_group;
use crate::routes::TEMPLATE_TOPIC;

/// The property of a dead letter that holds the message's location and the reason for the failure.
const BRIDGE_ERROR: &str = "BRIDGE_ERROR";

#[derive(Debug, Default)]
pub struct DeadLetters {
    /// The last message that the destination refused as invalid, and the refusal.
    refused: Option<(Position, String)>,
    /// The last message that was dead-lettered.
    stored: Option<Position>,
    in_flight: Option<DeadLetter>,
}

#[derive(Debug)]
struct DeadLetter {
    /// The encoded source record.
    record: Vec<u8>,
    reason: String,
    form: Form,
    group: GroupState,
}

/// The forms of a dead letter, in the order in which they are tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Annotated,
    Plain,
    Placeholder,
}

/// A broker creates a dead-letter topic only for a group that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GroupState {
    Unknown,
    Creating,
    Created,
}

impl DeadLetters {
    pub fn clear(&mut self) {
        self.in_flight = None;
    }

    pub fn record_refusal(&mut self, position: Position, refusal: String) {
        self.refused = Some((position, ["the destination refused it: ", &refusal].concat()));
    }

    pub fn refusal_of(&self, position: Position) -> Option<&str> {
        self.refused.as_ref().filter(|(refused, _)| is_same_record(*refused, position)).map(|(_, reason)| &**reason)
    }

    pub fn was_stored(&self, position: Position) -> bool {
        self.stored.is_some_and(|stored| is_same_record(stored, position))
    }

    /// Returns whether the record at `offset` may be a dead letter.
    pub fn concerns(&self, offset: u64) -> bool {
        self.refused.iter().map(|(position, _)| position).chain(&self.stored).any(|position| position.offset == offset)
    }
}

impl Lane {
    pub(super) fn dead_letter(&mut self, cx: &mut Context, source: &SourceRecord<'_>, reason: String) {
        let record = source.record.bytes.to_vec();
        self.send_dead_letter(cx, DeadLetter { record, reason, form: Form::Annotated, group: GroupState::Unknown });
    }

    pub(super) fn repeat_dead_letter(&mut self, cx: &mut Context) {
        if let Some(pending) = self.dead_letters.in_flight.take() {
            self.send_dead_letter(cx, pending);
        }
    }

    fn send_dead_letter(&mut self, cx: &mut Context, mut pending: DeadLetter) {
        let address = if self.queue.side == Side::Local { &self.source } else { &self.destination };
        let source = SourceRecord::first(&pending.record, self.names.light_queue());
        let (Some(address), Some(source)) = (address, source) else { return };
        if pending.group == GroupState::Creating {
            self.awaited = Some(update_group(cx, Side::Local, address, None, Owner::Lane(self.index)));
            self.dead_letters.in_flight = Some(pending);
            return;
        }
        let error = format!("offset {} of {}: {}", source.offset, self.queue, pending.reason);
        let mut text = self.dead_letter_properties(cx, &source, &error, pending.form);
        if pending.form == Form::Annotated && text.len() > MAX_PROPERTIES {
            pending.form = Form::Plain;
            text = self.dead_letter_properties(cx, &source, &error, pending.form);
        }
        let is_placeholder = pending.form == Form::Placeholder;
        let topic = cx.dead_letter_topic.clone();
        let group = cx.group.clone();
        let request = Request::Send(SendMessage {
            group: &group,
            topic: &topic,
            default_topic: TEMPLATE_TOPIC,
            default_topic_queues: 1,
            queue_id: 0,
            sys_flag: if is_placeholder { 0 } else { source.sys_flag() },
            born_at: source.record.born_at,
            flag: source.record.flag,
            properties: &text,
            reconsume_times: 0,
            max_reconsume_times: None,
            batch: false,
            attempt: None,
            after: None,
            is_any_queue: false,
            body: if is_placeholder {
                b"The message could not be stored. See the property BRIDGE_ERROR."
            } else {
                source.record.body
            },
        });
        self.awaited = Some(self.send(cx, Side::Local, address, &request));
        self.dead_letters.in_flight = Some(pending);
    }

    /// Returns the properties of a dead letter. Resending an annotated one delivers it to the mapping's local topic.
    fn dead_letter_properties(&self, cx: &Context, source: &SourceRecord<'_>, error: &str, form: Form) -> String {
        if form == Form::Placeholder {
            return properties::encode([(BRIDGE_ERROR, error)]);
        }
        let mapping = &self.names.mapping;
        let own = source.record.properties;
        let is_inward = self.queue.side == Side::Remote && form == Form::Annotated;
        let is_replaced = |name: &str| {
            is_inward
                && (matches!(name, BRIDGE_VIA | BRIDGE_HOPS) || name == LITE_TOPIC && self.names.lite != LiteRule::Keep)
        };
        let mut text = properties::encode(
            properties::iter(own).filter(|(name, _)| !is_broker_property(name) && !is_replaced(name)),
        );
        if form == Form::Annotated {
            let topic = if is_inward { &mapping.destination.topic } else { &mapping.source.topic };
            text += &properties::encode([(RETRY_TOPIC, &**topic), (BRIDGE_ERROR, error)]);
        }
        if is_inward {
            // The message has passed the bridge, and must not return to the remote cluster when it is resent.
            let copy = Record { body_crc: 0, ..source.record };
            let mut path = Vec::new();
            let hop = (&*cx.config.name, None);
            Path::of(&source.record, &mapping.source.topic).write(hop, &copy, &mapping.destination.topic, &mut path);
            text += core::str::from_utf8(&path).unwrap_or_default();
            text += &properties::encode([(LITE_TOPIC, mapping.destination.lite.as_deref().unwrap_or_default())]);
        }
        text
    }

    pub(super) fn on_dead_letter_response(&mut self, cx: &mut Context, response: &Response<'_>) -> Result<(), Fault> {
        let Some(mut pending) = self.dead_letters.in_flight.take() else { return Ok(()) };
        match (response.code, pending.form) {
            _ if pending.group == GroupState::Creating => pending.group = GroupState::Created,
            (Code::TOPIC_NOT_EXIST, _) if pending.group == GroupState::Unknown => pending.group = GroupState::Creating,
            (Code::MESSAGE_ILLEGAL, Form::Annotated) => pending.form = Form::Plain,
            (Code::MESSAGE_ILLEGAL, Form::Plain) => pending.form = Form::Placeholder,
            (Code::SUCCESS, _) => {
                let Some(source) = SourceRecord::first(&pending.record, self.names.light_queue()) else {
                    return Ok(());
                };
                let position = source.position(self.writer.run);
                self.dead_letters.stored = Some(position);
                self.counts.dead_lettered += 1;
                self.writer.pass_over(position, source.record.stored_at, 0, cx.now.mono);
                let queue = self.queue.clone();
                let is_placeholder = pending.form == Form::Placeholder;
                cx.events.push_back(BridgeEvent::DeadLettered {
                    queue,
                    offset: source.offset,
                    reason: pending.reason,
                    is_placeholder,
                });
                self.recover();
                return Ok(());
            }
            _ => {
                self.writer.probe();
                let request = format!("cannot store a dead letter in the local topic '{}'", cx.dead_letter_topic);
                return Err(Fault::refused(&request, response, &format!("the bridge needs Sub on group {}", cx.group)));
            }
        }
        self.send_dead_letter(cx, pending);
        Ok(())
    }
}

fn is_same_record(a: Position, b: Position) -> bool {
    (a.offset, a.fingerprint) == (b.offset, b.fingerprint)
}
