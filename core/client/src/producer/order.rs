//! Keeps the order of the sends to one lite topic or with one sharding key, which form a *sequence*.
//!
//! The sends of a sequence are pipelined, and each names its unacknowledged predecessor. A Skylark broker stores a send
//! only after that one, and recognizes a repeated send, so the client can repeat the whole pipeline.
//!
//! Invariants:
//! - An attempt starts only while all earlier sends of the sequence are in flight, and no later one is.
//! - Behind a send that a rate quota has delayed, sends go one at a time, because the quota could admit a later one first.
//! - A send is not retried once a later one may have been stored without it.

use alloc::collections::VecDeque;

use skylark_core::prelude::*;
use skylark_core::record::{java_hash, properties};
use skylark_core::time::Instant;

use super::{PendingSend, Producers};
use crate::SendId;
use crate::error::{ClientError, ErrorKind};
use crate::message::OutgoingMessage;
use crate::timers::{Timer, Timers};

/// The number of refusals for a missing predecessor after which a send waits for the results of all earlier ones.
const MAX_OUT_OF_TURN: u8 = 2;

/// The lite topic of a send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LiteTarget {
    /// The hash of `name`, which selects the queue in the parent topic. It comes first, to speed up comparisons.
    pub(super) hash: i32,
    name: String,
}

impl LiteTarget {
    pub(super) fn of(message: &OutgoingMessage) -> Option<Self> {
        message.properties.get(properties::LITE_TOPIC).map(|name| Self { hash: java_hash(name), name: name.clone() })
    }
}

/// Finds the pending sends of a sequence without visiting those of the others.
#[derive(Debug, Default)]
pub(super) struct Sequences {
    /// A hash table of the sends that are in a sequence, each with its hash. A bucket is in the order of the IDs.
    buckets: Vec<VecDeque<(i32, SendId)>>,
    /// The latest send that has had to wait or to retry. All later ones are in their first attempt.
    last_delayed: Option<SendId>,
}

impl Sequences {
    const BUCKETS: usize = 256;

    fn bucket(hash: i32) -> usize {
        hash as usize % Self::BUCKETS
    }

    pub(super) fn insert(&mut self, id: SendId, send: &PendingSend) {
        let Some(hash) = send.sequence_hash() else { return };
        self.buckets.resize_with(Self::BUCKETS, VecDeque::new);
        self.buckets[Self::bucket(hash)].push_back((hash, id));
    }

    pub(super) fn remove(&mut self, id: SendId, send: &PendingSend) {
        let Some(bucket) = send.sequence_hash().and_then(|hash| self.buckets.get_mut(Self::bucket(hash))) else {
            return;
        };
        if let Some(at) = bucket.iter().position(|(_, other)| *other == id) {
            bucket.remove(at);
        }
    }

    /// Records that a send is not in flight, or that its attempt has ended.
    pub(super) fn mark_delayed(&mut self, id: SendId) {
        self.last_delayed = self.last_delayed.max(Some(id));
    }
}

impl PendingSend {
    fn sequence_hash(&self) -> Option<i32> {
        self.lite.as_ref().map(|lite| lite.hash).or(self.hash).filter(|_| self.is_in_sequence())
    }

    pub(super) fn is_in_sequence(&self) -> bool {
        self.lite.is_some() || self.hash.is_some() && self.step.is_none() && self.fixed_queue.is_none()
    }

    /// Returns whether the send names its predecessor, and can be one.
    pub(super) fn is_chained(&self) -> bool {
        self.is_in_sequence() && self.step.is_none() && !self.oneway
    }

    fn shares_sequence(&self, other: &Self) -> bool {
        self.hash == other.hash && self.lite == other.lite && self.topic == other.topic && self.is_in_sequence()
    }
}

