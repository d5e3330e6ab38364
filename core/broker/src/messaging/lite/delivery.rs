//! Serves the gRPC consumers of lite groups.

use alloc::sync::Arc;

use super::held_pops::LitePop;
use super::leases::GroupTopic;
use super::members::{MemberKey, Owner};
use super::receive::LiteRequest;
use super::subscribe::check_client_id;
use crate::state::failure::Failure;
use crate::state::parked::pops::Protocol;
use crate::state::parked::pops::ReceiveOptions;
use crate::{Broker, HandlerResult};
use skylark_core::ids::{Call, ConnId};
use skylark_core::prelude::*;
use skylark_core::time::{Now, Unix};
use skylark_core::wire::body::lite::{SubscriptionAction, SubscriptionChange};
use skylark_core::wire::reply::Refusal;
use skylark_store::Store;

impl<S: Store> Broker<S> {
    /// Receives at most one message from each of a client's lite topics.
    pub(crate) fn receive_lite(
        &mut self,
        now: Now,
        call: Call,
        receiver: ReceiveOptions,
    ) -> HandlerResult<S::LogSlice> {
        self.attach_lite_client(now, call.conn, &receiver)?;
        let ReceiveOptions { ref group, ref topic, ref client, max, poll_ms, .. } = receiver;
        let invisible_ms = receiver.invisible_ms as i64;
        let attempt = receiver.attempt.as_deref();
        let pop =
            self.begin_lite_pop(now, call, LiteRequest { group, topic, client, max, invisible_ms, poll_ms, attempt })?;
        self.run_lite_pop(now, LitePop { protocol: Protocol::Grpc(receiver), ..pop })
    }

    /// Ties a client to the connection on which it receives, because its subscriptions may have arrived through another
    /// broker or on a connection that is about to close. Adds an unknown client without subscriptions: gRPC clients
    /// send theirs on a timer, and do not react to an error.
    fn attach_lite_client(&mut self, now: Now, conn: ConnId, receiver: &ReceiveOptions) -> Result<(), Refusal> {
        let ReceiveOptions { group, topic, client, .. } = receiver;
        check_client_id(client)?;
        let sender = self.conn_identity(conn);
        let key =
            MemberKey { group: group.as_str().into(), client: client.as_str().into(), owner: Owner::from(&sender.0) };
        if self.lite.members.find(&key).is_some() {
            self.lite.members.join(now, key, conn);
            return Ok(());
        }
        let change = SubscriptionChange {
            action: SubscriptionAction::Replace,
            client: client.clone(),
            group: group.clone(),
            lite_topics: Vec::new(),
            start: None,
            topic: topic.clone(),
            wildcard: None,
        };
        self.apply_lite_change(now, conn, &sender, &change, &[])
    }

    /// Returns the retry count and the latest failure of a message, or `None` if it is not in flight under this pop time.
    pub(crate) fn leased_state(
        &self,
        key: &GroupTopic,
        offset: i64,
        popped_at: Unix,
    ) -> Option<(i32, Option<Arc<Failure>>)> {
        let lease = self.lite.leases.get(key).filter(|lease| lease.popped_at == popped_at)?;
        let message = lease.messages.iter().find(|message| message.offset as i64 == offset)?;
        Some((message.retries, lease.failure.clone()))
    }

    /// Removes a connection's suspended receives for which `is_selected` accepts the call and the group, and returns
    /// their calls.
    pub(crate) fn take_lite_receives(&mut self, conn: ConnId, is_selected: impl Fn(Call, &str) -> bool) -> Vec<Call> {
        let pops = self.lite.pops.take_selected(Some(conn), &|pop| is_selected(pop.call, &pop.group));
        pops.into_iter().map(|pop| pop.call).collect()
    }
}
