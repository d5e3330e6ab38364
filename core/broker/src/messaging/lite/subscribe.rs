//! Handles subscription changes, and removes the clients that disconnect or stay inactive.
//!
//! Each change in a request is applied completely or not at all.

use alloc::collections::VecDeque;
use core::net::IpAddr;

use super::held_pops::Recipient;
use super::members::{MemberId, MemberKey, Owner};
use crate::state::parked::loads::LoadWaiter;
use crate::state::refusals::bad_body;
use crate::state::refusals::not_master;
use crate::state::tables::group_attributes::{BIND_TOPIC, CLIENT_QUOTA, LiteSettings, Model, WILDCARD};
use crate::state::tables::offsets::light::Name;
use crate::state::tables::topics::RETRY;
use crate::{Broker, HandlerResult};
use skylark_core::auth::{Actions, Principal};
use skylark_core::ids::{Call, ConnId, QueueOffset};
use skylark_core::ordered::OrdSet;
use skylark_core::prelude::*;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::body::GroupConfig;
use skylark_core::wire::body::lite::{StartOffset, SubscriptionAction, SubscriptionChange, subscription_changes};
use skylark_core::wire::codes::{Code, request};
use skylark_core::wire::light::{LiteTopic, MAX_LITE_NAME, is_valid_lite_name};
use skylark_core::wire::reply::{Delivered, Refusal, Reply};
use skylark_core::wire::request::{Body, Group, Lite, Request};
use skylark_store::{CacheMiss, Store};

/// Maximum length of a client id in bytes.
const MAX_CLIENT_ID_LEN: usize = 255;
/// Maximum number of clients and subscriptions, taken together, of one token subject.
const MAX_PER_SUBJECT: usize = 4096;
/// Time after which a client that neither pops nor changes its subscriptions is removed, in milliseconds.
const INACTIVE_MS: u64 = 180_000;

/// A subscription request in progress. Owns its data, so that it can resume after a read from storage.
struct PendingChanges {
    call: Call,
    sender: (Principal, IpAddr),
    changes: VecDeque<SubscriptionChange>,
    /// The start offsets found so far for the lite topics of the first change.
    starts: Vec<Option<QueueOffset>>,
}

impl<S: Store> Broker<S> {
    pub(super) fn change_lite_subscriptions(
        &mut self,
        now: Now,
        call: Call,
        body: &[u8],
    ) -> HandlerResult<S::LogSlice> {
        let changes = subscription_changes(body).map_err(|reason| bad_body("subscription", &reason))?;
        if changes.is_empty() {
            return Err(Refusal::new(Code::ILLEGAL_OPERATION, "subscriptionSet is empty; send at least one change"));
        }
        for change in &changes {
            check_client_id(&change.client)?;
            change.lite_topics.iter().try_for_each(|name| check_lite_name(name))?;
        }
        let sender = self.conn_identity(call.conn);
        self.run_lite_changes(now, PendingChanges { call, sender, changes: changes.into(), starts: Vec::new() })
    }

    fn run_lite_changes(&mut self, now: Now, mut pending: PendingChanges) -> HandlerResult<S::LogSlice> {
        // The broker may have lost the leadership while the request waited for storage.
        if self.is_slave() {
            return Err(not_master());
        }
        while let Some(change) = pending.changes.pop_front() {
            if let Err(missing) = self.find_start_offsets(&change, &mut pending.starts) {
                // Wait like a pop, so that the request is dropped if its connection closes.
                let call = pending.call;
                let pop_group = Some(change.group.clone());
                pending.changes.push_front(change);
                let resume = Box::new(move |broker: &mut Self, now, _: &[u8]| broker.run_lite_changes(now, pending));
                self.start_load(missing, Some(LoadWaiter { call, pop_group, resume }));
                return Ok(None);
            }
            let starts = core::mem::take(&mut pending.starts);
            self.apply_lite_change(now, pending.call.conn, &pending.sender, &change, &starts)?;
        }
        self.reply_when_committed(pending.call, Reply::Done)
    }

