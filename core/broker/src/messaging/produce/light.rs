//! Enters messages in light queues: validates the names that a message asks for, and writes the properties from which
//! the log reads its light queues and offsets.
//!
//! Invariants:
//! - Only this module writes `INNER_MULTI_QUEUE_OFFSET` and `__LITE_FIRST`. It removes both from every message that
//!   arrives with them.
//! - A message that arrives with offsets is a copy of a stored message. Its `INNER_MULTI_DISPATCH` has no effect.
//! - A record in a retry, dead-letter or holding topic is in no light queue other than a lane.

use alloc::borrow::Cow;
use core::fmt::Write as _;

use skylark_core::ids::QueueOffset;
use skylark_core::ordered::{OrdMap, OrdSet};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::record::properties::{
    self, ASSIGN, LITE_FIRST, LITE_TOPIC, MULTI_DISPATCH, MULTI_QUEUE_OFFSET, SEPARATOR, SystemProperties,
};
use skylark_core::record::{MAX_PROPERTIES, NewRecord, tag_code};
use skylark_core::topic_attributes::set_lite_since;
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::{self, LiteTopic, MAX_LITE_NAME, MAX_NAME, MAX_PER_MESSAGE, PREFIX};
use skylark_core::wire::names::BROKER_ONLY;
use skylark_core::wire::reply::Refusal;
use skylark_store::Store;

use crate::Broker;
use crate::state::log::AppendResult;
use crate::state::put::{Destination, PutError};
use crate::state::refusals::illegal;
use crate::state::statistics::MessageKind;
use crate::state::tables::drain_state::lite_moving;
use crate::state::tables::topics::{DLQ, RETRY};

/// The properties that record a message's light queues.
const ASSIGNED: [&str; 3] = [MULTI_DISPATCH, MULTI_QUEUE_OFFSET, LITE_FIRST];
/// Maximum size of the [`ASSIGNED`] properties in bytes.
pub(crate) const MAX_ASSIGNED_BYTES: usize = MAX_PER_MESSAGE * (MAX_NAME + 22) + 72;
/// Property space in bytes that a deferred message must leave free if it will enter a light queue. It covers the
/// [`ASSIGNED`] properties and those that the broker adds while it holds and delivers the message.
const DEFERRED_MARGIN: usize = 2048;
/// Deferred messages may exceed the light queue limit by the limit divided by this number. They were accepted while
/// the broker was below the limit.
const DEFERRED_EXCESS_DIVISOR: usize = 8;

/// Buffers that the broker reuses for every message that enters a light queue.
#[derive(Debug, Default)]
pub struct LightBuffers {
    /// The names of the message's light queues, separated by commas.
    names: String,
    /// The properties to append to the record.
    extra: String,
}

/// A message of a batch: its flag, its properties, its body and its parsed system properties.
pub(super) type BatchMessage<'a> = (i32, Cow<'a, str>, &'a [u8], SystemProperties<'a>);

impl<S: Store> Broker<S> {
    /// Appends a sent message that has light queue properties.
    #[inline(never)]
    pub(super) fn append_light(
        &mut self,
        record: &NewRecord<'_>,
        props: &SystemProperties<'_>,
        destination: &Destination,
    ) -> Result<AppendResult, PutError> {
        let mut buffers = core::mem::take(&mut self.defaults.light);
        let limit = self.config.light_queue_limit();
        let result = self.assign_light(record, props, limit, &mut buffers).map_err(PutError::from).and_then(|text| {
            let record = NewRecord { properties: &text, extra: &buffers.extra, ..*record };
            let props = SystemProperties { light: props.light || !buffers.names.is_empty(), ..*props };
            self.append(&mut [(record, tag_code(props.tags), &props)], destination, MessageKind::of(&props))
        });
        self.defaults.light = buffers;
        result
    }

