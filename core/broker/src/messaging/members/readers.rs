//! Keeps `clients::readers` current, and decides from it whether a group's members must pop or are in conflict.

use alloc::sync::Arc;

use crate::Broker;
use crate::state::clients::filter::FilterText;
use crate::state::clients::groups::{ConsumerGroup, Profile};
use crate::state::clients::readers::{MAX_FILTERS, Selector, WAIT_MS, is_shared};
use crate::state::parked::pops::{HeldPop, PopKind};
use skylark_core::ids::ConnId;
use skylark_core::ordered::OrdSet;
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::wire::codes::Code;
use skylark_core::wire::names::{RETRY_PREFIX, is_default_group, is_system_group};
use skylark_core::wire::reply::Refusal;
use skylark_core::wire::request::Request;
use skylark_core::wire::types::ReadMode;
use skylark_store::Store;

impl<S: Store> Broker<S> {
    /// Records the filter of a pop or a notification request, and returns its selector. `client` tells apart the
    /// consumers of one connection, if that is possible.
    pub(crate) fn add_reader(
        &mut self,
        pop: &HeldPop,
        topic: &str,
        text: FilterText<'_>,
        client: Option<&str>,
    ) -> Result<Option<Arc<Selector>>, Refusal> {
        let group = &*pop.group;
        if !self.tracks_subscription(group, topic) {
            return Ok(None);
        }
        let is_member = self.is_member(pop.call.conn, group);
        let readers = &mut self.clients.readers;
        let is_new = readers.find(group, topic, text).is_none();
        if is_new && !readers.add((group, topic), text.text, pop.filter.clone(), false) {
            if readers.get(group, topic).is_empty() {
                return Ok(None);
            }
            let remark = format!(
                "consumer group [{group}] reads topic [{topic}] with too many filters: the limit is {MAX_FILTERS}, or less if they are long; use fewer filters or more groups"
            );
            return Err(Refusal::new(Code::SYSTEM_BUSY, remark));
        }
        let Some(reader) = readers.find(group, topic, text) else { return Ok(None) };
        let selector = Arc::clone(&reader.selector);
        let is_known = !is_new && reader.is_present();
        reader.is_ordered = pop.order.is_some();
        // The pop of a member can precede the heartbeat that has its filter.
        if !(is_member && reader.has_member) {
            reader.is_outside = !is_member;
            let busy_ms = if let PopKind::Pop(ms) = pop.kind { ms.min(WAIT_MS) } else { 0 };
            reader.active_until = reader.active_until.max(pop.deadline.plus_ms(busy_ms + 1));
        }
        readers.record_user((group, topic), selector.id, client.map(|client| (pop.call.conn, client)), is_new);
        if !is_known {
            self.update_readers(group, Some(topic));
        }
        self.tables.offsets.record_use(
            self.now.wall,
            (group, topic),
            self.clients.readers.sole_filter(group, topic, text),
        );
        Ok(Some(selector))
    }

    /// Returns whether a member must pop instead of pull.
    pub(crate) fn must_pop(&self, conn: ConnId, group: &str) -> bool {
        let members = self.clients.groups.consumers(group).filter(|members| members.must_pop);
        members.and_then(|members| members.profile_of(conn)).is_some_and(|profile| profile.mode == ReadMode::Pull)
    }

    /// Updates all groups. Runs every 10 s.
    pub(crate) fn scan_readers(&mut self) {
        let connected = self.clients.groups.all_consumers().map(|(name, _)| name);
        let groups: OrdSet<String> = self.clients.readers.groups().chain(connected).map(String::from).collect();
        for group in &groups {
            self.update_readers(group, None);
        }
    }

    /// Updates a group's readers from its members and its saved filters. The topics on which the members agree are omitted
    /// until a pop reads them, except for `topic`.
    pub(crate) fn update_readers(&mut self, group: &str, topic: Option<&str>) {
        if is_system_group(group) || self.is_broadcasting(group) {
            return;
        }
        let members = self.clients.groups.consumers(group);
        let has_profiles = members.is_some_and(|members| members.profiles().nth(1).is_some());
        let subscribed =
            members.into_iter().flat_map(ConsumerGroup::profiles).flat_map(Profile::own).map(|it| &*it.topic);
        let subscribed = subscribed.filter(|topic| {
            has_profiles
                || is_default_group(group, topic)
                || !self.tables.offsets.shared_filters(group, topic).is_empty()
        });
        let topics = subscribed.chain(self.clients.readers.topics(group)).chain(topic);
        for topic in &topics.filter(|topic| !topic.starts_with(RETRY_PREFIX)).map(String::from).collect::<OrdSet<_>>() {
            self.update_topic_readers(group, topic);
        }
        self.compare_members(group);
    }

