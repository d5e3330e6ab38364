//! Loads data from storage after a cache miss, and resumes the requests that waited for it.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::loads::LoadWaiter;
use crate::log::SIZE_SCAN_LOAD;
use crate::machine::Broker;
use crate::machine::Continuation;
use crate::machine::HandlerResult;
use skylark_core::ids::{Call, LoadId};
use skylark_core::output::Output;
use skylark_core::time::Now;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_store::light::seek::LightLoad;
use skylark_store::{CacheMiss, Store, StoreError};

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
        self.out.extend(self.parked.loads.start(missing, parked).map(Output::Store));
    }

    /// Handles a completed or failed read from storage, and resumes the requests that were waiting for its data.
    pub(crate) fn handle_loaded(&mut self, now: Now, load_id: LoadId, result: Result<Vec<u8>, StoreError>) {
        if load_id == SIZE_SCAN_LOAD {
            return self.log.on_size_scan_loaded(result);
        }
        let Some((missing, parked)) = self.parked.loads.finish(load_id) else { return };
        match (&missing, &result) {
            // Usually only the timer wheel needs this data and no client request waits for it. Pass it on without
            // cloning it.
            (CacheMiss::Timer(part), _) if parked.is_empty() => {
                return self.on_timer_loaded(now, *part, result);
            }
            (CacheMiss::Timer(part), _) => self.on_timer_loaded(now, *part, result.clone()),
            (CacheMiss::Units { topic, queue_id, from, .. }, Ok(bytes)) => {
                self.log.on_units_loaded(topic, *queue_id, *from, bytes);
            }
            (CacheMiss::Light(LightLoad::Seek(seek)), Ok(bytes)) => self.log.on_light_loaded(seek, bytes),
            #[cfg(feature = "raft")]
            (CacheMiss::Kept(load), Ok(bytes))
                if matches!(load.purpose, skylark_store::kept::Purpose::Transfer(Some(_))) =>
            {
                self.send_chunk_to_peer(*load, bytes);
            }
            (CacheMiss::Kept(load), Ok(bytes)) => self.log.on_part_loaded(*load, bytes),
            _ => {}
        }
        for LoadWaiter { call, resume, .. } in parked {
            let reason = "failed to read the queue from storage; retry the request, and see the broker's log";
            let response = match &result {
                Ok(bytes) => resume(self, now, bytes),
                Err(_) => Err(Refusal::new(Code::SYSTEM_ERROR, reason)),
            };
            self.finish(call, response);
        }
        match result {
            Ok(_) => {
                self.deferred.request_rescan();
                self.continue_activity_loads();
            }
            Err(_) => self.deferred.retry_later(now),
        }
        if let CacheMiss::Log { at, len: 0 } = missing {
            self.on_verified_for_slaves(now, at);
            self.on_verified_for_peers(at);
        }
        self.drive_slave(now);
    }
}