impl Producers {
    /// Iterates over the other sends in the sequence of the send `id`, in order.
    fn others<'a>(
        &'a self,
        id: SendId,
        send: &'a PendingSend,
    ) -> impl DoubleEndedIterator<Item = (SendId, &'a PendingSend)> {
        let hash = send.sequence_hash();
        let bucket = hash.and_then(|hash| self.sequences.buckets.get(Sequences::bucket(hash)));
        bucket.into_iter().flatten().filter_map(move |(other_hash, other_id)| {
            let other = (Some(*other_hash) == hash && *other_id != id).then(|| self.sends.get(other_id))??;
            other.shares_sequence(send).then_some((*other_id, &**other))
        })
    }

    /// Returns whether the broker of a send's last attempt is known to check predecessors and to drop repeats.
    pub(super) fn keeps_order(&self, send: &PendingSend) -> bool {
        send.is_chained()
            && send.queue.as_ref().is_some_and(|queue| self.ordering_brokers.get(&queue.broker) == Some(&true))
    }

    /// Returns `true` if an attempt of this send could be stored out of order. The send then waits for
    /// [`Self::wake_next`].
    pub(super) fn wait_for_turn(&mut self, id: SendId) -> bool {
        let Some(send) = self.sends.get(&id).filter(|send| send.is_in_sequence()) else { return false };
        let mut predecessor = None;
        let mut blocker = None;
        // If no pending send has been delayed, this one is new and all earlier ones are in flight.
        if self.sequences.last_delayed < self.sends.keys().next().copied() {
            predecessor = self.others(id, send).rev().map(|(_, other)| other).find(|other| other.is_chained());
        } else {
            blocker = self.others(id, send).find_map(|(other_id, other)| {
                let is_blocking = if other_id > id {
                    other.in_flight.is_some()
                } else {
                    predecessor = Some(other).filter(|other| other.is_chained()).or(predecessor);
                    other.in_flight.is_none() || other.throttled_until.is_some() || send.out_of_turn >= MAX_OUT_OF_TURN
                };
                is_blocking.then_some(other)
            });
        }
        let after = predecessor.and_then(|it| it.keys.first()).cloned().unwrap_or_default();
        let throttled_until = blocker.and_then(|blocker| blocker.throttled_until).map(|_| Instant(0));
        let cause = blocker.map(|blocker| blocker.error.clone());
        let Some(send) = self.sends.get_mut(&id) else { return false };
        send.awaits_turn = cause.is_some();
        send.throttled_until = send.throttled_until.or(throttled_until);
        send.error = send.error.take().or(cause.flatten());
        send.after = after;
        self.may_have_waiters |= send.awaits_turn;
        send.awaits_turn
    }

    /// Wakes the first send that waits for its turn in the sequence of the send `id`. Call this when that send starts
    /// or ends an attempt, and before it is removed.
    pub(super) fn wake_next(&mut self, timers: &mut Timers, id: SendId) {
        self.may_have_waiters = self.may_have_waiters && self.sends.values().any(|send| send.awaits_turn);
        if !self.may_have_waiters {
            return;
        }
        if let Some(next) = self.next_waiter(id) {
            timers.set(Instant(0), Timer::Send(next));
        }
    }

    /// Returns the first send that waits for its turn in the sequence of the send `id`.
    pub(super) fn next_waiter(&self, id: SendId) -> Option<SendId> {
        self.others(id, self.sends.get(&id)?).find(|(_, other)| other.awaits_turn).map(|(next, _)| next)
    }

    /// Ends the retries of the earlier sends of the same sequence, because the send `id` may have been stored without them.
    pub(super) fn overtake(&mut self, timers: &mut Timers, id: SendId) {
        let Some(send) = self.sends.get(&id).filter(|send| send.is_in_sequence()) else { return };
        if self.keeps_order(send) {
            return;
        }
        let earlier: Vec<SendId> = self.others(id, send).map(|(id, _)| id).take_while(|other| *other < id).collect();
        for id in earlier {
            if let Some(send) = self.sends.get_mut(&id) {
                send.deadline = Instant(0);
                timers.set(Instant(0), Timer::Send(id));
            }
        }
    }
}

pub(super) fn unavailable(topic: &str, broker: &str) -> ClientError {
    let description = format!(
        "broker '{broker}', which holds the lite topics of '{topic}', has no writable master; start or repair it"
    );
    ClientError::new(ErrorKind::NoBroker, description)
}
