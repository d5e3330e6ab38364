//! The access that the deciding steps of a retention run have.
//!
//! Those steps are methods of [`RetentionContext`]. They change only the run, so one that pauses or fails has no effect on
//! the broker. The steps that append, copy, delete and report are methods of [`Broker`].

use skylark_store::Store;

use super::Run;
use crate::Broker;

/// Borrows a run, and the broker for reading.
pub(super) struct RetentionContext<'a, S: Store> {
    pub run: &'a mut Run,
    pub broker: &'a Broker<S>,
}

impl<S: Store> Broker<S> {
    pub(super) fn retention_context<'a>(&'a self, run: &'a mut Run) -> RetentionContext<'a, S> {
        RetentionContext { run, broker: self }
    }
}