    /// Appends to `starts` the offset that a change requests for each of its remaining lite topics.
    fn find_start_offsets(
        &self,
        change: &SubscriptionChange,
        starts: &mut Vec<Option<QueueOffset>>,
    ) -> Result<(), CacheMiss> {
        let Some(start) = change.start.filter(|_| change.action == SubscriptionAction::Add) else { return Ok(()) };
        for name in change.lite_topics.iter().skip(starts.len()) {
            let queue = LiteTopic { parent: &change.topic, name }.queue();
            // A lite topic that does not exist yet is consumed from its first message.
            let Some(state) = self.log.light_state(&queue) else {
                starts.push(None);
                continue;
            };
            let committed = self.tables.offsets.light.get(&change.group, &queue).map(|position| position.offset);
            let offset = match start {
                StartOffset::Committed => None,
                StartOffset::First => Some(state.base),
                StartOffset::End => Some(state.max),
                StartOffset::Offset(offset) => Some(offset as u64),
                StartOffset::Tail(count) => Some(committed.unwrap_or(state.max).saturating_sub(count as u64)),
                StartOffset::Timestamp(at) => Some(self.log.light_offset_at(&queue, Unix(at))?),
            };
            starts.push(offset.map(|offset| offset.max(state.base).min(state.max)));
        }
        Ok(())
    }

    pub(super) fn apply_lite_change(
        &mut self,
        now: Now,
        conn: ConnId,
        sender: &(Principal, IpAddr),
        change: &SubscriptionChange,
        starts: &[Option<QueueOffset>],
    ) -> Result<(), Refusal> {
        let group = change.group.as_str().into();
        let client = change.client.as_str().into();
        let key = MemberKey { group, client, owner: Owner::from(&sender.0) };
        let queues: Vec<Name> =
            change.lite_topics.iter().map(|name| LiteTopic { parent: &change.topic, name }.queue().into()).collect();
        match (change.action, self.lite.members.find(&key)) {
            (SubscriptionAction::Clear, Some(id)) => self.remove_lite_client(id),
            (SubscriptionAction::Remove, Some(id)) => {
                let resets =
                    self.lite.members.group(&key.group).is_some_and(|group| group.settings.reset_on_unsubscribe);
                for queue in &queues {
                    if self.lite.members.unsubscribe(id, queue) && resets {
                        self.rewind_lite_topic(&key.group, queue);
                    }
                }
            }
            (SubscriptionAction::Clear | SubscriptionAction::Remove, None) => {}
            (SubscriptionAction::Add, _) => {
                let settings = self.admit_lite_change(now, sender, change)?;
                self.check_subscription_quotas(&key, &settings, &queues.iter().collect(), false)?;
                let moves = || queues.iter().zip(starts).filter_map(|(queue, start)| Some((queue, (*start)?)));
                let new = moves().filter(|(queue, _)| self.tables.offsets.light.get(&key.group, queue).is_none());
                self.check_lite_offset_capacity(new.count())?;
                let id = self.lite.members.join(now, key.clone(), conn);
                if settings.model == Model::Exclusive {
                    for queue in &queues {
                        self.take_over(id, &key.group, queue, settings.reset_on_takeover);
                    }
                }
                moves().for_each(|(queue, start)| self.move_lite_offset(&key.group, queue, start));
                for queue in &queues {
                    self.subscribe_lite(id, &key.group, queue);
                }
            }
            (SubscriptionAction::Replace, _) => {
                let settings = self.admit_lite_change(now, sender, change)?;
                let wanted = queues.iter().filter(|_| settings.model != Model::Wildcard).collect();
                self.check_subscription_quotas(&key, &settings, &wanted, true)?;
                let id = self.lite.members.join(now, key.clone(), conn);
                self.replace_subscriptions(id, &key.group, &wanted, settings.model);
            }
        }
        Ok(())
    }

    /// Checks that a group may subscribe as `change` requests, and returns its settings.
    fn admit_lite_change(
        &mut self,
        now: Now,
        sender: &(Principal, IpAddr),
        change: &SubscriptionChange,
    ) -> Result<LiteSettings, Refusal> {
        let group = &*change.group;
        let topic = &*change.topic;
        self.check_lite_readable(now, group, topic)?;
        let model = || self.tables.groups.get(group).and_then(LiteSettings::of).map(|settings| settings.model);
        if change.wildcard == Some(true) && model() != Some(Model::Wildcard) {
            let reason = format!(
                "consumer group [{group}] is not a wildcard group; set its attributes {BIND_TOPIC}={topic} and {WILDCARD}=true, or name the lite topics"
            );
            return Err(Refusal::new(Code::ILLEGAL_OPERATION, reason));
        }
        let for_parent = self.tables.access.permit_topic(sender, request::LITE_SUBSCRIPTION_CTL, topic, Actions::SUB);
        // The ACL rules have checked the named lite topics.
        if for_parent.is_ok() || !change.lite_topics.is_empty() {
            self.bind_unused_group(now, sender, group, topic);
        }
        let settings = self.lite_settings(group, Some(topic))?;
        if settings.model == Model::Wildcard {
            for_parent?;
            if change.action == SubscriptionAction::Add {
                let reason = format!(
                    "consumer group [{group}] receives all lite topics (lite.sub.wildcard), so its clients cannot add any; subscribe with an empty set"
                );
                return Err(Refusal::new(Code::ILLEGAL_OPERATION, reason));
            }
        }
        Ok(settings)
    }

