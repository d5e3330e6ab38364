//! Loads data from storage after a cache miss, and resumes the requests that waited for it.

use skylark_core::ids::{Call, QueueOffset};
use skylark_core::output::Output;
use skylark_core::prelude::*;
use skylark_core::record::Record;
use skylark_core::time::Now;
use skylark_store::consume_queue::{CqUnit, TopicKey};
use skylark_store::corruption::CorruptRange;
use skylark_store::{CacheMiss, Store};

use super::loads::LoadWaiter;
use super::loads::RecordRange;
use crate::state::deferred::Blocked;
use crate::{Broker, Continuation, HandlerResult};

/// Maximum time that a read waits for a repair, in ms.
const REPAIR_TIMEOUT_MS: u64 = 30_000;

impl<S: Store> Broker<S> {
    /// Suspends a request while the store reads the `missing` data into memory, then calls `resume`.
    pub(crate) fn park_load(
        &mut self,
        missing: CacheMiss,
        call: Call,
        resume: impl FnOnce(&mut Self, Now, &[u8]) -> HandlerResult<S::LogSlice> + Send + 'static,
    ) {
        self.start_load(missing, Some(LoadWaiter { call, pop_group: None, resume: Box::new(resume) }));
    }

    /// Starts reading the `missing` data from storage into memory, without suspending a request on the result.
    pub(crate) fn load(&mut self, missing: CacheMiss) {
        self.start_load(missing, None);
    }

    /// Prefetches data for a later request, unless too many prefetches are in flight.
    pub(crate) fn load_ahead(&mut self, missing: CacheMiss) {
        if self.parked.loads.can_prefetch() {
            self.load(missing);
        }
    }

    pub(crate) fn start_load(&mut self, missing: CacheMiss, mut parked: Option<LoadWaiter<Continuation<S>>>) {
        // A read with `len == 0` only verifies log data before the broker sends it to a replica. If that data is
        // corrupt, the read must not wait for a repair, because replication is paused until the read completes.
        if let CacheMiss::Log { at, len } = missing
            && len > 0
            && self.park_for_repair((at, len), &mut parked)
        {
            return;
        }
        let request = self.parked.loads.start(missing, parked);
        let deadline = self.now.mono.plus_ms(REPAIR_TIMEOUT_MS);
        self.out.extend(request.and_then(|request| self.log.delay_for_repair(request, deadline)).map(Output::Store));
    }

    /// Returns the store time of the oldest message in the log, in Unix ms. If that record is not in memory, starts
    /// loading it for the next request and returns `None`.
    pub(crate) fn oldest_store_time(&mut self) -> Option<i64> {
        match self.log.record_at(self.log.start()) {
            Ok(record) => {
                record.and_then(|slice| Record::parse(slice.as_ref()).ok().map(|(record, _)| record.stored_at.0))
            }
            Err(missing) => {
                self.load_ahead(missing);
                None
            }
        }
    }

    /// Returns the ConsumeQueue entry at `offset`, or the placeholder `CqUnit::GAP` if there is none. If the entry is
    /// not in memory, starts reading it from storage and returns [`Blocked::Completion`].
    pub(crate) fn read_cq_unit(
        &mut self,
        (topic, id): (TopicKey, u32),
        offset: QueueOffset,
    ) -> Result<CqUnit, Blocked> {
        let unit = self.log.queues().unit(topic, id, offset);
        let unit = unit.and_then(|unit| match self.log.repair_blocking_gap().filter(|_| unit == Some(CqUnit::GAP)) {
            Some(missing) => Err(missing),
            None => Ok(unit.unwrap_or(CqUnit::GAP)),
        });
        unit.map_err(|missing| {
            self.load(missing);
            Blocked::Completion
        })
    }

    /// Parks a read until a corrupt record is repaired. Returns `false` if the record is not corrupt or no replica can
    /// supply an intact copy.
    pub(crate) fn park_for_repair(
        &mut self,
        (at, len): RecordRange,
        parked: &mut Option<LoadWaiter<Continuation<S>>>,
    ) -> bool {
        if !self.log.is_repairable(at, len) {
            return false;
        }
        self.log.record_corruption([CorruptRange { at, len: len as u64 }].into());
        self.parked.loads.await_repair((at, len), self.now.mono.plus_ms(REPAIR_TIMEOUT_MS), parked.take());
        true
    }
}
