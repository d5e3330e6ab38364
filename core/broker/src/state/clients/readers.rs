//! Tracks the filters with which each consumer group reads each topic. `consume::sharing` applies them.
//!
//! A filter is *present* while a member subscribes with it, or while a consumer without a membership may still be running.
//! Filters that were present together stay listed for [`WAIT_MS`] after they have gone, so that their consumers can restart.

use alloc::sync::Arc;

use super::filter::{Filter, FilterText, split_tags};
use skylark_core::ids::ConnId;
use skylark_core::ordered::OrdMap;
use skylark_core::prelude::*;
use skylark_core::record::properties::{self, TAGS};
use skylark_core::time::Instant;
use skylark_core::wire::names::is_default_group;

/// The time for which messages wait for a filter that has gone while others read the topic, in ms.
pub const WAIT_MS: u64 = 600_000;
/// Maximum number of filters of one group in one topic.
pub const MAX_FILTERS: usize = 256;
/// Approximate memory limit for all filters, and the overhead of one, in bytes (SEC-10).
const MAX_BYTES: usize = 64 << 20;
const OVERHEAD: usize = 1024;

/// A filter that compares tags exactly, unlike the hashes of a [`Filter`].
#[derive(Debug)]
pub struct Selector {
    /// Unique until the broker restarts.
    pub id: u64,
    expression: Box<str>,
    filter: Filter,
}

impl Selector {
    pub fn text(&self) -> FilterText<'_> {
        FilterText { is_sql: matches!(self.filter, Filter::Sql(_)), text: &self.expression }
    }

    /// Returns whether a message with the encoded properties `text` matches. Adds the bytes examined to `work`.
    pub fn accepts(&self, text: &str, work: &mut usize) -> bool {
        match &self.filter {
            Filter::All => true,
            Filter::Tags(_) => {
                *work += text.len() + self.expression.len();
                properties::get(text, TAGS).is_some_and(|tag| split_tags(&self.expression).any(|wanted| wanted == tag))
            }
            Filter::Sql(sql) => {
                *work += sql.cost(text);
                sql.matches(text)
            }
        }
    }

    pub const fn matches_all(&self) -> bool {
        matches!(self.filter, Filter::All)
    }
}

/// The consumers of a group that read a topic with one filter.
#[derive(Debug)]
pub struct Reader {
    pub selector: Arc<Selector>,
    /// Whether the last pop was ordered.
    pub is_ordered: bool,
    pub has_member: bool,
    /// The time by which a consumer whose filter no heartbeat has reported reads again.
    pub active_until: Instant,
    /// Whether that consumer is no member, like an HTTP worker.
    pub is_outside: bool,
    /// The connection and the client ID of the only consumer that has popped with the filter.
    pub sole_user: Option<(ConnId, Box<str>)>,
    absent_since: Option<Instant>,
    /// Whether another filter was listed at the same time.
    is_shared: bool,
}

impl Reader {
    pub const fn is_present(&self) -> bool {
        self.absent_since.is_none()
    }

    fn size(&self) -> usize {
        OVERHEAD + 4 * self.selector.expression.len()
    }
}

/// The readers of all groups, by group and topic.
#[derive(Debug, Default)]
pub struct Readers {
    groups: OrdMap<String, OrdMap<String, Vec<Reader>>>,
    bytes: usize,
    last_id: u64,
}

impl Readers {
    pub fn get(&self, group: &str, topic: &str) -> &[Reader] {
        self.groups.get(group).and_then(|topics| topics.get(topic)).map_or(&[], |readers| readers)
    }

    pub fn get_mut(&mut self, group: &str, topic: &str) -> &mut [Reader] {
        self.groups.get_mut(group).and_then(|topics| topics.get_mut(topic)).map_or(&mut [], |readers| readers)
    }

    pub fn find(&mut self, group: &str, topic: &str, text: FilterText<'_>) -> Option<&mut Reader> {
        self.get_mut(group, topic).iter_mut().find(|reader| reader.selector.text().is_equivalent(text))
    }

