//! The lite consumer groups of the [`LightClient`]. Each parent topic has one group, whose only consumer subscribes to
//! all the parent's lite topics.

use std::ops::Range;

use skylark_core::record::Record;
use skylark_core::time::{Instant, Now};
use skylark_core::wire::body::lite::{SubscriptionAction, SubscriptionChange, SubscriptionChanges};
use skylark_core::wire::codes::Code;
use skylark_core::wire::light::LiteTopic;
use skylark_core::wire::request::{Body, Lite, Pop, QueueRef, Request};
use skylark_core::wire::response::Response;

use super::{BACKOFF_MS, LightClient, LightPurpose, POLL_MS};
use crate::light::{QUEUES, lite_topic_of, offset_in};
use crate::node::broker_name;

const CLIENT_ID: &str = "light-client";
/// Invisible time of a popped message, in ms.
const INVISIBLE_MS: i64 = 5_000;

pub(super) struct Consumer {
    /// The links to the broker's replicas. The consumer tries the next one after a refusal.
    links: Range<usize>,
    link: usize,
    parent: &'static str,
    /// Time of the next pop, or `None` while a request is in flight.
    pub due: Option<Instant>,
}

impl Consumer {
    pub(super) fn new(links: Range<usize>, parent: &'static str, due: Option<Instant>) -> Self {
        Self { link: links.start, links, parent, due }
    }

    fn group(&self) -> String {
        format!("{}-workers", self.parent)
    }

    fn try_next_replica(&mut self, now: Now) {
        self.link = if self.link + 1 < self.links.end { self.link + 1 } else { self.links.start };
        self.due = Some(now.mono.plus_ms(BACKOFF_MS));
    }
}

impl LightClient {
    pub(super) fn pop(&mut self, now: Now, index: usize) {
        let consumer = &mut self.consumers[index];
        if self.links[consumer.link].conn.is_none() {
            return consumer.try_next_replica(now);
        }
        consumer.due = None;
        let link = consumer.link;
        let group = consumer.group();
        let pop = Lite::Receive {
            client: CLIENT_ID,
            group: &group,
            topic: consumer.parent,
            max: if self.is_auditing { 32 } else { 1 << self.random.below(6) },
            invisible_ms: INVISIBLE_MS,
            poll_ms: POLL_MS as i64,
            born_at: None,
            attempt: None,
        };
        self.request(now, link, &Request::Lite(pop), LightPurpose::Pop(index));
    }

    pub(super) fn on_popped(&mut self, now: Now, index: usize, response: &Response<'_>) {
        match response.code {
            Code::SUCCESS | Code::POLLING_TIMEOUT => {
                self.consumers[index].due = Some(now.mono);
                self.ack(now, index, response);
            }
            Code::SUBSCRIPTION_NOT_EXIST | Code::SUBSCRIPTION_GROUP_NOT_EXIST => self.subscribe(now, index),
            _ => self.consumers[index].try_next_replica(now),
        }
    }

    fn subscribe(&mut self, now: Now, index: usize) {
        let consumer = &self.consumers[index];
        let lite_topics = QUEUES.into_iter().filter_map(LiteTopic::from_queue);
        let change = SubscriptionChange {
            action: SubscriptionAction::Replace,
            client: CLIENT_ID.into(),
            group: consumer.group(),
            lite_topics: lite_topics
                .filter(|lite| lite.parent == consumer.parent)
                .map(|lite| lite.name.into())
                .collect(),
            start: None,
            topic: consumer.parent.into(),
            wildcard: None,
        };
        let changes = SubscriptionChanges { changes: vec![change] }.encode();
        let request = Request::Lite(Lite::Subscribe { changes: Body(&changes) });
        self.request(now, consumer.link, &request, LightPurpose::Subscribe(index));
    }

    pub(super) fn on_subscribed(&mut self, now: Now, index: usize, response: &Response<'_>) {
        if response.is_success() {
            self.consumers[index].due = Some(now.mono);
        } else {
            self.consumers[index].try_next_replica(now);
        }
    }

    /// Acks most of the popped messages. The broker must deliver the others again.
    fn ack(&mut self, now: Now, index: usize, response: &Response<'_>) {
        let consumer = &self.consumers[index];
        let link = consumer.link;
        let group = consumer.group();
        let broker = broker_name(self.links[consumer.links.start].node);
        let popped_at = response.field("popTime").unwrap_or("0");
        let mut rest = response.body;
        while let Ok((record, remaining)) = Record::parse(rest) {
            rest = remaining;
            let Some(lite) = lite_topic_of(&record) else { continue };
            let Some(offset) = offset_in(&record, &lite.queue()) else { continue };
            if !self.is_auditing && self.random.once_in(15) {
                continue;
            }
            let ack = Pop::Ack {
                group: &group,
                queue: QueueRef { topic: lite.parent, queue_id: 0 },
                receipt: &format!("0 {popped_at} {INVISIBLE_MS} 999 0 {broker} 0 {offset}"),
                offset: offset as i64,
                lite: Some(lite.name),
            };
            self.request(now, link, &Request::Pop(ack), LightPurpose::Other);
        }
    }
}