    /// Makes a group a lite group if groups are created automatically, and this one was never configured or used.
    /// A token holder also needs permission to create the group.
    fn bind_unused_group(&mut self, now: Now, (principal, ip): &(Principal, IpAddr), name: &str, topic: &str) {
        let default = GroupConfig::new(name);
        let offsets = &self.tables.offsets;
        if !self.config.auto_create_group || self.tables.groups.get(name) != Some(&default) {
            return;
        }
        let has_offsets = |read: &&str| !read.starts_with(RETRY) && offsets.queue_offsets(name, read).is_some();
        let config = GroupConfig { attributes: [(BIND_TOPIC.into(), topic.into())].into(), ..default };
        let body = config.encode();
        let update = Request::Group(Group::Update { config: Body(&body) });
        let is_allowed = principal.subject().is_none() || self.tables.access.permit(principal, *ip, &update).is_ok();
        if is_allowed && !offsets.topics(name).iter().any(has_offsets) {
            self.tables.groups.put(now.wall, config);
            self.sync_lite_groups([name]);
        }
    }

    /// Checks that a client may subscribe to `queues`, in addition to its subscriptions or in place of them.
    fn check_subscription_quotas(
        &self,
        key: &MemberKey,
        settings: &LiteSettings,
        queues: &OrdSet<&Name>,
        is_replacement: bool,
    ) -> Result<(), Refusal> {
        let members = &self.lite.members;
        let current = members.find(key).and_then(|id| members.get(id)).map(|member| &member.queues);
        let old = current.map_or(0, OrdSet::len);
        let added = queues.iter().filter(|queue| current.is_none_or(|current| !current.contains(**queue))).count();
        let growth = if is_replacement { queues.len().saturating_sub(old) } else { added };
        let new_clients = usize::from(current.is_none());
        let exceeds = |used: usize, more: usize, max: usize| more > 0 && used + more > max;
        let max = self.config.max_lite_subscriptions;
        let reason = if exceeds(old, growth, settings.client_quota) {
            let max = settings.client_quota;
            format!("a client of this group may subscribe to {max} lite topics; raise the group's {CLIENT_QUOTA}")
        } else if exceeds(members.subscription_count(), growth, max) {
            format!("the broker has reached its limit of {max} subscriptions; raise maxLiteSubscriptionCount")
        } else if exceeds(members.client_count(), new_clients, max) {
            format!("the broker has reached its limit of {max} clients in lite groups; raise maxLiteSubscriptionCount")
        } else if matches!(key.owner, Owner::Subject(_))
            && exceeds(members.usage(&key.owner), growth + new_clients, MAX_PER_SUBJECT)
        {
            format!("a token's subject may have {MAX_PER_SUBJECT} clients and subscriptions; remove some first")
        } else {
            return Ok(());
        };
        Err(Refusal::new(Code::LITE_SUBSCRIPTION_QUOTA_EXCEEDED, format!("lite subscription quota exceeded: {reason}")))
    }

    /// Ends the subscriptions of a group's other clients to a lite topic. A batch that one of them holds stays in
    /// flight, so that the new subscriber does not overtake it.
    fn take_over(&mut self, id: MemberId, group: &Name, queue: &Name, resets: bool) {
        let others: Vec<MemberId> = self.lite.members.subscribers(group, queue).filter(|other| *other != id).collect();
        for other in &others {
            self.evict_subscriber(*other, queue);
        }
        if resets && !others.is_empty() {
            self.rewind_lite_topic(group, queue);
        }
    }

    fn replace_subscriptions(&mut self, id: MemberId, group: &Name, wanted: &OrdSet<&Name>, model: Model) {
        let current = self.lite.members.get(id).into_iter().flat_map(|member| &member.queues);
        let unwanted: Vec<Name> = current.filter(|queue| !wanted.contains(queue)).cloned().collect();
        for queue in &unwanted {
            self.lite.members.unsubscribe(id, queue);
        }
        for queue in wanted {
            // A client that missed a takeover still lists the lite topic. It must not take the lite topic back.
            if model == Model::Exclusive && self.lite.members.subscribers(group, queue).any(|other| other != id) {
                self.evict_subscriber(id, queue);
            } else {
                self.subscribe_lite(id, group, queue);
            }
        }
    }