    /// Records that a consumer pops with a filter, and no longer with an earlier one. `user` is `None` for an HTTP worker,
    /// whose requests can share a connection with those of other workers.
    pub fn record_user(&mut self, (group, topic): (&str, &str), id: u64, user: Option<(ConnId, &str)>, is_new: bool) {
        for reader in self.get_mut(group, topic) {
            let is_sole = user.is_some() && reader.sole_user.as_ref().map(|(conn, client)| (*conn, &**client)) == user;
            if reader.selector.id != id {
                reader.active_until = if is_sole { Instant(0) } else { reader.active_until };
            } else if !is_sole {
                reader.sole_user = user.filter(|_| is_new).map(|(conn, client)| (conn, client.into()));
            }
        }
    }

    /// Returns `filter` if the group skips every message that it rejects.
    pub fn sole_filter<'a>(&self, group: &str, topic: &str, filter: FilterText<'a>) -> Option<FilterText<'a>> {
        (self.get(group, topic).len() <= 1 && !is_default_group(group, topic)).then_some(filter)
    }

    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }

    pub fn topics(&self, group: &str) -> impl Iterator<Item = &str> {
        self.groups.get(group).into_iter().flat_map(OrdMap::keys).map(String::as_str)
    }

    /// Adds a filter that is not listed yet, unless a limit is reached. `is_shared` marks one that was saved with others.
    pub fn add(&mut self, (group, topic): (&str, &str), text: &str, filter: Filter, is_shared: bool) -> bool {
        self.last_id += 1;
        let selector = Arc::new(Selector { id: self.last_id, expression: text.into(), filter });
        let active_until = Instant(0);
        let absent_since = None;
        let reader = Reader {
            selector,
            is_ordered: false,
            has_member: false,
            is_outside: false,
            active_until,
            sole_user: None,
            absent_since,
            is_shared,
        };
        let fits = self.get(group, topic).len() < MAX_FILTERS && self.bytes + reader.size() <= MAX_BYTES;
        if fits {
            self.bytes += reader.size();
            self.groups.entry(group.into()).or_default().entry(topic.into()).or_default().push(reader);
        }
        fits
    }

    /// Updates which filters are present, and removes those that no message waits for. Without a present filter, all are
    /// removed, so that the wait for the saved ones starts again with the next consumer.
    pub fn expire(&mut self, now: Instant, group: &str, topic: &str) {
        let Some(topics) = self.groups.get_mut(group) else { return };
        let Some(readers) = topics.get_mut(topic) else { return };
        for reader in readers.iter_mut() {
            let is_present = reader.has_member || now < reader.active_until;
            reader.absent_since = (!is_present).then(|| reader.absent_since.unwrap_or(now));
        }
        let is_read = readers.iter().any(Reader::is_present);
        readers.retain(|reader| {
            let waits = |since| is_read && reader.is_shared && now.ms_since(since) < WAIT_MS;
            let stays = reader.absent_since.is_none_or(waits);
            self.bytes -= if stays { 0 } else { reader.size() };
            stays
        });
        let is_shared = readers.len() > 1;
        for reader in readers.iter_mut() {
            reader.is_shared = is_shared;
        }
        if !is_read {
            topics.remove(topic);
        }
        if topics.is_empty() {
            self.groups.remove(group);
        }
    }

    /// Forgets the filters of a deleted group, or of its removed subscription to one topic.
    pub fn remove(&mut self, group: &str, only: Option<&str>) {
        let topics: Vec<String> =
            self.topics(group).filter(|topic| only.is_none_or(|only| only == *topic)).map(String::from).collect();
        for topic in topics {
            for reader in self.get_mut(group, &topic) {
                reader.has_member = false;
                reader.active_until = Instant(0);
            }
            self.expire(Instant(0), group, &topic);
        }
    }
}

/// Returns whether a consumer of `topic` must leave the messages that it does not want to the rest of its group.
pub fn is_shared(group: &str, topic: &str, readers: &[Reader]) -> bool {
    match readers {
        [] => false,
        [only] => !only.selector.matches_all() && is_default_group(group, topic),
        _ => true,
    }
}
