//! Lite consumer groups: clients subscribe to lite topics and pop their messages, in order per lite topic.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `members`, `leases`, `held_pops` | state: clients and subscriptions, popped batches, suspended pops |
//! | `subscribe` | subscription changes, and the departure of clients |
//! | `receive` | pops, acks, retries and dead-lettering |
//! | `delivery` | receives of gRPC consumers |
//! | `backlog` | committed offsets, lag and offset resets |
//! | `inspect` | requests from admin tools |
//!
//! Only committed offsets are saved and replicated (`tables::offsets::light`). All other state exists on the master
//! alone and ends with the clients' connections, so a new master starts without it.
//!
//! Invariants:
//! - A group's committed offset in a lite topic is at or before its first unacknowledged message (DEL-1).
//! - A group has at most one batch of a lite topic in flight, and every batch starts at the committed offset (ORD-4).
//! - A pop returns messages only from lite topics that its own principal may read (SEC-4).

mod backlog;
mod collections;
#[cfg(feature = "grpc")]
mod delivery;
mod held_pops;
mod inspect;
mod leases;
mod members;
mod receive;
mod state;
mod subscribe;

pub(crate) use leases::GroupTopic;
pub(crate) use state::LiteState;

use receive::LiteRequest;

use crate::state::refusals::not_supported;
use crate::{Broker, HandlerResult};
use skylark_core::ids::Call;
use skylark_core::time::Now;
use skylark_core::wire::request::Lite;
use skylark_store::Store;

impl<S: Store> Broker<S> {
    /// Dispatches a request about lite topics to its handler.
    pub(crate) fn handle_lite_request(
        &mut self,
        now: Now,
        call: Call,
        request: Lite<'_>,
    ) -> HandlerResult<S::LogSlice> {
        let result = match request {
            Lite::Receive { client, group, topic, max, invisible_ms, poll_ms, born_at: _, attempt } => self
                .begin_lite_pop(now, call, LiteRequest { group, topic, client, max, invisible_ms, poll_ms, attempt })
                .and_then(|pop| self.run_lite_pop(now, pop)),
            Lite::Subscribe { changes } => self.change_lite_subscriptions(now, call, changes.0),
            Lite::Unsubscribed { .. } => Err(not_supported(request.code())),
            Lite::BrokerInfo => Ok(Some(self.broker_lite_info())),
            Lite::ParentInfo { topic } => self.parent_topic_info(topic),
            Lite::TopicInfo { topic, lite } => self.lite_topic_info(call, topic, lite),
            Lite::ClientInfo { topic, group, client, max } => self.lite_client_info(topic, group, client, max),
            Lite::GroupInfo { group, lite, top } => self.lite_group_info(call, group, lite, top),
            Lite::Dispatch { group, client: _ } => self.dispatch_lite_group(group),
            Lite::List { topic, prefix, cursor, limit } => self.list_lite_topics(call, topic, prefix, cursor, limit),
        };
        self.serve_lite_pops(now);
        result
    }
}