    fn subscribe_lite(&mut self, id: MemberId, group: &Name, queue: &Name) {
        let is_first = self.lite.members.subscribers(group, queue).next().is_none();
        if self.lite.members.subscribe(id, queue) {
            if is_first {
                self.track_lite_topic(group, queue);
            }
            self.lite.unoffered.push((group.clone(), queue.clone()));
        }
    }

    /// Ends a subscription against the client's will, and notifies the client.
    pub(super) fn evict_subscriber(&mut self, id: MemberId, queue: &Name) {
        self.lite.members.unsubscribe(id, queue);
        let Some((member, topic)) = self.lite.members.get(id).zip(LiteTopic::from_queue(queue)) else { return };
        let conn = member.conn;
        let key = member.key.clone();
        #[cfg(feature = "grpc")]
        let conn = self.registered_conn(&key, conn).unwrap_or(conn);
        let notice = Lite::Unsubscribed { client: &key.client, group: &key.group, lite: topic.name };
        self.send_oneway(conn, &Request::Lite(notice));
    }

    /// Returns the connection on which a lite client is registered in its group, if that is not `subscribed_on`. A gRPC
    /// client's subscriptions can arrive through another broker, on a connection that cannot carry notifications.
    #[cfg(feature = "grpc")]
    fn registered_conn(&self, key: &MemberKey, subscribed_on: ConnId) -> Option<ConnId> {
        let group =
            self.clients.groups.consumers(&key.group).filter(|group| group.client_of(subscribed_on).is_none())?;
        let conns = group.members().filter(|(_, member)| member.client_id == *key.client).map(|(conn, _)| conn);
        conns.filter(|conn| Owner::from(&self.conn_identity(*conn).0) == key.owner).max()
    }

    /// Removes the clients that subscribed on a connection, or only those of `group`. Without a group, the connection
    /// has closed, so the pops and batches of other clients on it end too.
    pub(crate) fn release_lite_clients(&mut self, conn: ConnId, group: Option<&str>) {
        if group.is_none() {
            self.lite.pops.take_selected(Some(conn), &|_| true);
            self.lite.leases.of_conn(conn).into_iter().for_each(|key| self.release_lease(key));
        }
        for id in self.lite.members.on_conn(conn) {
            if self.lite.members.get(id).is_some_and(|member| group.is_none_or(|group| *member.key.group == *group)) {
                self.remove_lite_client(id);
            }
        }
        self.serve_lite_pops(self.now);
    }

    /// Removes the clients that have been inactive for [`INACTIVE_MS`]. A client that holds messages is still working.
    pub(super) fn expire_lite_clients(&mut self, now: Now) {
        let inactive =
            self.lite.members.iter().filter(|(_, member)| now.mono.ms_since(member.active_at) >= INACTIVE_MS);
        let expired: Vec<MemberId> =
            inactive.map(|(id, _)| id).filter(|id| self.lite.leases.of_member(*id).is_empty()).collect();
        for id in expired {
            self.remove_lite_client(id);
        }
    }

    /// Removes a client, releases its messages and ends its suspended pops.
    pub(super) fn remove_lite_client(&mut self, id: MemberId) {
        self.lite.members.leave(id);
        self.lite.leases.of_member(id).into_iter().for_each(|key| self.release_lease(key));
        while let Some(pop) = self.lite.pops.take_oldest(&Recipient::Member(id), u64::MAX) {
            let call = pop.call;
            let result = self.end_lite_pop(pop, Code::POLLING_TIMEOUT, Delivered::empty(self.now.wall));
            self.finish(call, result);
        }
    }
}

pub(super) fn check_client_id(client: &str) -> Result<(), Refusal> {
    if (1..=MAX_CLIENT_ID_LEN).contains(&client.len()) {
        return Ok(());
    }
    let reason = format!("invalid clientId: must have 1 to {MAX_CLIENT_ID_LEN} bytes");
    Err(Refusal::new(Code::INVALID_PARAMETER, reason))
}

/// Validates the name of a lite topic in a request.
pub(super) fn check_lite_name(name: &str) -> Result<(), Refusal> {
    if is_valid_lite_name(name) {
        return Ok(());
    }
    let shown: alloc::string::String = name.chars().take(MAX_LITE_NAME).flat_map(char::escape_debug).collect();
    let reason = format!("invalid lite topic name [{shown}]: use 1 to {MAX_LITE_NAME} letters, digits, '-' and '_'");
    Err(Refusal::new(Code::INVALID_PARAMETER, reason))
}