    /// Appends the copy of a stored message that the broker delivers or moves. The message was acknowledged long ago,
    /// so it is stored in its topic even if it cannot enter its light queues.
    pub(crate) fn append_copy(
        &mut self,
        record: &NewRecord<'_>,
        props: &SystemProperties<'_>,
        destination: &Destination,
        kind: MessageKind,
    ) -> Result<AppendResult, PutError> {
        let tags = tag_code(props.tags);
        if !props.has_light_properties() {
            return self.append(&mut [(*record, tags, props)], destination, kind);
        }
        let mut buffers = LightBuffers::default();
        let limit = self.config.light_queue_limit();
        let assigned = self.assign_light(record, props, limit + limit / DEFERRED_EXCESS_DIVISOR, &mut buffers);
        let refusal = match assigned {
            Ok(text) => {
                let record = NewRecord { properties: &text, extra: &buffers.extra, ..*record };
                let props = SystemProperties { light: !buffers.names.is_empty(), ..*props };
                match record.size() {
                    Ok(_) => return self.append(&mut [(record, tags, &props)], destination, kind),
                    Err(refusal) => refusal,
                }
            }
            Err(refusal) => refusal,
        };
        let text = properties::without(record.properties, &ASSIGNED);
        let stored =
            self.append(&mut [(NewRecord { properties: &text, ..*record }, tags, props)], destination, kind)?;
        self.out.push_back(Output::Event(ServerEvent::LightQueueSkipped { at: stored.at, reason: refusal.remark }));
        Ok(stored)
    }

    /// Checks that a deferred message for `topic` could enter its light queues now. `text` holds its properties,
    /// without assigned offsets.
    pub(super) fn check_deferred_light(&mut self, topic: &str, text: &str) -> Result<(), Refusal> {
        let mut names = String::new();
        self.resolve_light_names(topic, text, &mut names)?;
        let max = MAX_PROPERTIES - DEFERRED_MARGIN;
        if !names.is_empty() && text.len() > max {
            return Err(illegal(&format!(
                "message properties are too large: {} bytes, limit {max} for a delayed or transactional message in a light queue; send fewer or shorter properties",
                text.len()
            )));
        }
        self.admit_light_queues(&mut split(&names), self.config.light_queue_limit()).map(drop)
    }

