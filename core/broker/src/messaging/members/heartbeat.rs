//! Handles client heartbeats, which carry a client's id, producer groups and subscriptions, and notifies consumer
//! groups of membership changes. `clients::groups` holds the state.
//!
//! Invariant: refusing one group in a heartbeat does not affect the client's other groups.

use alloc::borrow::Cow;

use skylark_core::auth::Principal;
use skylark_core::ids::{Call, ConnId};
use skylark_core::output::{Output, ServerEvent};
use skylark_core::prelude::*;
use skylark_core::time::Now;
use skylark_core::wire::body::ConsumerIds;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Refusal, Reply};
use skylark_core::wire::request::Request;
use skylark_core::wire::types::{ConsumerData, Heartbeat, Subscription};
use skylark_store::Store;

use crate::state::clients::groups::{BROADCASTING, ConsumerGroup};
use crate::state::tables::subscription_groups::check_group_name;
use crate::state::tables::topics::RETRY;
use crate::{Broker, HandlerResult};

impl<S: Store> Broker<S> {
    pub(crate) fn heartbeat(&mut self, now: Now, call: Call, heartbeat: &Heartbeat) -> HandlerResult<S::LogSlice> {
        if heartbeat.client_id.is_empty() {
            return Err(Refusal::new(Code::INVALID_PARAMETER, "invalid heartbeat: clientID is empty"));
        }
        let heartbeat = &*self.without_invalid_groups(call, heartbeat);
        #[cfg(feature = "grpc")]
        let heartbeat = &*self.with_known_subscriptions(call.conn, heartbeat);
        let principal = &self.clients.principals.get(&call.conn).map_or_default(Principal::identity);
        self.clients.groups.check_capacity((call.conn, principal), heartbeat, self.config.max_client_bytes)?;
        for data in &heartbeat.consumers {
            // If the consumer group cannot be created, skip it. Its pulls are later refused with
            // `SUBSCRIPTION_GROUP_NOT_EXIST`.
            let Ok(config) = self.tables.groups.get_or_create(&self.config, now.wall, &data.group) else { continue };
            // A broadcasting consumer never sends failed messages back to the broker, so its group needs no retry
            // topic.
            if data.message_model == BROADCASTING {
                continue;
            }
            let retry = format!("{RETRY}{}", data.group);
            let queues = config.retry_queues.max(1);
            _ = self.reserve_own_retry_topic(&retry);
            if let Err(refusal) = self.ensure_topic(now, &retry, queues) {
                self.report_refused_group(call, heartbeat, refusal);
            }
        }
        let config = &self.config;
        let filters = &mut self.clients.filters;
        let compile = &mut |new: &Subscription| filters.for_subscription(config, new).ok();
        let principal = &self.clients.principals.get(&call.conn).map_or_default(Principal::identity);
        let (changed, sub_changed) =
            self.clients.groups.apply_heartbeat(now.mono, (call.conn, principal), heartbeat, compile);
        if let Some(other) = self.clients.groups.take_duplicate() {
            let client = heartbeat.client_id.chars().take(100).collect();
            let addresses = [self.peer(call.conn), self.peer(other)];
            self.out.push_back(Output::Event(ServerEvent::DuplicateClientId { client, addresses }));
        }
        self.notify_group_changes(changed);
        Ok(Some(Reply::HeartbeatDone { sub_changed }))
    }

