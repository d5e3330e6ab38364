//! The outcome of a message's latest delivery, which its dead letter records.

use alloc::sync::Arc;

use skylark_core::ids::ConnId;
use skylark_core::prelude::*;
use skylark_core::record::failure::{Cause, bounded};
use skylark_core::time::Instant;

/// Maximum number of error texts that the broker keeps for in-flight messages.
const MAX_ERRORS: usize = 16_384;

/// The way in which a delivery has failed, or fails unless it is acknowledged. It is neither saved nor replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub cause: Cause,
    pub consumer: String,
    pub error: String,
    pub terms: Terms,
    slot: Option<ErrorSlots>,
}

/// The conditions under which one of Skylark's clients holds a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    pub lease: Option<Lease>,
    /// Whether the message may only be waiting, or running beside others, so that an expiry is an interruption.
    pub is_shared: bool,
    /// Whether the worker has reported that the message runs beside others.
    pub is_started: bool,
    /// The consumer's retry limit.
    pub limit: Option<i32>,
}

impl Terms {
    /// Returns the number that stands for the terms in the saved state: 0 without a lease, 1 for a shared one, 2 once it has
    /// started, and for a message that runs alone 3 plus the retry limit.
    pub fn mark(self) -> i32 {
        match (self.lease, self.limit) {
            (None, _) => 0,
            (_, Some(limit)) if !self.is_shared => limit.max(0).saturating_add(3),
            _ => 1 + i32::from(self.is_started),
        }
    }

    /// Returns the terms of a saved lease, which belongs to no connection.
    pub fn from_mark(mark: i32) -> Option<Self> {
        (mark > 0).then(|| Self {
            lease: None,
            is_shared: mark < 3,
            is_started: mark > 1,
            limit: (mark >= 3).then(|| mark - 3),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    pub conn: ConnId,
    pub ends_at: Instant,
    pub probe_at: Instant,
}

/// Counts the error texts in memory, each of which holds a clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorSlots(Arc<()>);

impl Failure {
    /// Returns the failure of a delivery to `consumer` that is never acknowledged.
    pub fn expired(consumer: &str) -> Self {
        Self {
            cause: Cause::Expired,
            consumer: bounded(consumer),
            error: String::new(),
            terms: Terms::default(),
            slot: None,
        }
    }

    /// Returns a failure of the same consumer with another cause, for immediate use.
    pub fn with(&self, (cause, error): (Cause, &str)) -> Self {
        Self { cause, consumer: self.consumer.clone(), error: bounded(error), terms: Terms::default(), slot: None }
    }

    /// Gives a delivery another cause. Omits the error text if the broker has too many.
    pub fn update(failure: &mut Option<Arc<Self>>, (cause, error): (Cause, &str), slots: &ErrorSlots) {
        if failure.as_ref().is_some_and(|old| old.cause == cause && old.error == error) {
            return;
        }
        let slot = (!error.is_empty() && Arc::strong_count(&slots.0) <= MAX_ERRORS).then(|| slots.clone());
        let old = failure.take().unwrap_or_else(|| Self::expired("").into());
        *failure = Some(Self { slot: slot.clone(), ..old.with((cause, slot.map_or("", |_| error))) }.into());
    }
}