    /// Adds the light queues and offsets to the properties of each message of a batch. `header` holds the properties
    /// of the batch itself.
    #[inline(never)]
    pub(super) fn assign_batch_light(
        &mut self,
        topic: &str,
        header: &str,
        messages: &mut [BatchMessage<'_>],
    ) -> Result<(), Refusal> {
        let batch_lite = properties::get(header, LITE_TOPIC);
        let mut all_names = Vec::with_capacity(messages.len());
        for (_, text, ..) in &mut *messages {
            if batch_lite.is_some() && properties::get(text, LITE_TOPIC) != batch_lite {
                return Err(illegal(
                    "the batch names a lite topic that one of its messages does not; set __LITE_TOPIC on each message",
                ));
            }
            let own = without_offsets(text);
            let mut names = String::new();
            self.resolve_light_names(topic, &own, &mut names)?;
            let own =
                if names.is_empty() { own.into_owned() } else { properties::without(&own, &ASSIGNED).into_owned() };
            *text = Cow::Owned(own);
            all_names.push(names);
        }
        // Removing an expired queue changes the offset at which new queues start, so finish that step first.
        let distinct: OrdSet<&str> = all_names.iter().flat_map(|names| split(names)).collect();
        let has_new = self.admit_light_queues(&mut distinct.into_iter(), self.config.light_queue_limit())?;
        let mut counts: OrdMap<&str, QueueOffset> = OrdMap::new();
        for ((_, text, _, props), names) in messages.iter_mut().zip(&all_names).filter(|(_, names)| !names.is_empty()) {
            let text = text.to_mut();
            text.extend((!text.is_empty() && !text.ends_with(SEPARATOR)).then_some(SEPARATOR));
            self.write_offsets(names, has_new, &counts, text);
            split(names).for_each(|name| *counts.entry(name).or_default() += 1);
            props.light = true;
        }
        Ok(())
    }

    /// Assigns a record its light queues and offsets. Returns the record's new properties, and leaves its new extra
    /// properties in `buffers`.
    fn assign_light<'r>(
        &mut self,
        record: &NewRecord<'r>,
        props: &SystemProperties<'_>,
        limit: usize,
        LightBuffers { names, extra }: &mut LightBuffers,
    ) -> Result<Cow<'r, str>, Refusal> {
        names.clear();
        extra.clear();
        extra.push_str(record.extra);
        let text = if props.has_dispatch { without_offsets(record.properties) } else { record.properties.into() };
        self.resolve_light_names(record.topic, &text, names)?;
        if names.is_empty() {
            return Ok(text);
        }
        let has_new = self.admit_light_queues(&mut split(names), limit)?;
        self.write_offsets(names, has_new, &OrdMap::new(), extra);
        Ok(if props.has_dispatch { properties::without(record.properties, &ASSIGNED) } else { text })
    }

    /// Appends to `names` the light queues that a message for `topic` asks for, separated by commas. The lite topic
    /// comes first.
    fn resolve_light_names(&self, topic: &str, text: &str, names: &mut String) -> Result<(), Refusal> {
        if topic.starts_with(RETRY) || topic.starts_with(DLQ) || BROKER_ONLY.contains(&topic) {
            return Ok(());
        }
        let mut lite = None;
        let mut dispatch = None;
        for (name, value) in properties::iter(text) {
            match name {
                LITE_TOPIC => lite = Some(value),
                MULTI_DISPATCH => dispatch = Some(value),
                _ => {}
            }
        }
        if let Some(lite) = lite {
            if !light::is_valid_lite_name(lite) {
                return Err(illegal(&format!(
                    "invalid lite topic name [{}]: use 1 to {MAX_LITE_NAME} characters from A-Z, a-z, 0-9, - and _",
                    excerpt(lite)
                )));
            }
            if self.is_lite_frozen(topic) {
                return Err(lite_moving(topic));
            }
            names.extend([PREFIX, "$", topic, "$", lite]);
        }
        for name in split(dispatch.filter(|_| self.config.lmq && self.config.multi_dispatch).unwrap_or_default()) {
            let reason = if name.strip_prefix(PREFIX).is_some_and(|rest| rest.starts_with('$')) {
                format!("names that start with {PREFIX}$ are reserved; to send to a lite topic, set {LITE_TOPIC}")
            } else if !light::is_dispatch_name(name) {
                format!(
                    "a name is {PREFIX} followed by text without spaces, $, / or @, at most {MAX_NAME} bytes in all"
                )
            } else if self.tables.topics.get(name).is_some() {
                "a topic has that name; choose another name".into()
            } else if split(names).any(|other| other == name) {
                "it is listed twice; list each light queue once".into()
            } else if split(names).count() == MAX_PER_MESSAGE {
                format!(
                    "a message can be in at most {MAX_PER_MESSAGE} light queues, including its lite topic; list fewer"
                )
            } else {
                names.extend([if names.is_empty() { "" } else { "," }, name]);
                continue;
            };
            return Err(illegal(&format!("invalid light queue [{}] in {MULTI_DISPATCH}: {reason}", excerpt(name))));
        }
        Ok(())
    }

    /// Checks that creating the missing queues among `names` stays within `limit`. First removes those that have
    /// expired, so that a new message does not make their old messages readable again. Returns whether any queue is
    /// missing.
    fn admit_light_queues(&mut self, names: &mut dyn Iterator<Item = &str>, limit: usize) -> Result<bool, Refusal> {
        let mut new = 0;
        for name in names {
            let is_new = match self.log.light_state(name) {
                Some(state) => {
                    let has_ended = self.is_light_expired(name, state, self.now.wall) || self.is_light_emptied(name);
                    has_ended && self.remove_light_queue(name)
                }
                None => !self.log.has_invisible_light(name),
            };
            if is_new && let Some(lite) = LiteTopic::from_queue(name) {
                self.record_lite_since(lite.parent);
            }
            new += usize::from(is_new);
        }
        if let Some(creatable) = &mut self.clients.subjects.creatable {
            let remark = "the token's subject has created too many lite topics in a day; use existing ones, or raise subjectLiteTopicPercent";
            *creatable = creatable.checked_sub(new).ok_or_else(|| Refusal::new(Code::LMQ_QUOTA_EXCEEDED, remark))?;
        }
        if new == 0 || self.log.allocated_light_count() + new <= limit {
            return Ok(new > 0);
        }
        let limit = self.config.light_queue_limit();
        let setting = if limit == self.config.max_light_queues { "maxLightQueues" } else { "maxLmqConsumeQueueNum" };
        let remark = format!(
            "the broker has reached its limit of {limit} light queues; set lite.topic.expiration on their topics, or raise {setting}"
        );
        Err(Refusal::new(Code::LMQ_QUOTA_EXCEEDED, remark))
    }

    /// Records and registers the time of a parent's first lite topic, from which the NameServers choose its home.
    pub(crate) fn record_lite_since(&mut self, parent: &str) {
        let Some(topic) = self.tables.topics.get(parent).filter(|topic| !topic.policy.has_lite_since) else { return };
        let mut config = topic.config.clone();
        let key = topic.key;
        let since = if self.log.light_count(Some(parent)) > 0 { 0 } else { self.now.wall.0 };
        set_lite_since(&mut config.attributes, since);
        self.tables.topics.set(self.now.wall, config, key);
        self.poll_register();
    }

    /// Appends the [`ASSIGNED`] properties to `out`. `earlier` counts, by queue, the messages that precede this one in
    /// its batch. `has_new` is `false` if all queues are known to exist, which saves lookups.
    fn write_offsets(&self, names: &str, has_new: bool, earlier: &OrdMap<&str, QueueOffset>, out: &mut String) {
        out.extend([MULTI_DISPATCH, "\u{1}", names, "\u{2}", MULTI_QUEUE_OFFSET]);
        let mut starts_lite_topic = false;
        for (name, delimiter) in split(names).zip([ASSIGN, ',']) {
            let offset = self.next_light_offset(name) + earlier.get(name).copied().unwrap_or(0);
            // Writing to memory cannot fail.
            let _ = write!(out, "{delimiter}{offset}");
            starts_lite_topic |= has_new
                && name.as_bytes().get(PREFIX.len()) == Some(&b'$')
                && !earlier.contains_key(name)
                && self.log.light_state(name).is_none()
                && !self.log.has_invisible_light(name);
        }
        out.push(SEPARATOR);
        if starts_lite_topic {
            out.extend([LITE_FIRST, "\u{1}true\u{2}"]);
        }
    }
}

/// Removes the light queues and offsets from the properties of a stored message's copy. Other properties are returned
/// unchanged.
pub(super) fn without_offsets(text: &str) -> Cow<'_, str> {
    let is_copy = properties::iter(text).any(|(name, _)| matches!(name, MULTI_QUEUE_OFFSET | LITE_FIRST));
    if is_copy { properties::without(text, &ASSIGNED) } else { Cow::Borrowed(text) }
}

/// Removes every property that could enter a message in a light queue.
pub(super) fn without_light(text: &str) -> Cow<'_, str> {
    properties::without(text, &[LITE_TOPIC, MULTI_DISPATCH, MULTI_QUEUE_OFFSET, LITE_FIRST])
}

fn split(names: &str) -> impl Iterator<Item = &str> {
    names.split_terminator(',')
}

/// Returns the start of a client's text, escaped for an error message.
fn excerpt(text: &str) -> String {
    text.chars().take(100).flat_map(char::escape_debug).collect()
}