    fn update_topic_readers(&mut self, group: &str, topic: &str) {
        let clients = &mut self.clients;
        let key = (group, topic);
        let readers = &mut clients.readers;
        for (kind, text) in self.tables.offsets.shared_filters(group, topic).iter().filter_map(|it| it.split_once(':'))
        {
            if readers.find(group, topic, FilterText::new(kind, text)).is_none()
                && let Ok(filter) = clients.filters.for_expression(&self.config, kind, text)
            {
                readers.add(key, text, filter, true);
            }
        }
        readers.get_mut(group, topic).iter_mut().for_each(|reader| reader.has_member = false);
        let profiles = clients.groups.consumers(group).into_iter().flat_map(ConsumerGroup::profiles);
        for text in profiles.filter_map(|profile| profile.get(topic)).map(|(data, _)| FilterText::of(data)) {
            if readers.find(group, topic, text).is_none()
                && let Ok(filter) = clients.filters.for_expression(&self.config, text.kind(), text.text)
            {
                readers.add(key, text.text, filter, false);
            }
            if let Some(reader) = readers.find(group, topic, text) {
                reader.has_member = true;
                if !reader.is_outside {
                    reader.active_until = self.now.mono;
                }
            }
        }
        readers.expire(self.now.mono, group, topic);
        let readers = self.clients.readers.get(group, topic);
        if !readers.is_empty() && !self.is_slave() && self.tables.topics.get(topic).is_some() {
            let filters = readers.iter().filter(|_| readers.len() > 1).map(|reader| reader.selector.text());
            self.tables.offsets.set_shared_filters(self.now.wall, key, filters);
        }
    }

    /// Decides whether the members must pop and whether they conflict, and tells them of a change.
    fn compare_members(&mut self, group: &str) {
        let readers = &self.clients.readers;
        let now = self.now.mono;
        let Some(members) = self.clients.groups.consumers_mut(group) else { return };
        let mut pulled = members.profiles().filter(|it| it.mode == ReadMode::Pull).flat_map(Profile::own);
        let must_pop = members.has_uneven_topics()
            || pulled.any(|own| is_shared(group, &own.topic, readers.get(group, &own.topic)));
        drop(pulled);
        let conflict = members.find_conflict(&|topic, own| {
            let mut outsiders = readers.get(group, topic).iter().filter(|it| it.is_outside && now < it.active_until);
            match outsiders.find(|it| !it.selector.text().is_equivalent(own)) {
                Some(reader) => Some(("a consumer without a client ID", reader.selector.text().text.into())),
                None => (is_default_group(group, topic) && own.text != "*").then(|| ("the default group", "*".into())),
            }
        });
        let is_new_conflict = conflict.is_some() && members.conflict.is_none();
        members.conflict = conflict;
        if let Some(conflict) = members.take_unreported_conflict(now) {
            let group = group.into();
            let members = conflict.members;
            let subscriptions = conflict.subscriptions;
            self.out.push_back(Output::Event(ServerEvent::SubscriptionConflict { group, members, subscriptions }));
        }
        if core::mem::replace(&mut members.must_pop, must_pop) != must_pop {
            let can_pop = |conn: &ConnId| members.profile_of(*conn).is_some_and(|it| it.mode == ReadMode::Pull);
            for conn in members.members().map(|(conn, _)| conn).filter(can_pop).collect::<Vec<_>>() {
                self.send_oneway(conn, &Request::NotifyConsumerIds { group, topic: None });
            }
        }
        if is_new_conflict {
            // The responses report the conflict.
            self.wake_group_pops(group, true);
        }
    }

    /// Makes a group's suspended pops run again soon. With `ends_wait`, each of Skylark's then responds.
    pub(crate) fn wake_group_pops(&mut self, group: &str, ends_wait: bool) {
        let topics = self.tables.offsets.topics(group).into_iter().filter_map(|it| self.log.queues().topic_key(it));
        for key in topics.map(|topic| (topic, String::from(group))).collect::<Vec<_>>() {
            let ids: Vec<_> = self.parked.pops.waiting(&key).map(|(id, _)| id).collect();
            for mut pop in ids.into_iter().filter_map(|id| self.parked.pops.take(id)).collect::<Vec<_>>() {
                if ends_wait && pop.is_skylark {
                    pop.deadline = self.now.mono;
                }
                self.parked.pops.park(self.now.mono, pop);
            }
        }
    }
}