    /// Returns the heartbeat without the consumer groups whose names are invalid. Later requests from those groups are
    /// refused with the reason.
    fn without_invalid_groups<'b>(&mut self, call: Call, heartbeat: &'b Heartbeat) -> Cow<'b, Heartbeat> {
        let name_error = |data: &ConsumerData| check_group_name(&data.group).err();
        let Some(refusal) = heartbeat.consumers.iter().find_map(name_error) else { return Cow::Borrowed(heartbeat) };
        self.report_refused_group(call, heartbeat, refusal);
        let consumers = heartbeat.consumers.iter().filter(|data| name_error(data).is_none()).cloned().collect();
        Cow::Owned(Heartbeat { consumers, ..heartbeat.clone() })
    }

    /// Completes a heartbeat that lists only some of a client's subscriptions with its other known ones.
    ///
    /// The gRPC service sends such a heartbeat, marked by `without_sub` and no fingerprint, for a client whose settings
    /// it lost in a restart.
    #[cfg(feature = "grpc")]
    fn with_known_subscriptions<'b>(&self, conn: ConnId, heartbeat: &'b Heartbeat) -> Cow<'b, Heartbeat> {
        let [data] = &heartbeat.consumers[..] else { return Cow::Borrowed(heartbeat) };
        if !heartbeat.without_sub || heartbeat.fingerprint != 0 || data.subscriptions.is_empty() {
            return Cow::Borrowed(heartbeat);
        }
        let mut listed: Vec<&str> = data.subscriptions.iter().map(|listed| &*listed.topic).collect();
        skylark_core::sorted::sort(&mut listed);
        let profile = self.clients.groups.consumers(&data.group).and_then(|group| group.profile_of(conn));
        let known = profile.into_iter().flat_map(crate::state::clients::groups::Profile::subscriptions);
        let mut data = data.clone();
        data.subscriptions.extend(known.filter(|known| listed.binary_search(&&*known.topic).is_err()).cloned());
        Cow::Owned(Heartbeat { consumers: [data].into(), without_sub: false, ..heartbeat.clone() })
    }

    /// Logs that a consumer group in a heartbeat was refused, once per connection. The broker logs this because the
    /// client's own log may not show why the client receives no messages.
    fn report_refused_group(&mut self, call: Call, heartbeat: &Heartbeat, refusal: Refusal) {
        if self.clients.groups.is_first_refusal(call.conn) {
            let client = heartbeat.client_id.chars().take(100).collect();
            self.out.push_back(Output::Event(ServerEvent::GroupRefused { client, reason: refusal.remark }));
        }
    }

    pub(crate) fn unregister_client(
        &mut self,
        conn: ConnId,
        producer: Option<&str>,
        consumer: Option<&str>,
    ) -> HandlerResult<S::LogSlice> {
        let changed = self.clients.groups.unregister(conn, producer, consumer);
        if consumer.is_some() {
            self.cancel_pops(conn, consumer);
        }
        self.notify_group_changes(changed);
        Ok(Some(Reply::Done))
    }

    pub(crate) fn consumer_list(&self, conn: ConnId, group: &str) -> HandlerResult<S::LogSlice> {
        if let Some(members) = self.clients.groups.consumers(group) {
            let ids = members.profile_of(conn).map_or_else(|| members.client_ids(), |own| members.peers(own));
            let must_pop = self.must_pop(conn, group).then_some(true);
            return Ok(Some(Reply::Body(ConsumerIds { ids, must_pop }.encode())));
        }
        // The consumer list is the first request that a consumer sends after its heartbeat, so report an invalid group
        // name here.
        check_group_name(group)?;
        Err(Refusal::new(
            Code::SYSTEM_ERROR,
            format!(
                "no consumer for this group, {}: none of the group's consumers is connected to this broker",
                group.escape_debug()
            ),
        ))
    }

    /// Applies the changes of consumer groups, and notifies their members now or after the current pause.
    pub(crate) fn notify_group_changes(&mut self, changed: Vec<String>) {
        for group in changed {
            // A group's lag covers only the topics that its members subscribe to.
            self.tables.offsets.touch_group(&group);
            self.update_readers(&group, None);
            self.request_rebalance(&group);
        }
    }

    /// Notifies the groups that changed during their pauses.
    pub(crate) fn notify_paused_groups(&mut self) {
        while let Some(group) = self.clients.rebalances.take_due(self.now.mono) {
            self.request_rebalance(&group);
        }
    }

    /// Makes a group's members rebalance. The request is one-way, as official clients expect.
    fn request_rebalance(&mut self, group: &str) {
        let count = self.clients.groups.consumers(group).map_or(0, ConsumerGroup::member_count);
        if !self.clients.rebalances.on_changed(self.now.mono, group, count) {
            return;
        }
        // A member that has left may have owned queues.
        if self.may_have_owners(group) {
            self.wake_group_pops(group, false);
        }
        if self.tables.groups.get(group).is_some_and(|config| !config.notify) {
            return;
        }
        let members = self.clients.groups.consumers(group).into_iter().flat_map(ConsumerGroup::members);
        for conn in members.map(|(conn, _)| conn).collect::<Vec<_>>() {
            self.send_oneway(conn, &Request::NotifyConsumerIds { group, topic: None });
        }
    }
}
