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
    /// The consumer's retry limit.
    pub limit: Option<i32>,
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
