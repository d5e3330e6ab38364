//! Extracts what the checks of queue locks and deferred messages need from the requests that brokers receive.

use skylark_core::ids::Call;
use skylark_core::record::batch;
use skylark_core::record::properties::{self, DELAY, TIMER_DELAY_MS};
use skylark_core::wire::body::LockRequest;
use skylark_core::wire::request::{Group, Request};

use super::Oracle;

/// A request that the oracle tracks.
pub enum ObservedRequest {
    Lock(LockRequest),
    Unlock(LockRequest),
    /// An attempt to store the delay-level or timer message with this number.
    DeferredSend(u64),
    /// A send of the messages with these numbers, for immediate delivery.
    Send(Vec<u64>),
}

impl ObservedRequest {
    /// Returns `None` if the oracle does not track `request`.
    pub fn of(request: &Request<'_>) -> Option<Self> {
        match request {
            Request::Group(Group::Lock { queues }) => LockRequest::decode(queues.0).ok().map(Self::Lock),
            Request::Group(Group::Unlock { queues }) => LockRequest::decode(queues.0).ok().map(Self::Unlock),
            Request::Send(send) if send.batch => {
                let numbers = batch::entries(send.body).flatten().filter_map(|entry| entry.body.first_chunk().copied());
                Some(Self::Send(numbers.map(u64::from_be_bytes).collect()))
            }
            // A consumer whose send-back has failed sends a delayed copy of any message to its retry topic.
            Request::Send(send) if !send.topic.starts_with("%RETRY%") => {
                let number = u64::from_be_bytes(*send.body.first_chunk()?);
                let is_deferred =
                    [DELAY, TIMER_DELAY_MS].iter().any(|name| properties::get(send.properties, name).is_some());
                Some(if is_deferred { Self::DeferredSend(number) } else { Self::Send(vec![number]) })
            }
            _ => None,
        }
    }
}

impl Oracle {
    /// Records a request that a node of `broker` has accepted.
    pub fn on_observed_request(&mut self, time: u64, broker: usize, call: &Call, request: ObservedRequest) {
        match request {
            ObservedRequest::Lock(request) => self.locks.on_lock_request(time, call, request),
            ObservedRequest::Unlock(request) => self.locks.on_unlock_request(&request),
            ObservedRequest::DeferredSend(number) => self.deliveries.on_send_attempt(broker, number),
            ObservedRequest::Send(numbers) => numbers.into_iter().for_each(|number| self.on_plain_send_attempt(number)),
        }
    }
}
