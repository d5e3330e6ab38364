//! Serves the gRPC consumers of lite groups.

use alloc::vec::Vec;

use super::held_pops::LitePop;
use super::leases::GroupTopic;
use super::members::{MemberKey, Owner};
use super::subscribe::check_client_id;
use crate::broker::consume::delivery::ReceiveOptions;
use crate::broker::tables::offsets::light::Name;
use crate::broker::{Broker, HandlerResult};
use crate::ids::{Call, ConnId};
use crate::store::Store;
use crate::time::{Now, Unix};
use crate::wire::body::lite::{SubscriptionAction, SubscriptionChange};
use crate::wire::light::LiteTopic;
use crate::wire::reply::Refusal;
use crate::wire::request::DeliveredMessage;

impl<S: Store> Broker<S> {
    /// Receives at most one message from each of a client's lite topics.
    pub(crate) fn receive_lite(
        &mut self,
        now: Now,
        call: Call,
        receiver: ReceiveOptions,
        (max, poll_ms): (i32, i64),
    ) -> HandlerResult<S::LogSlice> {
        self.attach_lite_client(now, call.conn, &receiver)?;
        let names = (&*receiver.group, &*receiver.topic, &*receiver.client);
        let limits = (max, receiver.invisible_ms as i64, poll_ms);
        let pop = self.begin_lite_pop(now, call, names, limits, receiver.attempt.as_deref())?;
        self.run_lite_pop(now, LitePop { receiver: Some(receiver), ..pop })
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
        self.apply_lite_change(now, (conn, &sender), &change, &[])
    }

    /// Describes the message that a group has just received from each of `queues`.
    pub(super) fn describe_leases(&self, group: &Name, queues: &[Name]) -> Vec<DeliveredMessage> {
        let describe = |queue: &Name| {
            let message = self.lite.leases.get(&(group.clone(), queue.clone()))?.messages.first()?;
            Some(DeliveredMessage {
                attempt: message.retries.saturating_add(1),
                queue_id: 0,
                offset: message.offset as i64,
                is_retry_topic: false,
                lite: LiteTopic::from_queue(queue).map(|topic| topic.name.into()),
            })
        };
        queues.iter().filter_map(describe).collect()
    }

    /// Returns the retry count of a message, or `None` if it is not in flight under this pop time.
    pub(crate) fn leased_retries(&self, key: &GroupTopic, offset: i64, popped_at: Unix) -> Option<i32> {
        let lease = self.lite.leases.get(key).filter(|lease| lease.popped_at == popped_at)?;
        lease.messages.iter().find(|message| message.offset as i64 == offset).map(|message| message.retries)
    }

    /// Removes a connection's suspended receives for which `is_selected` accepts the call and the group, and returns
    /// their calls.
    pub(crate) fn take_lite_receives(&mut self, conn: ConnId, is_selected: impl Fn(Call, &str) -> bool) -> Vec<Call> {
        let pops = self.lite.pops.take_selected(Some(conn), &|pop| is_selected(pop.call, &pop.group));
        pops.into_iter().map(|pop| pop.call).collect()
    }
}
