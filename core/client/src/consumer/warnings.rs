//! Tells the application, once per consumer and kind, about settings that take effect other than as written.

use super::pop::MAX_UNACKED;
use super::process_queue::MAX_RECONSUME;
use crate::{Allocation, Client, ConsumerId, Event, GroupId};
use skylark_core::prelude::*;

#[derive(Clone, Copy)]
pub(super) enum Warning {
    MissingTopic,
    IdleMember,
    CappedConcurrency,
    ShortenedDelay,
    NoLeases,
    Refused,
    Conflict,
    GroupRetries,
    Suspects,
}

impl Client {
    /// Warns the consumer of `topic`. `text` follows the consumer's name.
    pub(super) fn warn(&mut self, id: GroupId, topic: &str, warning: Warning, text: &str) {
        let Some(group) = self.consumers.groups.get_mut(&id) else { return };
        let name = if group.is_member() { format!(" in group '{}'", group.name) } else { String::new() };
        let Some(sub) = group.subs.get_mut(topic).filter(|sub| sub.warned & 1 << warning as u8 == 0) else { return };
        sub.warned |= 1 << warning as u8;
        let text = format!("the consumer of topic '{topic}'{name} {text}");
        self.events.extend(sub.consumer.map(|consumer| Event::Warning { consumer, text }));
    }

    /// Checks a consumer whose queues have all started.
    pub(super) fn check_assignment(&mut self, id: GroupId, topic: &str) {
        let Some(sub) =
            self.consumers.sub(id, topic).filter(|sub| !sub.is_worker() && sub.lite.is_none() && !sub.is_switched())
        else {
            return;
        };
        let options = &sub.options;
        let concurrency = sub.handling.concurrency;
        let (per_queue, remedy) = match options.allocation {
            Allocation::Pop => (options.prefetch.min(MAX_UNACKED), "use a worker"),
            _ if options.ordered => (1, "add queues to the topic"),
            _ => (options.prefetch, "raise `prefetch`"),
        };
        let limit = per_queue.saturating_mul(sub.assigned.len());
        if (1..concurrency).contains(&limit) {
            let text = format!("has a concurrency of {concurrency}, but can process only {limit} at a time; {remedy}");
            self.warn(id, topic, Warning::CappedConcurrency, &text);
        }
    }

    /// Applies what a broker's pop response says about the group.
    pub(super) fn check_group(&mut self, id: GroupId, topic: &str, max_retries: Option<u32>, has_conflict: bool) {
        if has_conflict {
            let text = "can miss messages, because a member of the group has other topics or filters and cannot pop; give them the same ones";
            let events = self.events.len();
            self.warn(id, topic, Warning::Conflict, text);
            // The npm package compares the members after each assignment.
            if let Some(sub) = self.consumers.sub_mut(id, topic).filter(|_| self.events.len() > events) {
                sub.unreported = true;
                self.report_assignment(id, topic, false);
            }
        }
        let Some((sub, max)) = self.consumers.sub_mut(id, topic).filter(|sub| sub.is_worker()).zip(max_retries) else {
            return;
        };
        if sub.has_group_retries {
            sub.handling.retries = Some(max);
        } else if sub.handling.retries != Some(max) && max != MAX_RECONSUME as u32 {
            let text = format!("overrides the group's {max} retries; omit `retries` to use the group's");
            self.warn(id, topic, Warning::GroupRetries, &text);
        }
    }

    /// Warns if a delay of `requested_ms` ends after `max_ms`.
    pub(super) fn check_delay(&mut self, consumer: ConsumerId, requested_ms: u64, max_ms: u64, remedy: &str) {
        if let Some((group, topic)) = self.consumers.by_id.get(&consumer).cloned().filter(|_| requested_ms > max_ms) {
            let text = format!("retries after {max_ms} ms instead of the requested {requested_ms} ms; {remedy}");
            self.warn(group, &topic, Warning::ShortenedDelay, &text);
        }
    }
}
